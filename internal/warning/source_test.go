package warning_test

// This file finds the places where Go source makes a warning. It has no type information, which would take minutes to get, and goes by names.

import (
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

var (
	allowed   = strings.Fields("Ignored Downtime Unavailable Cost Incomplete Failed Surprise Accepted Inherent Relayed")
	forbidden = strings.Fields("LostData WrongResult Exposure")

	label    = regexp.MustCompile(`(?i)(^|\n)\s*warning\s*:`)
	aWarning = regexp.MustCompile(`(?i)warn`)
	aList    = regexp.MustCompile(`[wW]arnings?$`)
	// aLogger matches what records log lines or Events.
	aLogger = regexp.MustCompile(`(?i)(log(ger)?(\(\))?|\.node)$`)
	// aConsent matches what a named flag sets, or that a question follows, or that nothing is changed.
	aConsent = regexp.MustCompile(`(?i:allow)|^(MayAsk|MayDisplace|MayShareURL|Merge|interruptsJobs|[dD]ryRun)$`)
)

// survey checks the files of a module.
type survey struct {
	positions *token.FileSet
	// makers are the names of the functions that return classed texts.
	makers map[string]bool
	counts map[string]int
	faults []string
}

func check(positions *token.FileSet, files []*ast.File) *survey {
	s := &survey{positions: positions, makers: map[string]bool{}, counts: map[string]int{}}
	for _, file := range files {
		for _, declaration := range file.Decls {
			if f, is := declaration.(*ast.FuncDecl); is && f.Type.Results != nil && has(f, isClassedText) {
				s.makers[f.Name.Name] = true
			}
		}
	}
	for _, file := range files {
		ast.PreorderStack(file, nil, func(n ast.Node, stack []ast.Node) bool {
			s.visit(place{n, stack})
			return true
		})
	}
	return s
}

// place is a node with its ancestors, outermost first.
type place struct {
	ast.Node
	stack []ast.Node
}

func (s *survey) fault(n ast.Node, format string, args ...any) {
	s.faults = append(s.faults, s.positions.Position(n.Pos()).String()+": "+fmt.Sprintf(format, args...))
}

func (s *survey) visit(at place) {
	switch n := at.Node.(type) {
	case *ast.ImportSpec:
		if n.Name != nil && n.Path.Value == `"shoal/internal/warning"` {
			s.fault(n, "package warning is imported under another name, which hides its classes")
		}
	case *ast.BasicLit:
		if text, err := strconv.Unquote(n.Value); err == nil && label.MatchString(text) {
			s.fault(n, "a warning is printed without a class: use Printf, Linef or Sentencef of one")
		}
	case *ast.SelectorExpr:
		s.visitClass(at, classOf(n))
	case *ast.CallExpr:
		s.visitCall(at, n)
	case *ast.CompositeLit:
		if isSeverity(field(n, "Severity")) || slices.ContainsFunc(n.Elts, isSeverity) {
			s.require(at, field(n, "Message"))
		}
	case *ast.KeyValueExpr:
		if aList.MatchString(nameOf(n.Key)) && isText(n.Value) {
			s.require(at, n.Value)
		}
	case *ast.AssignStmt:
		if slices.ContainsFunc(n.Rhs, isSeverity) {
			s.require(at, slices.DeleteFunc(slices.Clone(n.Rhs), isSeverity)...)
		} else if aList.MatchString(nameOf(n.Lhs[0])) && isText(n.Rhs[0]) {
			s.require(at, n.Rhs[0])
		}
	}
}

func (s *survey) visitClass(at place, class string) {
	if class == "" {
		return
	}
	s.counts[class]++
	switch {
	case slices.Contains(forbidden, class):
		s.fault(at, "%s is no reason for a warning: do the right thing, or refuse and name the way out", class)
	case class == "Accepted" && !followsConsent(at):
		s.fault(at, "the warning is Accepted, but its function can reach it without --allow or a question")
	case class == "Relayed" && !s.relays(at):
		s.fault(at, "the warning is Relayed, but its text is from no other warning")
	}
}

func (s *survey) visitCall(at place, call *ast.CallExpr) {
	selector, _ := call.Fun.(*ast.SelectorExpr)
	switch name := nameOf(call.Fun); {
	case types.ExprString(call.Fun) == "warning.Class":
		s.fault(call, "a class is made of a number")
	case name == "append" && aList.MatchString(nameOf(call.Args[0])):
		for _, value := range call.Args[1:] {
			s.require(at, value)
		}
	case selector != nil && aLogger.MatchString(types.ExprString(selector.X)): // compose-go's logrus is none: commands print its warnings
	case name == "warn", name == "Warn", name == "Warnf", name == "AddWarning":
		s.require(at, call.Args...)
	case len(call.Args) == 2 && types.ExprString(call.Args[0]) == `"Warning"`: // an HTTP header
		s.require(at, call.Args[1])
	case name == "add" && slices.ContainsFunc(call.Args, isSeverity):
		s.require(at, slices.DeleteFunc(slices.Clone(call.Args), isSeverity)...)
	}
}

// require reports a warning unless one of its parts has a class, or is another warning.
func (s *survey) require(at place, parts ...ast.Expr) {
	if !slices.ContainsFunc(parts, func(part ast.Expr) bool { return part != nil && s.isWarning(part, at.stack) }) {
		s.fault(at, "the warning has no class")
	}
}

// isWarning reports whether an expression has a class, or is made of a warning. It follows local variables to their definitions.
func (s *survey) isWarning(e ast.Node, stack []ast.Node) bool {
	return has(e, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			return s.makers[nameOf(n.Fun)] || nameOf(n.Fun) == "Textf"
		case *ast.Ident: // the package's name matches too
			if aWarning.MatchString(n.Name) || isClassParameter(n, stack) {
				return true
			}
			source := definitionOf(n, stack)
			return source != nil && s.isWarning(source, stack)
		}
		return false
	})
}

