package cli

import (
	"net/http"
	"os"

	"github.com/alecthomas/kong"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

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

// source says where commands look for the kubeconfig.
func (g *grammar) source() *connect.Source {
	return &connect.Source{DataDir: g.DataDir, Choice: g.chosen}
}

// restConfig is a client configuration for our own commands, found in the same order as for kubectl's.
func (g *grammar) restConfig(explicit string) (*rest.Config, error) {
	cluster, err := connect.Flags{Kubeconfig: explicit}.Connect(g.source())
	if err != nil {
		return nil, err
	}
	return cluster.Config, nil
}

// nowhere ends a command of kubectl's at its first request, if there is no cluster that it could be for. Kubectl itself would try
// localhost:8080, five times, and say no more than that.
type nowhere struct {
	why  error
	mute bool // the shell asks for completions: an error is not read
}

// RoundTrip implements http.RoundTripper.
func (n nowhere) RoundTrip(*http.Request) (*http.Response, error) {
	if !n.mute {
		cmdutil.CheckErr(n.why)
	}
	return nil, n.why
}
