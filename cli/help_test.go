package cli

import (
	"errors"
	"fmt"
	"go/scanner"
	"go/token"
	"io"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"shoal/cli/client"
	"shoal/cli/client/stdio"
	"shoal/internal/manual"
	"shoal/internal/testkit/doctest"
)

var pages = os.DirFS("../docs")

// programs returns the command lines of both binaries.
func programs() map[string]*client.Program {
	laptop := client.Standalone("dev")
	laptop.Manual = pages
	return map[string]*client.Program{"node": program(Parts{Manual: pages}), "client": laptop}
}

func output(t *testing.T, p *client.Program, line string) (string, error) {
	t.Helper()
	var out strings.Builder
	err := p.Run(t.Context(), strings.Fields(line), stdio.Streams{In: strings.NewReader(""), Out: &out, Err: &out})
	return out.String(), err
}

func modelOf(t *testing.T, p *client.Program) *kong.Node {
	t.Helper()
	parser, err := p.Parser(p.NewRoot(), stdio.Streams{Out: io.Discard, Err: io.Discard}, func(int) {})
	if err != nil {
		t.Fatal(err)
	}
	return parser.Model.Node
}

func TestOverviewFitsOneScreen(t *testing.T) {
	for binary, p := range programs() {
		out, err := output(t, p, "")
		lines := strings.Split(out, "\n")
		if err != nil || len(lines) > 24 || slices.ContainsFunc(lines, func(line string) bool { return len(line) > 80 }) {
			t.Errorf("%s: %v, %d lines:\n%s", binary, err, len(lines), out)
		}
		if !strings.Contains(out, "  peer up ") || strings.Contains(out, "  peer lab ") != (binary == "node") {
			t.Errorf("%s has the wrong commands:\n%s", binary, out)
		}
		for _, example := range regexp.MustCompile(`(?m)^  (peer .*?)  `).FindAllStringSubmatch(out, -1) {
			if err := known(modelOf(t, p), strings.Fields(example[1])); err != nil {
				t.Errorf("%s: %s: %v", binary, example[1], err)
			}
		}
	}
}

func TestHelpHasGroups(t *testing.T) {
	for binary, p := range programs() {
		out, err := output(t, p, "--help")
		inOrder := regexp.MustCompile(`(?s)\nApps:\n  up .*\nData:\n  backup .*\nAccess and keys:\n  access .*\nKubernetes .*peer help topics`)
		if err != nil || !inOrder.MatchString(out) || strings.Contains(out, "Commands:") {
			t.Errorf("%s: %v\n%s", binary, err, out)
		}
		for _, command := range modelOf(t, p).Children {
			if listed := strings.Count(out, "\n  "+command.Name+"  "); !command.Hidden && listed != 1 {
				t.Errorf("%s lists %s %d times", binary, command.Name, listed)
			}
		}
		if out, err := output(t, p, "backup --help"); err != nil || !strings.Contains(out, "\nCommands:\n") {
			t.Errorf("%s: the subcommands have their parent's group: %v\n%s", binary, err, out)
		}
	}
}

func TestHelpReadsTheManual(t *testing.T) {
	t.Setenv("PATH", "") // no pager and no ssh
	for binary, p := range programs() {
		for line, want := range map[string]string{
			"help topics":      `(?s)^START .*\nquick-start +Quick start\n.*\nGUIDES .*\ndns .*\nREFERENCE .*\nDEVELOPERS .*\ndesign/store `,
			"help quick-start": `^Quick start\n===`,
			"help docs/DNS.md": `^.*DNS.*\n===`,
			"help node-maintenance remove-a-failed-node": `^Remove a failed node\n---`,
			"help node-maintenance Remove a failed node": `^Remove a failed node\n---`,
			"help compose":              `(?s)^Usage: peer compose .*\n====`,
			"help compose up":           `^Usage: peer compose up`,
			"help logs":                 `(?s)--grep=.*\n====`,
			"help backup":               `(?s)^Usage: peer backup .*Manual: peer help backup-restore\n$`,
			"help node reboot":          `^Usage: peer node reboot`,
			"help node drain":           `^Sections of the manual`,
			"help token create":         `--ttl`,
			"leave --help":              `data-loss`,
			"help wildcard certificate": `\n  peer help tls wildcard-certificates\n`,
			"help restore database":     `(?s)^Sections .*\n  peer help backup-restore restore-a-volume\n`,
			"help upgrade rollback":     `(?s)^Sections .*peer upgrade --help`,
			"help reboot":               `\n  peer help node-maintenance reboot-hosts\n`,
			"restore --help":            "use `peer backup restore-cluster --this-host`",
			"help delete old images":    `^Sections .*\n  peer help `,
			"help rotate xyzzy":         `--finish`,
			"help quorum":               `^Sections .*\n  peer help [\w-]+ `,
			"help dns xyzzy":            `has no section "xyzzy"; it has:\n  peer help dns\n  peer help dns \w`,
			"deploy":                    "did you mean `peer up`",
			"rollback web":              "did you mean `peer undo`",
			"help fierwall":             `did you mean "firewall"`,
			"help ../README":            "^no command, topic or text|^Sections of the manual",
			"help xyzzy":                "`peer help topics` lists the pages",
			"__complete help tutorial-": `tutorial-app\n`,
		} {
			out, err := output(t, p, line)
			if err != nil {
				out = err.Error()
			}
			if !regexp.MustCompile(want).MatchString(out) {
				t.Errorf("%s: peer %s does not match %s:\n%s", binary, line, want, out)
			}
		}
	}
}

