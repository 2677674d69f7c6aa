package cli

import (
	"os"

	"github.com/alecthomas/kong"
	"k8s.io/client-go/rest"

	"shoal/cli/client/connect"
)

func howChosen(command *kong.Context) connect.Choice {
	for _, step := range command.Path {
		if step.Flag != nil && step.Flag.Name == "data-dir" && !step.Resolved {
			return connect.ByFlag
		}
	}
	if os.Getenv("SHOAL_DATA_DIR") != "" {
		return connect.ByEnvironment
	}
	return connect.ByDefault
}

// Source implements client.Root.
func (g *grammar) Source(command *kong.Context) *connect.Source {
	g.chosen = howChosen(command)
	return g.source()
}

// source says where commands look for the kubeconfig.
func (g *grammar) source() *connect.Source {
	return &connect.Source{DataDir: g.DataDir, Choice: g.chosen, Down: g.crashes}
}

// restConfig is a client configuration for our own commands, found in the same order as for kubectl's.
func (g *grammar) restConfig(explicit string) (*rest.Config, error) {
	cluster, err := connect.Flags{Kubeconfig: explicit}.Connect(g.source())
	if err != nil {
		return nil, err
	}
	return cluster.Config, nil
}
