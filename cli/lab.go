package cli

import (
	"context"

	"shoal/cli/client/stdio"
	"shoal/sim/lab"
)

// labCommand is `peer lab`.
type labCommand struct {
	Peers      int    `help:"Number of peers." default:"3" placeholder:"N"`
	Guests     int    `help:"Number of further hosts that join as guests." placeholder:"N"`
	Once       bool   `help:"Tear down the lab after the demo instead of waiting for Ctrl-C; the exit status is 0 if the demo succeeded."`
	NoDemo     bool   `help:"Only start the peers and import the demo's images, as the tutorials need."`
	WebAddress string `help:"Where the host reaches the demo's Service." default:"127.0.0.1:8080" placeholder:"IP:PORT"`
	Folder     string `name:"work-dir" placeholder:"DIR" help:"Directory for the peers' data. Default: the system's temporary directory."`
}

// Run starts a lab cluster and runs the demo on it.
func (c *labCommand) Run(ctx context.Context, std stdio.Streams) error {
	options := lab.Options{Peers: c.Peers, Guests: c.Guests, Once: c.Once, NoDemo: c.NoDemo, WebAddress: c.WebAddress, Dir: c.Folder}
	return lab.Run(ctx, options, std.Out)
}
