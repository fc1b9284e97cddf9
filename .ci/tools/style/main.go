// Command style checks the rules for the layout of Go code that golangci-lint cannot:
//
//   - The header of an if or switch statement only declares variables, or sets err.
//   - A condition that mixes && and || has parentheses.
//   - Unrelated values are assigned in separate statements.
//   - Blank lines separate the steps of a long block.
//
// Usage, from the root of the repository:
//
//	style [-fix] [PATH...]
//
// With -fix, it rewrites the files. It sees only syntax, so review the result.
package main

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"
)

func main() {
	rewrite := flag.Bool("fix", false, "rewrite the files")
	flag.Parse()

	if err := run(flag.Args(), *rewrite); err != nil {
		fmt.Fprintln(os.Stderr, "style:", err)
		os.Exit(1)
	}
}

func run(paths []string, rewrite bool) error {
	args := append([]string{"ls-files", "-z", "--cached", "--others", "--exclude-standard", "--"}, paths...)
	names, err := exec.Command("git", args...).Output()
	if err != nil {
		return fmt.Errorf("listing files with git: %w", err)
	}

	total := 0
	for name := range strings.SplitSeq(string(names), "\x00") {
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, ".pb.go") {
			continue
		}

		n, err := processFile(name, rewrite)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s: %w", name, err)
		}
		total += n
	}

	if total > 0 {
		return fmt.Errorf("%d problems: make fmt fixes most of them", total)
	}
	return nil
}

// processFile prints and counts the problems of a file, after fixing what it can if rewrite is set.
func processFile(name string, rewrite bool) (problems int, err error) {
	text, err := os.ReadFile(name)
	if err != nil {
		return 0, err
	}

	if rewrite {
		fixed, err := fix(text)
		if err == nil && !bytes.Equal(fixed, text) {
			err = os.WriteFile(name, fixed, 0o644)
		}
		if err != nil {
			return 0, err
		}
		text = fixed
	}

	s, err := parse(text)
	if err != nil {
		return 0, err
	}

	for _, r := range rules {
		for _, p := range s.check(r) {
			fmt.Printf("%s:%d: %s\n", name, s.line(p.at), r.message)
			problems++
		}
	}
	return problems, nil
}

// A rule finds one kind of problem in a node. It is called for every node of a file.
type rule struct {
	find    func(*source, ast.Node) []problem
	message string
}

// rules lists the rules in the order in which their fixes are applied.
var rules = []rule{
	{headerEffects, "move the side effect out of the statement's header"},
	{mixedConditions, "add parentheses to the && within ||"},
	{unrelatedAssignments, "assign unrelated values in separate statements"},
	{unseparatedSteps, "separate the steps with blank lines"},
}

// A problem is a violation of a rule, with the edits that fix it.
type problem struct {
	at    token.Pos
	edits []edit // ordered by position
}

// An edit replaces the source from start up to end.
type edit struct {
	start, end token.Pos
	text       string
}

func insert(at token.Pos, text string) edit { return edit{at, at, text} }

// source is a parsed file.
type source struct {
	text   []byte
	file   *token.File
	syntax *ast.File
}

func parse(text []byte) (*source, error) {
	files := token.NewFileSet()
	syntax, err := parser.ParseFile(files, "", text, parser.ParseComments)
	if err != nil {
		return nil, err
	}
	return &source{text, files.File(syntax.Pos()), syntax}, nil
}

func (s *source) line(at token.Pos) int { return s.file.Line(at) }

// lines returns the number of lines from the start of first to the end of last.
func (s *source) lines(first, last ast.Node) int { return s.line(last.End()) - s.line(first.Pos()) + 1 }

func (s *source) between(start, end token.Pos) string {
	return string(s.text[s.file.Offset(start):s.file.Offset(end)])
}

func (s *source) code(n ast.Node) string { return s.between(n.Pos(), n.End()) }

// check returns the violations of a rule, ordered by position.
func (s *source) check(r rule) (problems []problem) {
	for n := range ast.Preorder(s.syntax) {
		problems = append(problems, r.find(s, n)...)
	}
	slices.SortStableFunc(problems, func(a, b problem) int { return int(a.at - b.at) })
	return problems
}

// fix returns text with all problems fixed.
func fix(text []byte) ([]byte, error) {
	s, err := parse(text)
	if err != nil {
		return nil, err
	}

	for _, r := range rules {
		if problems := s.check(r); len(problems) > 0 {
			formatted, err := format.Source(s.apply(problems))
			if err != nil || bytes.Equal(formatted, text) {
				return formatted, err
			}
			return fix(formatted)
		}
	}
	return text, nil
}

// apply returns the source with the problems' edits. It leaves a problem that lies within an
// earlier one to the next pass.
func (s *source) apply(problems []problem) (out []byte) {
	done := s.syntax.FileStart
	for _, p := range problems {
		if p.edits[0].start < done {
			continue
		}

		for _, e := range p.edits {
			out = append(out, s.between(done, e.start)+e.text...)
			done = e.end
		}
	}
	return append(out, s.between(done, s.syntax.FileEnd)...)
}

// statements returns the statements of a block or a case, or nil for any other node.
func statements(n ast.Node) []ast.Stmt {
	switch n := n.(type) {
	case *ast.BlockStmt:
		return n.List
	case *ast.CaseClause:
		return n.Body
	case *ast.CommClause:
		return n.Body
	}
	return nil
}

// mentions reports whether n contains an identifier with the given name.
func mentions(n ast.Node, name string) bool {
	for n := range ast.Preorder(n) {
		if id, ok := n.(*ast.Ident); ok && id.Name == name && name != "_" {
			return true
		}
	}
	return false
}

// feeds reports whether stmt assigns or declares a variable that user mentions.
func feeds(stmt ast.Stmt, user ast.Node) bool {
	switch stmt := stmt.(type) {
	case *ast.AssignStmt:
		return slices.ContainsFunc(stmt.Lhs, func(target ast.Expr) bool { return mentions(user, lastName(target)) })
	case *ast.IncDecStmt:
		return mentions(user, lastName(stmt.X))
	case *ast.DeclStmt:
		return true
	}
	return false
}

// lastName returns the variable, field or function that an expression names, such as c for
// a.b.c[i].
func lastName(e ast.Expr) string {
	switch e := ast.Unparen(e).(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	case *ast.IndexExpr:
		return lastName(e.X)
	case *ast.StarExpr:
		return lastName(e.X)
	case *ast.CallExpr:
		return lastName(e.Fun)
	}
	return ""
}
