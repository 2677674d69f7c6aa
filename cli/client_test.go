package cli

import (
	"io"
	"slices"
	"testing"

	"github.com/alecthomas/kong"

	"shoal/cli/client"
	"shoal/cli/client/stdio"
)

// TestClientKnowsEveryCommand: the client binary either has a node's command or says where to run it.
func TestClientKnowsEveryCommand(t *testing.T) {
	std := stdio.Streams{Out: io.Discard, Err: io.Discard}
	node, err := newParser(new(grammar), std, func(int) {})
	if err != nil {
		t.Fatal(err)
	}
	standalone := client.Standalone("dev")
	laptop, err := standalone.Parser(standalone.NewRoot(), std, func(int) {})
	if err != nil {
		t.Fatal(err)
	}
	var compare func(all, known *kong.Node)
	compare = func(all, known *kong.Node) {
		for _, command := range all.Children {
			i := slices.IndexFunc(known.Children, func(n *kong.Node) bool { return n.Name == command.Name })
			switch {
			case i < 0 && !command.Hidden:
				t.Errorf("the client does not know %s: add it to hostCommands", command.FullPath())
			case i >= 0 && !known.Children[i].Passthrough:
				compare(command, known.Children[i])
			}
		}
	}
	compare(node.Model.Node, laptop.Model.Node)
}
