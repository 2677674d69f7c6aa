package cli

import (
	"path/filepath"

	"shoal/cli/client"
	"shoal/peer/health/problems"
	"shoal/peer/maintenance/uninstall"
	"shoal/peer/wire/adminapi"
)

// local returns a client of the admin socket of this host's peer.
func (g *grammar) local() *adminapi.Client {
	g.warnOfOtherCluster()
	return adminapi.NewCommandClient(filepath.Join(g.DataDir, client.SocketName))
}

// crashes returns the reason why this host's peer is down, or "" if none is recorded.
func (g *grammar) crashes() string {
	starts := uninstall.Crashes(g.DataDir)
	if !starts.Explains() {
		return ""
	}
	return problems.WhyDown("the peer", starts).Text
}
