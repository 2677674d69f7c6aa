package cli

import (
	"context"
	"fmt"
	"path/filepath"

	"shoal/cli/client"
	"shoal/cli/client/stdio"
	"shoal/peer/health/problems"
	"shoal/peer/ops/adminapi"
	"shoal/peer/ops/uninstall"
)

// local is a client of the peer on this host.
func (g *grammar) local() *adminapi.Client {
	return adminapi.NewClient(filepath.Join(g.DataDir, client.SocketName))
}

type leaveCommand struct{}

// Run takes the peer out and prints every step.
func (leaveCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	return root.local().Leave(ctx, func(line string) { fmt.Fprintln(std.Out, line) })
}

// crashes says why the peer on this host crashes at each start, or returns "".
func (g *grammar) crashes() string {
	starts := uninstall.Crashes(g.DataDir)
	if !starts.AtEachStart() {
		return ""
	}
	return problems.Crashes.Say("the peer", starts.Starts, starts.Words())
}
