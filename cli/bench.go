package cli

import (
	"context"
	"errors"

	"k8s.io/client-go/rest"

	"shoal/cli/client/images"
	"shoal/cli/client/stdio"
	"shoal/sim/bench"
)

// benchCommand is `peer bench`.
type benchCommand struct {
	Only   []string `help:"Run only these benchmarks: ${figures}." placeholder:"NAME"`
	Quick  bool     `help:"Use fewer repetitions: checks that the benchmarks work, but the results are not reliable."`
	Hosts  int      `help:"Size of hosts-fanout (default 47), hosts-guests (200 per core, up to 1000) and hosts-real (50)." placeholder:"N"`
	Jobs   int      `help:"Number of Jobs in aging (default 10000, or 200 with --quick)." placeholder:"N"`
	JSON   string   `name:"json" help:"Also write the results to this file." placeholder:"FILE"`
	Folder string   `name:"work-dir" placeholder:"DIR" help:"Directory for the data of peers and references; its disk is the one measured. Default: the system's temporary directory."`
}

// Run runs the benchmarks and prints the results.
func (c *benchCommand) Run(ctx context.Context, std stdio.Streams) error {
	config := bench.Config{Only: c.Only, Quick: c.Quick, Hosts: c.Hosts, Jobs: c.Jobs, JSON: c.JSON, Dir: c.Folder, Push: pushArchive}
	return bench.Run(ctx, config, std.Out)
}

func pushArchive(ctx context.Context, cluster *rest.Config, archive, namespace, app string) (string, error) {
	registry, err := images.New(cluster)
	if err != nil {
		return "", err
	}
	source, err := images.OpenArchive(archive)
	if err != nil {
		return "", err
	}
	pushed, err := registry.Push(ctx, source, images.Target{Namespace: namespace, App: app, Tag: "1"})
	return pushed.Reference, errors.Join(err, source.Close())
}
