package main

import (
	"errors"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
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
	all, err := readTiers(root)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func names(tests []test) string {
	var all []string
	for _, t := range tests {
		all = append(all, t.String())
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

func declaresTest(t *testing.T, dir, name string) bool {
	t.Helper()
	files, err := declaringFiles(filepath.Join(root, dir))
	if err != nil {
		t.Fatal(err)
	}
	return files[name] != ""
}

func TestEveryTestHasATier(t *testing.T) {
	all := listed(t)
	parallel := e2eTests(t)
	for name := range parallel {
		if !slices.ContainsFunc(all, func(one test) bool { return one.String() == name }) {
			t.Errorf("hack/test/tiers.txt lacks %s", name)
		}
	}
	for _, one := range all {
		top, _, _ := strings.Cut(one.name, "/")
		if one.dir != labs {
			if !declaresTest(t, one.dir, top) {
				t.Errorf("hack/test/tiers.txt names %s, which does not exist", one)
			}
		} else if shares, exists := parallel[top]; !exists {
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
	all = parsed(t, "slow TestA 1 shared\nslow sim/fleet:TestA 1 heavy\nslow sim/fleet:TestA/b 1 heavy")
	if len(all[0].except) > 0 || pattern(all[1].except...) != "^TestA$/^b$" || all[1].result() != "shoal/sim/fleet/TestA" {
		t.Errorf("the tests of two packages are mixed up: %#v", all)
	}
	for _, bad := range []string{"slow TestA", "quick TestA 1 alone", "slow TestA x alone", "slow TestA 1 a/", "slow A 1 alone\nfull A 1 alone"} {
		if _, err := parseTiers(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

func TestOrder(t *testing.T) {
	all := parsed(t, "slow A 1 shared\nslow B 9 alone\nslow C 5 shared\nslow D 2 alone\nslow E 3 shared\nslow F 1 shared\nslow G 1 shared")
	if got, want := names(byWait(all, nil)), "A C E F B D G"; got != want {
		t.Errorf("on a new machine: got %s, want %s", got, want)
	}
	history := historyFile(filepath.Join(t.TempDir(), "passes"))
	if err := errors.Join(history.add(all[0]), appendLine(string(history), "C 200\ndamaged\nE 100")); err != nil {
		t.Fatal(err)
	}
	if got, want := names(byWait(all, history.read())), "B D F G E C A"; got != want {
		t.Errorf("after some passes: got %s, want %s", got, want)
	}
	if got, want := names(byDuration(all)), "B D C E A F G"; got != want {
		t.Errorf("without a deadline: got %s, want %s", got, want)
	}
}

func TestCoverage(t *testing.T) {
	all := parsed(t, `slow Broad 1 shared mesh/ cli/
		slow Long 9 shared mesh/dns e2e/dns_
		slow Short 5 shared mesh/dns
		slow Gateway 20 shared mesh/gateway`)
	for changed, want := range map[string]string{
		"README.md":                       "",
		"mesh/dns/a_test.go":              "",
		"e2e/dns_test.go":                 "Long",
		"mesh/dns/a.go":                   "Broad Short Long",
		"mesh/dns/a.go mesh/gateway/a.go": "Broad Gateway Short Long",
		"mesh/dns/a.go e2e/dns_test.go":   "Long Broad Short",
	} {
		var got []test
		for _, c := range byCoverage(all, strings.Fields(changed)) {
			got = append(got, c.test)
		}
		if names(got) != want {
			t.Errorf("%s selects %q, want %q", changed, names(got), want)
		}
	}
}
