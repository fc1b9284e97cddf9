package main

import (
	"go/ast"
	"go/token"
	"slices"
)

// headerEffects finds if and switch statements whose headers have side effects.
func headerEffects(s *source, n ast.Node) (problems []problem) {
	for _, stmt := range statements(n) {
		switch stmt := stmt.(type) {
		case *ast.IfStmt:
			if edits := hoistFromChain(s, stmt); edits != nil {
				problems = append(problems, problem{edits[0].start, edits})
			}
		case *ast.SwitchStmt:
			if hasEffect(stmt.Init) {
				hoist := edit{stmt.Pos(), stmt.Init.End() + 1, s.code(stmt.Init) + "\nswitch "}
				problems = append(problems, problem{stmt.Pos(), []edit{hoist}})
			}
		}
	}
	return problems
}

// hasEffect reports whether the statement in a header does more than declare variables or set err.
func hasEffect(init ast.Stmt) bool {
	assign, ok := init.(*ast.AssignStmt)
	if !ok {
		return init != nil
	}

	return assign.Tok != token.DEFINE && slices.ContainsFunc(assign.Lhs, func(target ast.Expr) bool {
		id, ok := target.(*ast.Ident)
		return !ok || (id.Name != "err" && id.Name != "_")
	})
}

// hoistFromChain returns the edits for the first side effect in an if statement and its else-if
// branches, or nil. For a later branch, they only detach it, and the next pass moves the effect.
func hoistFromChain(s *source, first *ast.IfStmt) []edit {
	if hasEffect(first.Init) {
		return []edit{{first.Pos(), first.Cond.Pos(), s.code(first.Init) + "\nif "}}
	}

	needsElse := false
	for branch := first; ; {
		next, ok := branch.Else.(*ast.IfStmt)
		if !ok {
			return nil
		}

		needsElse = needsElse || !exits(branch.Body) || feeds(branch.Init, next)
		switch {
		case !hasEffect(next.Init):
			branch = next
		case needsElse:
			return []edit{insert(next.Pos(), "{\n"), insert(next.End(), "\n}")}
		default:
			return []edit{{branch.Body.End(), next.Pos(), "\n"}}
		}
	}
}

// exits reports whether a block ends with return, break, continue or goto.
func exits(b *ast.BlockStmt) bool {
	if len(b.List) == 0 {
		return false
	}

	switch b.List[len(b.List)-1].(type) {
	case *ast.ReturnStmt, *ast.BranchStmt:
		return true
	}
	return false
}

// mixedConditions finds operands of || that are && expressions without parentheses.
func mixedConditions(_ *source, n ast.Node) (problems []problem) {
	or, ok := n.(*ast.BinaryExpr)
	if !ok || or.Op != token.LOR {
		return nil
	}

	for _, operand := range []ast.Expr{or.X, or.Y} {
		if and, ok := operand.(*ast.BinaryExpr); ok && and.Op == token.LAND {
			problems = append(problems, problem{and.Pos(), []edit{insert(and.Pos(), "("), insert(and.End(), ")")}})
		}
	}
	return problems
}
