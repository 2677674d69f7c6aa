package main

import (
	"go/ast"
	"go/types"
	"regexp"
)

// function is a function or method in a test file.
type function struct {
	*ast.FuncDecl
	file *ast.File
	// mentions has the identifiers in the body, and calls the names of the functions that the body calls.
	mentions, calls map[string]bool
}

func functionsOf(file *ast.File) []*function {
	var functions []*function
	for _, declaration := range file.Decls {
		declared, ok := declaration.(*ast.FuncDecl)
		if !ok || declared.Body == nil {
			continue
		}
		f := &function{FuncDecl: declared, file: file, mentions: map[string]bool{}, calls: map[string]bool{}}
		for node := range ast.Preorder(declared.Body) {
			if name, ok := node.(*ast.Ident); ok {
				f.mentions[name.Name] = true
			}
			f.calls[callee(node)] = true
		}
		functions = append(functions, f)
	}
	return functions
}

// callee returns the text of the function that a node calls, or "" if the node is no call.
func callee(node ast.Node) string {
	if call, ok := node.(*ast.CallExpr); ok {
		return types.ExprString(call.Fun)
	}
	return ""
}

var (
	testName      = regexp.MustCompile(`^(Test|Fuzz)`)
	benchmarkName = regexp.MustCompile(`^Benchmark`)
)

// onVirtualTime returns the functions that use synctest, their callers, and the helpers that no test on wall time reaches. Benchmarks may use
// the clock too, so they are included. Without types, a method counts as reached when its receiver's type or its unexported name is mentioned.
func onVirtualTime(functions []*function) map[*function]bool {
	virtual := closure(functions,
		func(f *function) bool {
			return f.mentions["synctest"] || f.calls["rapid.SyncTest"] || benchmarkName.MatchString(f.Name.Name)
		},
		func(member, f *function) bool { return member.Recv == nil && f.calls[member.Name.Name] })
	wall := closure(functions,
		func(f *function) bool { return !virtual[f] && testName.MatchString(f.Name.Name) },
		func(member, f *function) bool { return !virtual[f] && member.mentions[f.handle()] })
	if len(virtual) > 0 {
		for _, f := range functions {
			virtual[f] = !wall[f]
		}
	}
	return virtual
}

// handle is the name by which a test reaches the function. Exported methods are mostly called through an interface, so it is their type's.
func (f *function) handle() string {
	if f.Recv != nil && f.Name.IsExported() {
		for node := range ast.Preorder(f.Recv.List[0].Type) {
			if name, ok := node.(*ast.Ident); ok {
				return name.Name
			}
		}
	}
	return f.Name.Name
}

// closure returns the roots, and all functions to which edges lead from them.
func closure(functions []*function, root func(*function) bool, edge func(member, f *function) bool) map[*function]bool {
	members := map[*function]bool{}
	var add func(*function)
	add = func(member *function) {
		members[member] = true
		for _, f := range functions {
			if !members[f] && edge(member, f) {
				add(f)
			}
		}
	}
	for _, f := range functions {
		if root(f) {
			add(f)
		}
	}
	return members
}
