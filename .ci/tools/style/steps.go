package main

import (
	"go/ast"
	"slices"
	"strings"
)

const (
	// maxParagraphLines is the length up to which statements need no blank line between their
	// steps.
	maxParagraphLines = 10
	// maxGuardLines is the length of the longest if statement that counts as a simple check.
	maxGuardLines = 4
)

// unseparatedSteps finds long paragraphs with several steps. A paragraph is a sequence of
// statements of one block with no blank line between them.
func unseparatedSteps(s *source, n ast.Node) (problems []problem) {
	list := statements(n)
	start := 0
	for i, stmt := range list {
		if i+1 < len(list) && !strings.Contains(s.between(stmt.End(), list[i+1].Pos()), "\n\n") {
			continue
		}

		if edits := separate(s, list[start:i+1]); edits != nil {
			problems = append(problems, problem{edits[0].start, edits})
		}
		start = i + 1
	}
	return problems
}

// separate returns the edits that add a blank line before each step of a long paragraph.
func separate(s *source, paragraph []ast.Stmt) (edits []edit) {
	last := paragraph[len(paragraph)-1]
	if s.lines(paragraph[0], last) <= maxParagraphLines {
		return nil
	}

	step := paragraph[0]
	for i, previous := range paragraph[:len(paragraph)-1] {
		rest := paragraph[i+1:]
		leavesLoneLine := s.lines(step, previous) == 1 || s.lines(rest[0], last) == 1
		endsChecks := i > 0 && checks(previous, paragraph[i-1]) && !checks(rest[0], paragraph[i-1]) &&
			isGuard(s, rest[0])
		if !leavesLoneLine && (endsChecks || startsStep(s, previous, rest)) {
			edits = append(edits, insert(s.file.LineStart(s.line(previous.End())+1), "\n"))
			step = rest[0]
		}
	}
	return edits
}

// startsStep reports whether a new step starts between previous and the rest of its paragraph.
func startsStep(s *source, previous ast.Stmt, rest []ast.Stmt) bool {
	next := rest[0]
	switch next.(type) {
	case *ast.CaseClause, *ast.CommClause:
		return false
	}

	hasComment := s.line(next.Pos()) > s.line(previous.End())+1
	switch {
	case isCleanup(next), checks(next, previous):
		return false
	case hasComment, isCleanup(previous):
		return true
	case isGuard(s, next):
		return isCompound(s, previous) && !isGuard(s, previous)
	case isCompound(s, previous):
		return true
	case isCall(previous, "Lock", "RLock"):
		return false
	case isCall(next, "Lock", "RLock"):
		return true
	}

	// A loop or a branch forms one step with the statements that prepare its variables.
	i := slices.IndexFunc(rest, func(stmt ast.Stmt) bool { return isCompound(s, stmt) })
	if i < 0 || isGuard(s, rest[i]) || feeds(previous, rest[i]) {
		return false
	}
	if _, declaration := previous.(*ast.AssignStmt); declaration && i > 0 {
		return false
	}
	return !slices.ContainsFunc(rest[:i], func(stmt ast.Stmt) bool { return !feeds(stmt, rest[i]) })
}

// checks reports whether stmt is an if statement that tests a result of previous.
func checks(stmt, previous ast.Stmt) bool {
	branch, ok := stmt.(*ast.IfStmt)
	return ok && branch.Init == nil && feeds(previous, branch.Cond)
}

// isGuard reports whether stmt is a short if statement.
func isGuard(s *source, stmt ast.Stmt) bool {
	_, ok := stmt.(*ast.IfStmt)
	return ok && s.lines(stmt, stmt) <= maxGuardLines
}

// isCompound reports whether stmt is a branch or a loop, or is long for another reason.
func isCompound(s *source, stmt ast.Stmt) bool {
	switch stmt.(type) {
	case *ast.IfStmt, *ast.ForStmt, *ast.RangeStmt, *ast.SwitchStmt, *ast.TypeSwitchStmt, *ast.SelectStmt:
		return true
	}
	return s.lines(stmt, stmt) > maxGuardLines
}

// isCleanup reports whether stmt releases what its step acquired, now or later.
func isCleanup(stmt ast.Stmt) bool {
	_, deferred := stmt.(*ast.DeferStmt)
	return deferred || isCall(stmt, "Unlock", "RUnlock", "Cleanup")
}

// isCall reports whether stmt calls a function or method with one of the names.
func isCall(stmt ast.Stmt, names ...string) bool {
	e, ok := stmt.(*ast.ExprStmt)
	return ok && slices.Contains(names, lastName(e.X))
}
