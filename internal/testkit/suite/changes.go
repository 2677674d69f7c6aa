package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// declarations has the source text of a package's top-level test code, by name. Methods of the same name share an entry.
type declarations map[string]string

func (d declarations) add(path, source string) error {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, path, source, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	text := func(node ast.Node) string {
		return source[files.Position(node.Pos()).Offset:files.Position(node.End()).Offset] + "\n"
	}
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			d[node.Name.Name] += text(node)
		case *ast.TypeSpec:
			d[node.Name.Name] += text(node)
		case *ast.ValueSpec:
			for _, name := range node.Names {
				d[name.Name] += text(node)
			}
		default:
			return true
		}
		return false
	})
	delete(d, "_")
	return nil
}

var (
	identifier = regexp.MustCompile(`\w+`)
	testName   = regexp.MustCompile(`^(Test|Fuzz|Example)([^a-z]|$)`)
)

// touchedTests returns the tests that are new or changed, or that name a changed declaration, also through others.
func touchedTests(before, after declarations) []string {
	users := map[string][]string{}
	var queue []string
	for name, text := range after {
		for _, word := range identifier.FindAllString(text, -1) {
			users[word] = append(users[word], name)
		}
		if before[name] != text {
			queue = append(queue, name)
		}
	}
	touched := map[string]bool{}
	for ; len(queue) > 0; queue = queue[1:] {
		if !touched[queue[0]] {
			touched[queue[0]] = true
			queue = append(queue, users[queue[0]]...)
		}
	}
	all := touched["TestMain"] || touched["init"]
	return slices.DeleteFunc(slices.Sorted(maps.Keys(after)), func(name string) bool {
		return name == "TestMain" || !testName.MatchString(name) || !all && !touched[name]
	})
}

// changedTests returns DIRECTORY:TEST for each test that the work tree has added or touched since a commit. A change in testdata touches all
// tests of its package, except in e2e.
func changedTests(since string) (specs []string, err error) {
	since = cmp.Or(since, branchBase())
	if commitOf(since) == "" {
		return nil, fmt.Errorf("%s is not a commit of this clone: choose one with --since", since)
	}
	changed, err := changedFiles(since)
	if err != nil {
		return nil, err
	}
	dirs := map[string]bool{}
	for _, path := range changed {
		switch dir, _, isData := strings.Cut(path, "/testdata/"); {
		case isData && dir != labs && len(testFiles(dir)) > 0:
			specs = append(specs, dir)
		case !isData && strings.HasSuffix(path, "_test.go"):
			dirs[filepath.Dir(path)] = true
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		before := declarations{}
		after := declarations{}
		for _, path := range testFiles(dir) {
			source, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			if err := after.add(path, string(source)); err != nil {
				return nil, err
			}
			_ = before.add(path, git("show", since+":"+path)) // a new file has no earlier declarations
		}
		for _, name := range touchedTests(before, after) {
			specs = append(specs, dir+":"+name)
		}
	}
	return specs, nil
}
