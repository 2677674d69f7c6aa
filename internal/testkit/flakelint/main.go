// Command flakelint reports code that makes a test fail now and then: sleeps, bounds and timeouts on wall time, unseeded random numbers,
// and ports that are closed before their use. Its arguments are the directories of packages.
//
// It reads only the syntax, so it needs no build. docs/testing.md has the rules.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
)

func main() {
	status := 0
	for _, dir := range os.Args[1:] {
		findings, err := lint(dir)
		if err != nil {
			fmt.Fprintln(os.Stderr, "flakelint:", err)
			os.Exit(2)
		}
		for _, f := range findings {
			fmt.Printf("%s: %s, or add `// %s: REASON`\n", f.at, f.advice, f.marker)
			status = 1
		}
	}
	os.Exit(status)
}

type finding struct {
	rule
	at token.Position
}

// lint checks the tests in one directory.
func lint(dir string) ([]finding, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	positions := token.NewFileSet()
	var functions []*function
	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), "_test.go") {
			continue
		}
		file, err := parser.ParseFile(positions, filepath.Join(dir, entry.Name()), nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		functions = append(functions, functionsOf(file)...)
	}
	virtual := onVirtualTime(functions)
	var findings []finding
	for _, f := range functions {
		for _, r := range rules {
			if r.marker == wallTime && virtual[f] {
				continue
			}
			for node := range ast.Preorder(f.Body) {
				if r.matches(f, node) && !hasReason(positions, f.file, node, r.marker) {
					findings = append(findings, finding{r, positions.Position(node.Pos())})
				}
			}
		}
	}
	return findings, nil
}

// hasReason reports whether a comment on the node's line, or directly above it, has the marker and a reason.
func hasReason(positions *token.FileSet, file *ast.File, node ast.Node, marker string) bool {
	at := positions.Position(node.Pos())
	for _, comment := range file.Comments {
		first := positions.Position(comment.Pos())
		above := positions.Position(comment.End()).Line == at.Line-1 && first.Column <= at.Column
		if (first.Line == at.Line || above) && strings.Contains(comment.Text(), marker+": ") {
			return true
		}
	}
	return false
}
