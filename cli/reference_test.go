package cli

import (
	"cmp"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/alecthomas/kong"

	"shoal/cli/client"
	"shoal/cli/client/stdio"
	"shoal/internal/manual"
	"shoal/internal/rules/protocol"
	"shoal/peer/wire/setting"
)

var rewrite = flag.Bool("rewrite", false, "regenerate docs/cli.md, docs/settings.md and the table of levels in docs/upgrades.md")

// TestReferenceIsCurrent generates the reference pages from the command-line grammar and the list of settings.
func TestReferenceIsCurrent(t *testing.T) {
	parser, err := newParser(new(grammar), stdio.Streams{Out: io.Discard, Err: io.Discard}, func(int) {})
	if err != nil {
		t.Fatal(err)
	}
	pages := map[string]string{
		"../docs/cli.md": cliReference(parser.Model), "../docs/settings.md": settingsReference(), upgradesPage: withLevelTable(t),
	}
	for file, want := range pages {
		if *rewrite {
			if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := os.ReadFile(file); err != nil || string(got) != want {
			t.Errorf("%s is out of date (%v): run `just reference`", file, err)
		}
	}
}

const generatedNotice = "<!-- Generated from the code by `just reference`. Do not edit. -->\n\n"

func cliReference(program *kong.Application) string {
	shared := sharedFlagsOf(program.Node)
	var index []string
	var commands strings.Builder
	for _, top := range program.Children {
		if top.Hidden || top.Passthrough {
			continue
		}
		index = append(index, fmt.Sprintf("[`%s`](#peer-%[1]s)", top.Name))
		describeCommand(&commands, top, "##", shared)
	}
	var verbs []string
	for _, verb := range client.KubectlVerbs {
		if !verb.Hidden {
			verbs = append(verbs, "`"+verb.Name+"`")
		}
	}
	return "# CLI reference\n\n" + generatedNotice + "The commands of `peer`: " + strings.Join(index, ", ") + ".\n" +
		"\n## kubectl commands\n\nThese commands take kubectl's arguments: " + strings.Join(verbs, ", ") + ".\n" +
		addedKubectlFlags(program.Node, shared) +
		"\n## Global flags\n" + optionTable(program.Node, nil) +
		"\n## Shared flags\n" + tableHead + shared.rows() + commands.String()
}

// addedKubectlFlags describes what kubectl's commands take only in this binary.
func addedKubectlFlags(program *kong.Node, shared sharedFlags) string {
	var page strings.Builder
	upstream := kubectlCommands("kubectl")
	for _, verb := range kubectlCommands("peer").Commands() {
		var rows strings.Builder
		for _, option := range addedFlags(upstream, verb) {
			syntax := "`--" + option.Name + "`"
			if option.Shorthand != "" {
				syntax = "`-" + option.Shorthand + "`, " + syntax
			}
			fmt.Fprintf(&rows, "| %s | %s |\n", syntax, cell(option.Usage))
		}
		if rows.Len() > 0 {
			fmt.Fprintf(&page, "\n### peer %s\n\nThese flags are added to kubectl's, or extended.\n%s%s", verb.Name(), tableHead, &rows)
		}
	}
	since := *program.Children[slices.IndexFunc(program.Children, func(n *kong.Node) bool { return n.Name == "diff-in-time" })]
	since.Name = "diff --since"
	describeCommand(&page, &since, "###", shared)
	return page.String()
}

func TestReferenceHasAddedKubectlFlags(t *testing.T) {
	parser, err := newParser(new(grammar), stdio.Streams{Out: io.Discard, Err: io.Discard}, func(int) {})
	if err != nil {
		t.Fatal(err)
	}
	pages := fstest.MapFS{"cli.md": {Data: []byte(cliReference(parser.Model))}}
	for section, option := range map[string]string{"peer-logs": "--grep", "peer-get": "--at", "peer-diff---since": "--until"} {
		if excerpt, err := manual.Open(pages, manual.Ref{Topic: "cli", Section: section}); err != nil || !strings.Contains(excerpt.Text(80), option) {
			t.Errorf("the section %s lacks %s: %v", section, option, err)
		}
	}
}

const tableHead = "\n| option | description |\n|---|---|\n"

// sharedFlags has the table rows that the page prints once for many commands, by flag name.
type sharedFlags map[string]string

func sharedFlagsOf(program *kong.Node) sharedFlags {
	const minCommands = 4
	shared := sharedFlags{}
	uses := map[string]int{}
	_ = kong.Visit(program, func(node kong.Visitable, next kong.Next) error { // the visitor returns no error
		if option, isFlag := node.(*kong.Flag); isFlag && !option.Hidden {
			row := flagRow(option)
			uses[row]++
			if uses[row] >= minCommands && uses[row] > uses[shared[option.Name]] {
				shared[option.Name] = row
			}
		}
		return next(nil)
	})
	return shared
}

func (s sharedFlags) rows() string {
	var rows strings.Builder
	for _, name := range slices.Sorted(maps.Keys(s)) {
		rows.WriteString(s[name])
	}
	return rows.String()
}

// describeCommand writes a command and its subcommands. Examples are indented, not fenced: e2e runs the manual's fenced commands, and
// TestHelpShows already parses these.
func describeCommand(page *strings.Builder, command *kong.Node, level string, shared sharedFlags) {
	fmt.Fprintf(page, "\n%s %s\n\n%s\n", level, command.FullPath(), escapeMarkdown(command.Help))
	if strings.Contains(command.Help, "Short for '") { // the long form has the examples and options
		return
	}
	detail := strings.Trim(strings.TrimPrefix(command.Detail, "For example:"), "\n")
	if detail != "" {
		page.WriteString("\n")
	}
	for line := range strings.Lines(detail) {
		line = strings.TrimSuffix(line, "\n")
		if example, isExample := strings.CutPrefix(line, "\t"); isExample {
			page.WriteString("    " + example + "\n")
		} else {
			page.WriteString(escapeMarkdown(line) + "\n")
		}
	}
	page.WriteString(optionTable(command, shared))
	for _, child := range command.Children {
		if !child.Hidden {
			describeCommand(page, child, "###", shared)
		}
	}
}

// optionTable lists a command's arguments and flags. It is empty if there are none.
func optionTable(command *kong.Node, shared sharedFlags) string {
	var rows strings.Builder
	for _, argument := range command.Positional {
		name := strings.ToUpper(argument.Name)
		if argument.IsCumulative() {
			name += "..."
		}
		if !argument.Required {
			name = "[" + name + "]"
		}
		fmt.Fprintf(&rows, "| `%s` | %s |\n", name, cell(argument.Help))
	}
	var names []string
	for _, option := range command.Flags {
		switch row := flagRow(option); {
		case option.Hidden || option.Name == "help":
		case row == shared[option.Name]:
			names = append(names, "`--"+option.Name+"`")
		default:
			rows.WriteString(row)
		}
	}
	var text string
	if rows.Len() > 0 {
		text = tableHead + rows.String()
	}
	if len(names) > 0 {
		text += "\n[Shared flags](#shared-flags): " + strings.Join(names, ", ") + ".\n"
	}
	return text
}

func flagRow(option *kong.Flag) string {
	return fmt.Sprintf("| %s | %s |\n", flagSyntax(option), cell(flagText(option)))
}

func flagSyntax(option *kong.Flag) string {
	syntax := "`--" + option.Name + "`"
	if !option.IsBool() {
		value := cmp.Or(option.PlaceHolder, strings.ToUpper(option.Name))
		syntax = "`--" + option.Name + " " + strings.ReplaceAll(value, "|", `\|`) + "`"
	}
	if option.Short != 0 {
		syntax = "`-" + string(option.Short) + "`, " + syntax
	}
	if option.Tag.Negatable != "" {
		syntax += ", `--no-" + option.Name + "`"
	}
	return syntax
}

func settingsReference() string {
	var rows strings.Builder
	for _, entry := range setting.All() {
		fmt.Fprintf(&rows, "| `%s` | `%s` | %s |\n", entry.Name, entry.Default, cell(entry.Help))
	}
	return "# Settings reference\n\n" + generatedNotice +
		"Settings apply to the whole cluster. Options of one node are [flags of `peer join`](cli.md#peer-join).\n\n" +
		"```\nsudo peer set                       # list all settings\nsudo peer set replace-after 5m\n```\n\n" +
		"| setting | default | description |\n|---|---|---|\n" + rows.String()
}

const upgradesPage = "../docs/upgrades-reference.md"

// withLevelTable returns the page on upgrades with the current table of levels, which is the first paragraph of its section.
func withLevelTable(t *testing.T) string {
	const heading = "## Versions that features need\n\n"
	page, err := os.ReadFile(upgradesPage)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, found := strings.Cut(string(page), heading)
	if !found {
		t.Fatalf("%s lacks the heading %q", upgradesPage, heading)
	}
	text := before + heading + levelTable(protocol.Features(), setting.All())
	if _, after, more := strings.Cut(rest, "\n\n"); more {
		text += "\n" + after
	}
	return text
}

// levelTable lists the features and settings that need newer peers, or says that there are none.
func levelTable(features []protocol.Feature, settings []*setting.Setting) string {
	var rows strings.Builder
	for _, f := range features {
		if f.Exposes {
			f.Otherwise = "**" + f.Otherwise + "**"
		}
		fmt.Fprintf(&rows, "| [%s](%s) | %s | %s |\n", f.Name, f.Page, f.Needs, f.Otherwise)
	}
	var names []string
	for _, entry := range settings {
		if entry.Needs == protocol.Current {
			names = append(names, "`"+entry.Name+"`")
		}
	}
	if len(names) > 0 {
		fmt.Fprintf(&rows, "| [`peer set`](settings.md) %s | %s | the command names the older peers, which ignore the value |\n",
			strings.Join(names, ", "), protocol.Current)
	}
	if rows.Len() == 0 {
		return fmt.Sprintf("Every feature and setting of %s works beside peers of %s.\n", protocol.Current, protocol.Oldest)
	}
	return "| feature | needs | while a peer is older |\n|---|---|---|\n" + rows.String()
}

func TestLevelTable(t *testing.T) {
	features := []protocol.Feature{{Name: "locks", Needs: protocol.Current, Page: "locks.md", Otherwise: "doors stay open", Exposes: true}}
	got := levelTable(features, []*setting.Setting{{Name: "old"}, {Name: "new", Needs: protocol.Current}})
	want := fmt.Sprintf("| feature | needs | while a peer is older |\n|---|---|---|\n| [locks](locks.md) | %s | **doors stay open** |\n"+
		"| [`peer set`](settings.md) `new` | %[1]s | the command names the older peers, which ignore the value |\n", protocol.Current)
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	if got := levelTable(nil, []*setting.Setting{{Name: "old"}}); !strings.HasPrefix(got, "Every feature and setting") {
		t.Errorf("without declarations: %s", got)
	}
}

// escapeMarkdown keeps help text outside back quotes from being read as emphasis or HTML.
func escapeMarkdown(text string) string {
	parts := strings.Split(text, "`")
	for i := 0; i < len(parts); i += 2 {
		parts[i] = strings.NewReplacer("*", `\*`, "<", `\<`).Replace(parts[i])
	}
	return strings.Join(parts, "`")
}

// cell makes text fit into a table row.
func cell(text string) string {
	return strings.NewReplacer("|", `\|`, "\n", " ").Replace(escapeMarkdown(text))
}
