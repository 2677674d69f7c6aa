package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"

	"github.com/alecthomas/kong"
	"github.com/spf13/cobra"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/cli/client/up"
	"shoal/internal/moment"
	"shoal/internal/renamed"
	"shoal/internal/warning"
	"shoal/peer/wire/setting"
)

// Root is the kong grammar of a binary. It embeds Commands.
type Root interface {
	// Source says where the parsed command looks for its cluster.
	Source(command *kong.Context) *connect.Source
	// Complete returns shell completions for the arguments of the binary's own commands, and whether file names apply too.
	Complete(path string, command *cobra.Command, before []string, typed string) (values []string, files bool)
}

// Program is the command line of a binary: its grammar and kubectl's verbs.
type Program struct {
	Description string
	NewRoot     func() Root
	Vars        kong.Vars
	// Details are the long help texts of the binary's own commands, by path.
	Details map[string]string
	// Bindings are further values that Run methods can take.
	Bindings []any
	// Manual has the pages for `peer help`. It may be nil.
	Manual fs.FS
	// Notices returns the text of `peer licenses`. It may be nil.
	Notices func() ([]byte, error)
}

// Run executes one command line, without the binary's name. Its error is one sentence for the user.
func (p *Program) Run(ctx context.Context, args []string, std stdio.Streams) error {
	root, exited := p.NewRoot(), false
	parser, err := p.Parser(root, std, func(int) { exited = true })
	if err != nil {
		return fmt.Errorf("invalid command-line grammar: %w", err)
	}
	if len(args) == 0 {
		return printOverview(std.Out, parser.Model.Node)
	}
	words, err := PlainWords(parser.Model.Node, nameDiff(parser.Model.Node, Dispatch(args)))
	if err != nil {
		return err
	}
	command, err := parser.Parse(words)
	if exited { // --help was asked for and printed
		return nil
	}
	if err != nil {
		if ours := translate(parser.Model.Node, Dispatch(args)); ours != nil {
			return p.Run(ctx, ours, std)
		}
		return usageError(err, words)
	}
	if err := nameMeaningless(command, std.Err); err != nil {
		return err
	}
	if err := checkEmptyFlags(command, std.Err); err != nil {
		return err
	}
	// kubectl's verbs handle interrupts themselves, or rely on the default.
	if selected := command.Selected(); selected != nil && !selected.Passthrough {
		var stop func()
		ctx, stop = interruptible(ctx)
		defer stop()
	}
	command.BindTo(ctx, (*context.Context)(nil))
	command.BindTo(root, (*Root)(nil))
	source := root.Source(command)
	var warned sync.Map // a command may connect several times
	source.Warn = func(text string) {
		if _, repeated := warned.LoadOrStore(text, true); !repeated {
			fmt.Fprintln(std.Err, warning.Relayed.Sentencef("%s", text))
		}
	}
	return stageOf(command).InError(command.Run(append([]any{p, root, source, std}, p.Bindings...)...))
}

// Parser builds the parser that fills root. It calls exit after it has printed help.
func (p *Program) Parser(root Root, std stdio.Streams, exit func(int)) (*kong.Kong, error) {
	options := []kong.Option{
		kong.Name("peer"),
		kong.Description(p.Description),
		expandVars(kong.Vars{"settings": strings.Join(setting.Names(), ", "), "moments": moment.Forms, "risks": up.Risks}.CloneWith(p.Vars)),
		kong.Writers(std.Out, std.Err),
		kong.Exit(exit),
		kong.ShortUsageOnError(),
		kong.Help(printHelp),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true, NoExpandSubcommands: true}),
	}
	for _, verb := range KubectlVerbs {
		tags := []string{`cmd:""`, `passthrough:""`}
		if verb.Hidden {
			tags = append(tags, `hidden:""`)
		}
		options = append(options, kong.DynamicCommand(verb.Name, verb.Help, kubectlGroup, &kubectlCommand{verb: verb.Name}, tags...))
	}
	parser, err := kong.New(root, slices.Concat(options, values())...)
	if err == nil {
		withDetails(parser.Model.Node, p.Details)
		describeAliases(parser.Model.Node)
	}
	return parser, err
}

