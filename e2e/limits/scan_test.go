package limits

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"shoal/internal/testkit/doctest"
)

// sources are the Go files of the peer and its libraries, by path.
func sources(t *testing.T) map[string]string {
	all := doctest.Sources(t, os.DirFS("../.."), func(name string) bool { return path.Ext(name) == ".go" && !strings.HasSuffix(name, "_test.go") })
	for file := range all {
		if top, _, _ := strings.Cut(file, "/"); top == "cli" || top == "e2e" || top == "sim" {
			delete(all, file)
		}
	}
	return all
}

// scalar matches the functions of the standard library that read a number or an address, or search a text, at no more cost than its length.
var scalar = regexp.MustCompile(`^(strconv\.\w+|netip\.Parse\w+|net\.SplitHostPort|strings\.Contains|slices\.Contains)$`)

// parsedAnnotations finds the places where the code takes an annotation's value for more than a comparison, a copy or a scalar. It returns
// the position of each, by "DIRECTORY KEY" with the key as the code spells it.
func parsedAnnotations(t *testing.T) map[string]string {
	found, positions := map[string]string{}, token.NewFileSet()
	for file, text := range sources(t) {
		if !strings.Contains(text, "nnotations") {
			continue
		}
		syntax, err := parser.ParseFile(positions, file, text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.PreorderStack(syntax, nil, func(node ast.Node, stack []ast.Node) bool {
			if index, ok := node.(*ast.IndexExpr); ok && isAnnotations(index.X) && mayParse(index, stack[len(stack)-1]) {
				found[path.Dir(file)+" "+types.ExprString(index.Index)] = positions.Position(index.Pos()).String()
			}
			return true
		})
	}
	return found
}

func isAnnotations(e ast.Expr) bool {
	name := types.ExprString(e)
	return name == "annotations" || strings.HasSuffix(name, ".Annotations") || strings.HasSuffix(name, ".GetAnnotations()")
}

func mayParse(value *ast.IndexExpr, parent ast.Node) bool {
	switch p := parent.(type) {
	case *ast.BinaryExpr:
		return p.Op != token.EQL && p.Op != token.NEQ
	case *ast.AssignStmt:
		return value.Pos() > p.TokPos && types.ExprString(p.Lhs[0]) != "_"
	case *ast.CallExpr:
		return !scalar.MatchString(types.ExprString(p.Fun))
	case *ast.IndexExpr, *ast.KeyValueExpr:
		return false
	}
	return true
}

// wordsOf returns the words in the code of a package that could be names of annotations. The parsers of ingress-nginx's and Traefik's
// annotations have many, and so a new one is fed without a case of its own.
func wordsOf(t *testing.T, directory, word string) (words []string) {
	pattern := regexp.MustCompile(word)
	for file, text := range sources(t) {
		if path.Dir(file) == directory {
			for _, match := range pattern.FindAllStringSubmatch(text, -1) {
				words = append(words, match[1])
			}
		}
	}
	slices.Sort(words)
	return slices.Compact(words)
}