// relays reports whether the call that a class Relayed belongs to passes on another warning.
func (s *survey) relays(at place) bool {
	for _, outer := range slices.Backward(at.stack) {
		call, is := outer.(*ast.CallExpr)
		if !is {
			continue
		}
		args := call.Args[1:] // the first is the class, the output or the format
		return slices.ContainsFunc(args, func(arg ast.Expr) bool { return s.isWarning(arg, at.stack) }) ||
			guarded(at, func(e ast.Expr) bool {
				comparison, is := e.(*ast.BinaryExpr)
				return is && comparison.Op == token.EQL && isSeverity(comparison.Y)
			})
	}
	return false
}

// definitionOf returns what the last definition of a local name before its use gets its value from. For a parameter, that is the name of the
// function: its callers are checked if it is called warn.
func definitionOf(use *ast.Ident, stack []ast.Node) (source ast.Node) {
	defines := func(e ast.Expr) bool {
		name, is := e.(*ast.Ident)
		return is && name.Name == use.Name
	}
	for i, outer := range stack {
		if parameterType(outer, use) != nil {
			source = functionName(outer, stack[i-1])
		}
	}
	ast.Inspect(stack[1], func(n ast.Node) bool { // the declaration
		switch n := n.(type) {
		case *ast.RangeStmt:
			if defines(n.Value) && n.Body.Pos() < use.Pos() && use.Pos() < n.End() {
				source = n.X
			}
		case *ast.AssignStmt:
			if i := slices.IndexFunc(n.Lhs, defines); i >= 0 && n.Tok == token.DEFINE && n.End() <= use.Pos() {
				source = n.Rhs[min(i, len(n.Rhs)-1)]
			}
		}
		return true
	})
	return source
}

// functionName returns the name of a function that receives warnings, or nil.
func functionName(function, parent ast.Node) ast.Node {
	var name string
	switch parent := parent.(type) {
	case *ast.File:
		name = function.(*ast.FuncDecl).Name.Name
	case *ast.AssignStmt:
		name = nameOf(parent.Lhs[0])
	case *ast.KeyValueExpr:
		name = nameOf(parent.Key)
	}
	if !slices.Contains([]string{"warn", "Warn", "HandleWarningHeader"}, name) {
		return nil
	}
	return ast.NewIdent(name)
}

func parameterType(function ast.Node, name *ast.Ident) ast.Expr {
	var parameters []*ast.Field
	switch f := function.(type) {
	case *ast.FuncDecl:
		parameters = f.Type.Params.List
	case *ast.FuncLit:
		parameters = f.Type.Params.List
	}
	for _, parameter := range parameters {
		if slices.ContainsFunc(parameter.Names, func(other *ast.Ident) bool { return other.Name == name.Name }) {
			return parameter.Type
		}
	}
	return nil
}

func isClassParameter(name *ast.Ident, stack []ast.Node) bool {
	return slices.ContainsFunc(stack, func(outer ast.Node) bool {
		of := parameterType(outer, name)
		return of != nil && types.ExprString(of) == "warning.Class"
	})
}