// expandVars replaces each ${name} in the help, the enum and the default of flags and arguments. If kong had the variables, it would parse all
// their values again for every flag of every command, which takes 50 ms.
func expandVars(vars kong.Vars) kong.Option {
	var pairs []string
	for name, text := range vars {
		pairs = append(pairs, "${"+name+"}", text)
	}
	replacer := strings.NewReplacer(pairs...)
	return kong.PostBuild(func(parser *kong.Kong) error {
		return kong.Visit(parser.Model.Node, func(node kong.Visitable, next kong.Next) error {
			if value, ok := node.(*kong.Value); ok {
				value.Help = replacer.Replace(value.Help)
				value.Enum = replacer.Replace(value.Enum)
				value.Default = replacer.Replace(value.Default)
			}
			return next(nil)
		})
	})
}

// usageError points to the help of the command that was not understood.
func usageError(err error, words []string) error {
	var parse *kong.ParseError
	if !errors.As(err, &parse) {
		return err
	}
	if err := renamed.Check(withoutDataDir(words)); err != nil {
		return err
	}
	if ours, rest := lookUp(synonyms, words); ours != "" {
		return fmt.Errorf("unknown command %q: did you mean `peer %s`? (see `peer --help`)", strings.Join(words[:len(words)-len(rest)], " "), ours)
	}
	name := "peer"
	if parse.Context != nil && parse.Context.Selected() != nil {
		name += " " + parse.Context.Selected().Path()
		name = strings.ReplaceAll(name, "peer peer", "peer")
	}
	return fmt.Errorf("%w (see `%s --help`)", err, name)
}

// withoutDataDir removes the one flag that Dispatch leaves before the command. PlainWords has joined it with its value.
func withoutDataDir(words []string) []string {
	return slices.DeleteFunc(slices.Clone(words), func(word string) bool { return strings.HasPrefix(word, "--data-dir=") })
}

// Dispatch rewrites a non-empty command line so that the command's name comes first, and tells our set and diff from kubectl's.
func Dispatch(args []string) []string { return verbFirst(whichDiff(whichSet(versionAsked(args)))) }

// versionAsked lets people ask for the version as they ask most programs.
func versionAsked(args []string) []string {
	if args[0] == "--version" {
		return append([]string{"version"}, args[1:]...)
	}
	return args
}

// whichSet tells kubectl's set, as in `peer set image`, from our own. Flags, with values or without, may stand before it.
func whichSet(args []string) []string {
	for i, arg := range args {
		flag := strings.HasPrefix(arg, "-")
		if arg == "set" && slices.ContainsFunc(args[i+1:], func(a string) bool { return slices.Contains(settable, a) }) {
			return slices.Concat(args[:i], []string{setOnObjects}, args[i+1:])
		}
		if !flag && (i == 0 || !strings.HasPrefix(args[i-1], "-")) {
			break // another verb
		}
	}
	return args
}

// verbFirst lets flags stand before the verb, as in `peer -n shop get pods` and `peer -n shop why pod/x`: kong would not know them there.
func verbFirst(args []string) []string {
	if !strings.HasPrefix(args[0], "-") || slices.Contains([]string{"-h", "--help"}, args[0]) || strings.HasPrefix(args[0], "--data-dir") {
		return args
	}
	if first := afterClusterFlags(args); first < len(args) && !strings.HasPrefix(args[first], "-") {
		// The flags of our own commands follow the last subcommand.
		end := slices.IndexFunc(args[first:], func(arg string) bool { return strings.HasPrefix(arg, "-") })
		if args[first] == composeVerb || IsKubectl(args[first]) {
			end = 1
		} else if end < 0 {
			end = len(args) - first
		}
		return slices.Concat(args[first:first+end], args[:first], args[first+end:])
	}
	for i, arg := range args {
		if IsKubectl(arg) {
			return slices.Concat([]string{arg}, args[:i], args[i+1:])
		}
	}
	return args
}

// afterClusterFlags returns the index of the first word that does not select a cluster or a namespace.
func afterClusterFlags(args []string) (i int) {
	for i < len(args) {
		name, _, joined := strings.Cut(args[i], "=")
		if !slices.Contains([]string{"-n", "--namespace", "--context", "--kubeconfig", "--stage", "--preview"}, name) {
			break
		}
		i++
		if !joined {
			i++
		}
	}
	return i
}
