package cli

import (
	"path/filepath"

	"shoal/cli/client"
	"shoal/peer/health/problems"
	"shoal/peer/ops/adminapi"
	"shoal/peer/ops/uninstall"
)

// local is a client of the peer on this host.
func (g *grammar) local() *adminapi.Client {
	return adminapi.NewClient(filepath.Join(g.DataDir, client.SocketName))
}

// crashes says why the peer on this host is down, or returns "".
func (g *grammar) crashes() string {
	starts := uninstall.Crashes(g.DataDir)
	if !starts.Explains() {
		return ""
	}
	return problems.WhyDown("the peer", starts)
}
