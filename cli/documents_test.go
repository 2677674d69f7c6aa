package cli

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	kubectl "k8s.io/kubectl/pkg/cmd"

	"shoal/cli/client"
	"shoal/cli/client/logs"
	"shoal/cli/client/stdio"
	"shoal/internal/renamed"
	"shoal/internal/testkit/doctest"
	"shoal/sim/bench"
)

// These tests of the documentation need the command-line grammar. All others are in package docs, which links much faster.

var (
	repository = os.DirFS("..")
	passedOn   = regexp.MustCompile(`(?m)^([\w-]+) \*ARGS:.*\n(?:    .*\n)*?    (bin/peer .*) \{\{ARGS\}\}$`)
)

// kubectlCommands returns kubectl's commands as the binary "kubectl" or "peer" has them.
func kubectlCommands(binary string) *cobra.Command {
	verbs := kubectl.NewKubectlCommand(kubectl.KubectlOptions{ConfigFlags: genericclioptions.NewConfigFlags(true), Arguments: []string{binary}})
	if binary == "peer" {
		client.AddHistoryFlags(verbs)
		logs.Extend(verbs, nil)
	}
	return verbs
}

// TestCommandsAreUnderstood parses every command of ours and of kubectl's in the pages, without running it.
func TestCommandsAreUnderstood(t *testing.T) {
	parser, err := newParser(&grammar{}, stdio.Streams{Out: io.Discard, Err: io.Discard}, func(int) {})
	if err != nil {
		t.Fatal(err)
	}
	verbs := kubectlCommands("kubectl")
	ownVerbs := kubectlCommands("peer")
	// parse parses a whole command line as the binary does.
	parse := func(command []string) error {
		args, verbs := command[1:], verbs
		if command[0] == "peer" {
			verbs = ownVerbs
		}
		if command[0] == "kubectl" || client.IsKubectl(client.Dispatch(args)[0]) {
			verb, rest, err := verbs.Find(args)
			return errors.Join(err, verb.ParseFlags(rest))
		}
		if slices.Contains(args, "--help") {
			return known(parser.Model.Node, command)
		}
		words, err := client.PlainWords(parser.Model.Node, client.Dispatch(args))
		if err == nil {
			_, err = parser.Parse(words)
		}
		return err
	}
	recipes, err := fs.ReadFile(repository, "justfile")
	if err != nil {
		t.Fatal(err)
	}
	behind := map[string][]string{} // just bench … is peer bench …
	for _, r := range passedOn.FindAllStringSubmatch(string(recipes), -1) {
		behind[r[1]] = doctest.Words(r[2])
	}
	parsed := 0
	for _, p := range doctest.Pages(t, repository) {
		for _, line := range p.Code {
			command := doctest.Words(line.Text)
			if len(command) > 1 && command[0] == "just" && behind[command[1]] != nil {
				command = slices.Concat(behind[command[1]], command[2:])
			}
			if len(command) > 1 && (command[0] == "peer" || command[0] == "kubectl") {
				parsed++
				if err := parse(command); err != nil {
					t.Errorf("%s: %s: %v", line.At, strings.TrimSpace(line.Text), err)
				}
			}
		}
		for _, span := range p.Spans {
			if strings.HasPrefix(span.Text, "sudo --") { // a flag of sudo
				continue
			}
			mention := doctest.Words(span.Text)
			if strings.HasPrefix(span.At, "CHANGELOG.md:") && isDeleted(mention) {
				continue
			}
			if err := known(parser.Model.Node, mention); err != nil && !isAddedKubectlFlag(verbs, ownVerbs, mention) {
				t.Errorf("%s: `%s`: %v", span.At, span.Text, err)
			}
		}
	}
	if parsed < 50 {
		t.Errorf("only %d commands were found", parsed)
	}
}

// isDeleted reports whether a mention is a deleted command line, or begins with a deleted flag.
func isDeleted(mention []string) bool {
	if len(mention) > 0 && mention[0] == "peer" {
		return renamed.Check(mention[1:]) != nil
	}
	return len(mention) > 0 &&
		slices.ContainsFunc(renamed.All(), func(name renamed.Name) bool { return strings.HasSuffix(name.Former, " "+mention[0]) })
}

// isAddedKubectlFlag reports whether a mention begins with a flag that peer adds to one of kubectl's commands, or extends.
func isAddedKubectlFlag(upstream, own *cobra.Command, mention []string) bool {
	return slices.ContainsFunc(own.Commands(), func(verb *cobra.Command) bool {
		return slices.ContainsFunc(addedFlags(upstream, verb), func(option *pflag.Flag) bool { return "--"+option.Name == mention[0] })
	})
}

// addedFlags returns the flags of one of peer's kubectl commands that upstream's command lacks, or describes otherwise.
func addedFlags(upstream, verb *cobra.Command) (added []*pflag.Flag) {
	original, _, _ := upstream.Find([]string{verb.Name()}) // both have the same verbs
	verb.Flags().VisitAll(func(option *pflag.Flag) {
		if before := original.Flags().Lookup(option.Name); before == nil || before.Usage != option.Usage {
			added = append(added, option)
		}
	})
	return added
}

// known checks the names in a mention of a command, which need not be complete: `peer set`, `peer join --voters`, `--zone`.
func known(program *kong.Node, mention []string) error {
	if len(mention) > 0 && strings.HasPrefix(mention[0], "--") {
		_, err := flagOf(program, mention[0], true)
		return err
	}
	if len(mention) == 0 || mention[0] != "peer" {
		return nil
	}
	node := program
	for i := 1; i < len(mention); i++ {
		word := mention[i]
		if strings.HasPrefix(word, "-") {
			flag, err := flagOf(node, word, false)
			if err != nil && !node.Passthrough {
				return err
			}
			if flag != nil && !flag.IsBool() && !strings.Contains(word, "=") {
				i++ // its value
			}
			continue
		}
		below := slices.IndexFunc(node.Children, func(child *kong.Node) bool { return child.Name == word })
		switch {
		case below >= 0:
			node = node.Children[below]
		case len(node.Children) > 0 && word != strings.ToUpper(word): // VERB stands for any
			return fmt.Errorf("%s has no command %s", node.FullPath(), word)
		default:
			return nil // an argument
		}
	}
	return nil
}

// flagOf finds a flag of a command, or with below of any subcommand. It does not count the help flag as a command's own.
func flagOf(node *kong.Node, name string, below bool) (*kong.Flag, error) {
	name, _, _ = strings.Cut(strings.TrimLeft(name, "-"), "=")
	for _, group := range node.AllFlags(false) {
		for _, flag := range group {
			if client.IsLongName(flag, "--"+name) || string(flag.Short) == name || flag.Tag.Negatable != "" && name == "no-"+flag.Name {
				return flag, nil
			}
		}
	}
	if node.DefaultCmd != nil && !below {
		return flagOf(node.DefaultCmd, name, false)
	}
	if below {
		for _, child := range node.Children {
			if flag, err := flagOf(child, name, true); err == nil {
				return flag, nil
			}
		}
	}
	if name == "help" {
		return nil, nil
	}
	return nil, fmt.Errorf("there is no flag --%s", name)
}

// TestBenchmarksAreDocumented checks that docs/benchmarks.md names every value of `peer bench --only`.
func TestBenchmarksAreDocumented(t *testing.T) {
	page, err := fs.ReadFile(repository, "docs/benchmarks.md")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(bench.Names()) {
		if name := strings.Fields(line)[0]; !strings.Contains(string(page), "`"+name+"`") {
			t.Errorf("docs/benchmarks.md lacks the benchmark %s", name)
		}
	}
}
