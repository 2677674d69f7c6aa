package main

import (
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const root = "../../.."

func parsed(t *testing.T, text string) []test {
	t.Helper()
	all, err := parseTiers(text)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func listed(t *testing.T) []test {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "hack/test/tiers.txt"))
	if err != nil {
		t.Fatal(err)
	}
	return parsed(t, string(text))
}

func names(tests []test) string {
	var all []string
	for _, t := range tests {
		all = append(all, t.name)
	}
	return strings.Join(all, " ")
}

// e2eTests returns the tests of package e2e that need no build tag, and whether each calls t.Parallel.
func e2eTests(t *testing.T) map[string]bool {
	t.Helper()
	e2e, err := build.ImportDir(filepath.Join(root, "e2e"), 0)
	if err != nil {
		t.Fatal(err)
	}
	parallel := map[string]bool{}
	for _, name := range slices.Concat(e2e.TestGoFiles, e2e.XTestGoFiles) {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(e2e.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, declaration := range file.Decls {
			f, ok := declaration.(*ast.FuncDecl)
			if !ok || f.Recv != nil || !strings.HasPrefix(f.Name.Name, "Test") || f.Name.Name == "TestMain" {
				continue
			}
			parallel[f.Name.Name] = false
			for node := range ast.Preorder(f.Body) {
				if selector, ok := node.(*ast.SelectorExpr); ok && selector.Sel.Name == "Parallel" {
					parallel[f.Name.Name] = true
				}
			}
		}
	}
	return parallel
}

func TestEveryTestHasATier(t *testing.T) {
	all := listed(t)
	parallel := e2eTests(t)
	for name := range parallel {
		if !slices.ContainsFunc(all, func(one test) bool { return one.name == name }) {
			t.Errorf("hack/test/tiers.txt lacks %s", name)
		}
	}
	for _, one := range all {
		top, _, _ := strings.Cut(one.name, "/")
		if shares, exists := parallel[top]; !exists {
			t.Errorf("hack/test/tiers.txt names %s, which is no test of e2e", top)
		} else if shares == one.alone {
			t.Errorf("%s: a test runs alone exactly if it does not call t.Parallel", one.name)
		}
		if one.tier == slow && len(one.covers) == 0 {
			t.Errorf("%s covers no path", one.name)
		}
		for _, prefix := range one.covers {
			if files, _ := filepath.Glob(filepath.Join(root, prefix) + "*"); len(files) == 0 {
				t.Errorf("%s covers %s, which does not exist", one.name, prefix)
			}
		}
	}
}

func TestTurnsTakeEachSlowTestOnce(t *testing.T) {
	all := listed(t)
	var taken []test
	for turn := 1; turn <= turns; turn++ {
		taken = append(taken, selectTests(all, []string{slow}, turn)...)
		if got, want := names(selectTests(all, []string{fast}, turn)), names(selectTests(all, []string{fast}, 0)); got != want {
			t.Errorf("turn %d has the fast tests %s, want %s", turn, got, want)
		}
	}
	got := slices.Sorted(strings.FieldsSeq(names(taken)))
	if want := slices.Sorted(strings.FieldsSeq(names(selectTests(all, []string{slow}, 0)))); !slices.Equal(got, want) {
		t.Errorf("the turns take %v, want %v", got, want)
	}
}

func TestParseTiers(t *testing.T) {
	all := parsed(t, "# a comment\r\nslow TestA 5 alone a/ b/\r\n\r\nfull TestA/0.1 1 alone\nfull TestA/b 1 alone\nfast TestAB 1 shared")
	if got, want := pattern(all[0].except...), `^TestA$/^0\.1$|^TestA$/^b$`; got != want || all[0].expected != 5*time.Second {
		t.Errorf("%+v skips %s, want %s", all[0], got, want)
	}
	for _, bad := range []string{"slow TestA", "quick TestA 1 alone", "slow TestA x alone", "slow TestA 1 a/", "slow A 1 alone\nfull A 1 alone"} {
		if _, err := parseTiers(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

func TestOrder(t *testing.T) {
	all := parsed(t, "slow A 1 shared mesh/\nslow B 9 alone cli/\nslow C 5 shared cli/\nslow D 2 alone mesh/\nslow E 3 shared peer/")
	passed := func(minute int64, changed ...string) lastPass {
		return lastPass{at: time.Unix(60*minute, 0), changed: changed}
	}
	for name, c := range map[string]struct {
		history map[string]lastPass
		offset  int
		want    string
	}{
		"tests that run alone are gathered": {nil, 0, "A C E B D"},
		"new machines take turns":           {nil, 8, "D B E A C"},
		"the longest wait comes first":      {map[string]lastPass{"A": passed(3), "B": passed(4), "C": passed(2), "D": passed(5)}, 0, "E C A B D"},
		"a covered change comes first":      {map[string]lastPass{"C": passed(9, "cli/a.go"), "E": passed(1, "cli/a.go")}, 0, "C A E B D"},
	} {
		if got := names(byPriority(all, c.history, c.offset)); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
	if got, want := names(byDuration(all)), "B D C E A"; got != want {
		t.Errorf("without a deadline: got %s, want %s", got, want)
	}
}
