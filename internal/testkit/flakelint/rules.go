package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
)

// wallTime is the marker of the rules that do not apply on virtual time.
const wallTime = "wall time"

type rule struct {
	matches func(*function, ast.Node) bool
	advice  string
	// marker begins the comment that states the reason for an exception.
	marker string
}

var rules = []rule{
	{sleeps, "a sleep on wall time: use polling.Soon or synctest", wallTime},
	{boundsTime, "an upper bound on wall time: use synctest or assert the cause", wallTime},
	{hasOwnTimeout, "a timeout of the test's own: use polling.Soon or polling.Timeout", wallTime},
	{isUnseeded, "an unseeded random number: use testseed.Rand", "unseeded"},
	{freesPort, "a port that is closed before its use: use testport.Reserve", "closed port"},
}

var (
	sharedTimeout = regexp.MustCompile(`polling\.Timeout\(\)|\b(timeout|dialTimeout|soon)\b`)
	failure       = regexp.MustCompile(`\.(Error|Fatal)f?$`)
)

func isShared(limit ast.Expr) bool { return sharedTimeout.MatchString(types.ExprString(limit)) }

func contains(root ast.Node, match func(ast.Node) bool) bool {
	for node := range ast.Preorder(root) {
		if match(node) {
			return true
		}
	}
	return false
}

// fails reports whether one of the statements fails the test unconditionally.
func fails(statements []ast.Stmt) bool {
	return slices.ContainsFunc(statements, func(s ast.Stmt) bool {
		call, ok := s.(*ast.ExprStmt)
		return ok && failure.MatchString(callee(call.X))
	})
}

// assigns reports whether the function sets a variable to the result of a call.
func (f *function) assigns(variable, call string) bool {
	return contains(f.Body, func(node ast.Node) bool {
		assignment, ok := node.(*ast.AssignStmt)
		return ok && types.ExprString(assignment.Lhs[0]) == variable && callee(assignment.Rhs[0]) == call
	})
}

// sleeps allows a sleep in a loop without a range, where it is the interval of a poll or of a load.
func sleeps(f *function, node ast.Node) bool {
	return callee(node) == "time.Sleep" && !contains(f.Body, func(outer ast.Node) bool {
		_, loop := outer.(*ast.ForStmt)
		return loop && outer.Pos() < node.Pos() && node.Pos() < outer.End()
	})
}

func boundsTime(f *function, node ast.Node) bool {
	check, ok := node.(*ast.IfStmt)
	exceeds := func(value, limit ast.Expr) bool {
		return !isShared(limit) && (callee(value) == "time.Since" || f.assigns(types.ExprString(value), "time.Since"))
	}
	return ok && fails(check.Body.List) && contains(check.Cond, func(node ast.Node) bool {
		c, ok := node.(*ast.BinaryExpr)
		return ok && ((c.Op == token.GTR || c.Op == token.GEQ) && exceeds(c.X, c.Y) || (c.Op == token.LSS || c.Op == token.LEQ) && exceeds(c.Y, c.X))
	})
}

func hasOwnTimeout(f *function, node ast.Node) bool {
	switch node := node.(type) {
	case *ast.CallExpr:
		limit, polls := map[string]int{"polling.Until": 2, "nstest.Eventually": 1}[callee(node)]
		return polls && !isShared(node.Args[limit]) && f.file.Name.Name != "e2e" // the limits of labs are the product's promises
	case *ast.CommClause:
		return node.Comm != nil && fails(node.Body) && contains(node.Comm, func(timer ast.Node) bool {
			return callee(timer) == "time.After" && !isShared(timer.(*ast.CallExpr).Args[0])
		})
	}
	return false
}

func isUnseeded(f *function, node ast.Node) bool {
	name, ok := strings.CutPrefix(callee(node), "rand.")
	isMathRand := func(i *ast.ImportSpec) bool { return strings.HasPrefix(i.Path.Value, `"math/rand`) && i.Name == nil }
	if !ok || !slices.ContainsFunc(f.file.Imports, isMathRand) {
		return false
	}
	if name == "NewPCG" || name == "NewSource" {
		return contains(node, func(seed ast.Node) bool { return callee(seed) == "time.Now" })
	}
	return !strings.HasPrefix(name, "New")
}

// freesPort finds a listener that is closed at once: at most the check of its error and the use of its address come first.
func freesPort(f *function, node ast.Node) bool {
	listen, ok := node.(*ast.AssignStmt)
	if !ok || !strings.HasPrefix(callee(listen.Rhs[0]), "net.Listen") || !strings.HasSuffix(types.ExprString(listen.Rhs[0]), `:0")`) {
		return false
	}
	last, returns := f.Body.List[len(f.Body.List)-1].(*ast.ReturnStmt)
	returnsAddress := returns && !f.mentions["Accept"] &&
		contains(last, func(node ast.Node) bool { return strings.HasSuffix(callee(node), "Addr") })
	closes := func(s ast.Stmt) bool {
		_, deferred := s.(*ast.DeferStmt)
		later := deferred && !returnsAddress || contains(s, func(node ast.Node) bool { _, ok := node.(*ast.FuncLit); return ok })
		return !later && contains(s, func(node ast.Node) bool { return callee(node) == types.ExprString(listen.Lhs[0])+".Close" })
	}
	return contains(f.Body, func(node ast.Node) bool {
		block, ok := node.(*ast.BlockStmt)
		if !ok {
			return false
		}
		i := slices.Index(block.List, ast.Stmt(listen))
		return i >= 0 && slices.ContainsFunc(block.List[i:min(i+4, len(block.List))], closes)
	})
}