// followsConsent reports whether every way through a function to a place passes a check of the user's consent.
func followsConsent(at place) bool {
	return guarded(at, func(e ast.Expr) bool {
		if call, is := e.(*ast.CallExpr); is && nameOf(call.Fun) == "Contains" {
			e = call.Args[0]
		}
		return aConsent.MatchString(nameOf(e))
	})
}

// guarded reports whether the conditions around a place, and those of the returns before it, imply a fact.
func guarded(at place, fact func(ast.Expr) bool) bool {
	path := append(slices.Clone(at.stack), at.Node)
	for i, outer := range path[:len(path)-1] {
		inner := path[i+1]
		var before []ast.Stmt
		switch n := outer.(type) {
		case *ast.IfStmt:
			if (inner == n.Body || inner == n.Else) && implies(n.Cond, inner == n.Body, fact) {
				return true
			}
		case *ast.CaseClause:
			if len(n.List) > 0 && !slices.ContainsFunc(n.List, func(e ast.Expr) bool { return !implies(e, true, fact) }) {
				return true
			}
			before = n.Body
		case *ast.BlockStmt:
			before = n.List
		}
		if slices.ContainsFunc(before, func(s ast.Stmt) bool { return s.End() <= inner.Pos() && leavesUnless(s, fact) }) {
			return true
		}
	}
	return false
}

// leavesUnless reports whether the statements or the cases after a statement are reached only if a fact holds.
func leavesUnless(s ast.Stmt, fact func(ast.Expr) bool) bool {
	switch s := s.(type) {
	case *ast.CaseClause:
		return slices.ContainsFunc(s.List, func(e ast.Expr) bool { return implies(e, false, fact) })
	case *ast.IfStmt:
		if len(s.Body.List) > 0 {
			_, returns := s.Body.List[len(s.Body.List)-1].(*ast.ReturnStmt)
			return returns && implies(s.Cond, false, fact)
		}
	}
	return false
}

// implies reports whether a fact holds whenever a condition has a value.
func implies(condition ast.Expr, value bool, fact func(ast.Expr) bool) bool {
	switch e := ast.Unparen(condition).(type) {
	case *ast.UnaryExpr:
		return e.Op == token.NOT && implies(e.X, !value, fact)
	case *ast.BinaryExpr:
		if e.Op == token.LAND && value || e.Op == token.LOR && !value {
			return implies(e.X, value, fact) || implies(e.Y, value, fact)
		} else if e.Op == token.LAND || e.Op == token.LOR {
			return implies(e.X, value, fact) && implies(e.Y, value, fact)
		}
	}
	return value && fact(ast.Unparen(condition))
}

func has(root ast.Node, matches func(ast.Node) bool) bool {
	for n := range ast.Preorder(root) {
		if matches(n) {
			return true
		}
	}
	return false
}

// classOf returns the class that an expression names, or "".
func classOf(e *ast.SelectorExpr) string {
	if name, is := e.X.(*ast.Ident); is && name.Name == "warning" && slices.Contains(slices.Concat(allowed, forbidden), e.Sel.Name) {
		return e.Sel.Name
	}
	return ""
}

func isClassedText(n ast.Node) bool {
	selector, is := n.(*ast.SelectorExpr)
	return is && selector.Sel.Name == "Textf"
}

// isSeverity reports whether an expression is the severity of a finding that is printed as a warning.
func isSeverity(e ast.Expr) bool {
	return e != nil && slices.Contains([]string{"Warning", "compose.Warning", "Warn", "departure.Warn"}, types.ExprString(e))
}

// isText reports whether an expression has words of its own, and is no call of append, whose values are checked one by one.
func isText(e ast.Expr) bool {
	if call, is := e.(*ast.CallExpr); is && nameOf(call.Fun) == "append" {
		return false
	}
	return has(e, func(n ast.Node) bool {
		literal, is := n.(*ast.BasicLit)
		return is && literal.Kind == token.STRING && strings.Contains(literal.Value, " ")
	})
}

func field(literal *ast.CompositeLit, name string) ast.Expr {
	for _, element := range literal.Elts {
		if pair, is := element.(*ast.KeyValueExpr); is && nameOf(pair.Key) == name {
			return pair.Value
		}
	}
	return nil
}

// nameOf returns the last name of a variable, a field or a call, or "".
func nameOf(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	case *ast.CallExpr:
		return nameOf(e.Fun)
	}
	return ""
}
