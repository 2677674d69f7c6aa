package warning_test

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"shoal/internal/warning"
)

// outside are the directories whose warnings are not those of a plan or a command.
var outside = []string{
	// Tests and their rigs.
	"e2e", "internal/testkit", "sim", "internal/warning",
	// Kubernetes Events and log lines.
	"peer/leader", "peer/volume/controller", "runtime/containerd", "runtime/pods",
	// The severities of alerts and diagnoses.
	"peer/diagnose", "peer/health",
}

func TestEveryWarningHasAnAllowedClass(t *testing.T) {
	module, positions := os.DirFS("../.."), token.NewFileSet()
	var files []*ast.File
	err := fs.WalkDir(module, ".", func(name string, entry fs.DirEntry, err error) error {
		switch base := path.Base(name); {
		case err != nil:
			return err
		case entry.IsDir() && (slices.Contains(outside, name) || base == "testdata" || base == "node_modules" || name != "." && base[0] == '.'):
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(module, name)
		if err != nil || !bytes.Contains(bytes.ToLower(text), []byte("warn")) {
			return err
		}
		file, err := parser.ParseFile(positions, name, text, parser.SkipObjectResolution)
		files = append(files, file)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	found := check(positions, files)
	for _, fault := range found.faults {
		t.Error(fault)
	}
	t.Log("warnings by class:", found.counts)
	for _, class := range allowed {
		if found.counts[class] == 0 {
			t.Errorf("no warning of the class %s was found", class)
		}
	}
}

func TestPlantedWarningsAreFound(t *testing.T) {
	const (
		none       = "has no class"
		raw        = "printed without a class"
		noReason   = "is no reason for a warning"
		unaccepted = "without --allow or a question"
		unrelayed  = "from no other warning"
	)
	for body, want := range map[string]string{
		`c.warn(warning.Ignored, key, "ignored")`:       "",
		`c.warn(warning.LostData, key, "it is lost")`:   noReason,
		`warning.WrongResult.Printf(out, "it differs")`: noReason,
		`class := warning.Exposure; _ = class`:          noReason,
		`c.warn(warning.Class(-1), key, "it is lost")`:  "made of a number",

		`fmt.Fprintln(out, "warning:", err)`:          raw,
		`progress("Warning: " + text)`:                raw,
		"fmt.Print(`Done.\n  WARNING: it is lost`)":   raw,
		`s.Log.Warn("a log line", "error", err)`:      "",
		`c.warn(key, "it is lost")`:                   none,
		`source.Warn("it is lost")`:                   none,
		`logrus.Warnf("it is lost")`:                  none,
		`apiwarning.AddWarning(ctx, "", "it is")`:     none,
		`w.Header().Add("Warning", "299 - lost")`:     none,
		`d.add(LocalClaim, Warn, claim, "is lost")`:   none,
		`finding.Severity = compose.Warning`:          none,
		`status.Warning = "it is lost"`:               none,
		`return Result{Warnings: []string{"is so"}}`:  none,
		`r.Warnings = append(r.Warnings, err.Text())`: none,
		`text := "lost"; source.Warn(text)`:           none,

		`add(Finding{Severity: Warning, Message: "it is lost"})`:                    none,
		`add(Finding{Warning, key, "it is lost", ""})`:                              none,
		`add(Finding{Severity: Warning, Message: warning.Cost.Textf("it is big")})`: "",
		`warnings = append(warnings, warning.Cost.Textf("big"), "lost")`:            none,
		`r.Warnings = append(r.Warnings, s.warnings...)`:                            "",
		`text := warning.Cost.Textf("big"); source.Warn(text)`:                      "",

		`for _, text := range plan.Warnings { warning.Relayed.Printf(out, "%s", text) }`: "",
		`for _, text := range plan.Losses { warning.Relayed.Printf(out, "%s", text) }`:   unrelayed,
		`warning.Relayed.Printf(warnings, "it is lost: %v", err)`:                        unrelayed,

		`warning.Accepted.Printf(out, "lost")`:                                                  unaccepted,
		`if slices.Contains(p.Allow, risk) { warning.Accepted.Printf(out, "lost") }`:            "",
		`if !slices.Contains(p.Allow, risk) { warning.Accepted.Printf(out, "lost") }`:           unaccepted,
		`if c.MayDisplace { refuse() } else { warning.Accepted.Printf(out, "lost") }`:           unaccepted,
		`if c.MayDisplace || isDeployed { warning.Accepted.Printf(out, "lost") }`:               unaccepted,
		`if p.Yes { warning.Accepted.Printf(out, "lost") }`:                                     unaccepted,
		`switch { case isDown && e.AllowOutage: warning.Accepted.Printf(out, "lost") }`:         "",
		`switch { case e.AllowOutage, isDeployed: warning.Accepted.Printf(out, "lost") }`:       unaccepted,
		`switch { case !e.AllowOutage: refuse(); default: warning.Accepted.Printf(out, "x") }`:  "",
		`if !s.allowsEmpty && !p.MayAsk(std) { return }; warning.Accepted.Printf(out, "lost")`:  "",
		`if !s.allowsEmpty && !isDeployed { return }; warning.Accepted.Printf(out, "lost")`:     unaccepted,
		`if !s.allowsEmpty { fmt.Println("never mind") }; warning.Accepted.Printf(out, "lost")`: unaccepted,
		`warning.Accepted.Printf(out, "lost"); if !s.allowsEmpty { return }`:                    unaccepted,
	} {
		faults := faultsOf(t, "func f() {"+body+"}")
		if len(faults) != min(len(want), 1) || want != "" && !strings.Contains(faults[0], want) {
			t.Errorf("%s\nhas the faults %q, want %q", body, faults, want)
		}
	}
	if faults := faultsOf(t, `import w "shoal/internal/warning"`); len(faults) != 1 {
		t.Errorf("a renamed import has the faults %q", faults)
	}
}

func faultsOf(t *testing.T, source string) []string {
	t.Helper()
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, "planted.go", "package planted\n"+source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	return check(positions, []*ast.File{file}).faults
}

// A class that the survey does not know would pass it unseen.
func TestSurveyKnowsEveryClass(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "warning.go", nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	var declared []string
	for n := range ast.Preorder(file) {
		if constant, is := n.(*ast.ValueSpec); is {
			declared = append(declared, constant.Names[0].Name)
		}
	}
	if want := slices.Concat(allowed, forbidden); !slices.Equal(declared, want) {
		t.Errorf("the classes are %v, want %v", declared, want)
	}
}

// Scripts search the output for these words.
func TestWarningsPrintNoClass(t *testing.T) {
	var out strings.Builder
	warning.Cost.Printf(&out, "%d%% full", 90)
	if got := out.String() + warning.Downtime.Sentencef("%s", "100%"); got != "warning: 90% full\nWarning: 100%" {
		t.Errorf("the output is %q", got)
	}
}