var (
	// citation ends at a quote, a bracket or the like. So a message that continues after the topic must set the command in back quotes.
	citation  = regexp.MustCompile(`peer help((?: [a-z0-9][a-z0-9/_-]*)+)`)
	citedFile = regexp.MustCompile(`\bdocs/[\w/-]+\.md`)
)

// checkCitation accepts the name of a command, or of a page with an optional section. Other words would only start a search.
func checkCitation(model *kong.Node, words []string) error {
	node := model
	for _, word := range words {
		if i := slices.IndexFunc(node.Children, func(child *kong.Node) bool { return child.Name == word }); i >= 0 {
			node = node.Children[i]
		}
	}
	searches := []string{"topics", "wildcard certificate"} // the example of a search
	if text := strings.Join(words, " "); node.Path() == text || slices.Contains(searches, text) {
		return nil
	}
	if len(words) > 2 {
		return errors.New("more words than a topic and a section")
	}
	_, err := manual.Open(pages, manual.ParseRef(strings.Join(words, "#")))
	return err
}

// TestCitedPagesExist follows every `peer help …` in the sources, the manual and the commands' help.
func TestCitedPagesExist(t *testing.T) {
	node := programs()["node"]
	model := modelOf(t, node)
	for _, wrong := range []string{"absent", "dns absent", "backup absent", "dns for more"} {
		if checkCitation(model, strings.Fields(wrong)) == nil {
			t.Errorf("the check accepts peer help %s", wrong)
		}
	}
	texts := doctest.Sources(t, repository, func(name string) bool {
		return slices.Contains([]string{".go", ".ts", ".tsx", ".sh", ".md", ".yaml"}, path.Ext(name)) && !strings.HasSuffix(name, "_test.go")
	})
	for _, command := range model.Children {
		if !command.Passthrough {
			texts["peer "+command.Name+" --help"], _ = output(t, node, command.Name+" --help") // TestHelpShows checks the commands
		}
	}
	cited := 0
	for file, text := range texts {
		if strings.HasSuffix(file, " --help") { // its other lines are wrapped, and are also in the sources
			text = text[max(0, strings.LastIndex(strings.TrimSpace(text), "\n")):]
		}
		for _, match := range citation.FindAllStringSubmatch(text, -1) {
			cited++
			if err := checkCitation(model, strings.Fields(match[1])); err != nil {
				t.Errorf("%s cites %s: %v", file, match[0], err)
			}
		}
	}
	if cited < 40 {
		t.Errorf("only %d citations were found", cited)
	}
}

// TestMessagesCiteNoFiles keeps the repository's paths out of the binaries' strings: no package contains those files.
func TestMessagesCiteNoFiles(t *testing.T) {
	sources := doctest.Sources(t, repository, func(name string) bool { return path.Ext(name) == ".go" && !strings.HasSuffix(name, "_test.go") })
	for file, text := range sources {
		if strings.HasPrefix(file, "e2e/") || strings.HasPrefix(file, "internal/testkit/suite/") || !citedFile.MatchString(text) {
			continue
		}
		var tokens scanner.Scanner
		tokens.Init(token.NewFileSet().AddFile(file, -1, len(text)), []byte(text), nil, 0)
		for _, kind, literal := tokens.Scan(); kind != token.EOF; _, kind, literal = tokens.Scan() {
			if page := citedFile.FindString(literal); page != "" {
				t.Errorf("%s cites %s: write `%s`", file, page, manual.ParseRef(page).Command())
			}
		}
	}
}

func TestPlacementAliasReachesThePeer(t *testing.T) {
	dir := t.TempDir()
	_, direct := invoke(t, Parts{}, "--data-dir", dir, "explain-placement", "shop/db-0")
	_, alias := invoke(t, Parts{}, "--data-dir", dir, "why", "shop/db-0", "--placement")
	if direct == nil || fmt.Sprint(alias) != direct.Error() {
		t.Errorf("peer why --placement: %v, want %v", alias, direct)
	}
}
