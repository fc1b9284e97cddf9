package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

// unrelatedAssignments finds statements that assign three or more values, or two that are computed
// differently. It allows those whose parts may depend on each other, such as a swap.
func unrelatedAssignments(s *source, n ast.Node) (problems []problem) {
	for _, stmt := range statements(n) {
		a, ok := stmt.(*ast.AssignStmt)
		if !ok || len(a.Rhs) < 2 || isPair(s, a) || mayDependOnOrder(a) {
			continue
		}

		var parts []string
		for i, target := range a.Lhs {
			operator := " = "
			if declares(a, target) {
				operator = " := "
			}
			parts = append(parts, s.code(target)+operator+s.code(a.Rhs[i]))
		}

		// A comment at the end of the line describes all parts, so it moves above them.
		end := a.End()
		rest, _, _ := strings.Cut(s.between(end, s.syntax.FileEnd), "\n")
		if strings.HasPrefix(strings.TrimSpace(rest), "//") {
			parts = slices.Insert(parts, 0, rest)
			end += token.Pos(len(rest))
		}
		problems = append(problems, problem{a.Pos(), []edit{{a.Pos(), end, strings.Join(parts, "\n")}}})
	}
	return problems
}

// isPair reports whether a line assigns two plain values, or the results of two calls of one
// function.
func isPair(s *source, a *ast.AssignStmt) bool {
	if len(a.Rhs) != 2 || s.lines(a, a) > 1 {
		return false
	}
	return len(calls(a)) == 0 || lastName(a.Rhs[0]) == lastName(a.Rhs[1])
}

// declares reports whether target is a new variable of the assignment.
func declares(a *ast.AssignStmt, target ast.Expr) bool {
	id, ok := target.(*ast.Ident)
	return ok && id.Name != "_" && id.Obj != nil && id.Obj.Decl == a
}

// mayDependOnOrder reports whether assigning the values one by one could give another result.
func mayDependOnOrder(a *ast.AssignStmt) bool {
	for i, target := range a.Lhs {
		for j := i + 1; j < len(a.Lhs); j++ {
			name := lastName(target)
			if mentions(a.Rhs[j], name) || mentions(a.Lhs[j], name) {
				return true
			}

			for _, call := range calls(a.Rhs[j]) {
				readsTarget := !declares(a, target) && mayAccess(call, target)
				changesValue := len(calls(a.Rhs[i])) == 0 && mayAccess(call, a.Rhs[i])
				if readsTarget || changesValue {
					return true
				}
			}
		}
	}
	return false
}

// mayAccess reports whether a call is given a variable that e mentions, or is a call of a closure.
func mayAccess(call *ast.CallExpr, e ast.Expr) bool {
	for n := range ast.Preorder(e) {
		if isVariable(n) && (isVariable(call.Fun) || mentions(call, n.(*ast.Ident).Name)) {
			return true
		}
	}
	return false
}

func isVariable(n ast.Node) bool {
	id, ok := n.(*ast.Ident)
	return ok && id.Obj != nil && id.Obj.Kind == ast.Var
}

// calls returns the calls in n, except those of built-in functions and types.
func calls(n ast.Node) (all []*ast.CallExpr) {
	for n := range ast.Preorder(n) {
		if call, ok := n.(*ast.CallExpr); ok && types.Universe.Lookup(types.ExprString(call.Fun)) == nil {
			all = append(all, call)
		}
	}
	return all
}
