package main

import (
	"errors"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const module = "github.com/forebay/forebay/"

var (
	// Examples cannot have virtual time, so make test skips them.
	testName = regexp.MustCompile(`^(Test|Fuzz)`)
	// supportPath matches the packages that exist for tests, such as testenv and ufstest/s3fake.
	supportPath = regexp.MustCompile(`(^|/)(testenv|testcluster|[a-z]+test)(/|$)`)
)

// program holds the type-checked tests and support packages. Other packages are not imported, so
// that nothing has to be compiled. The type errors that follow from that are ignored.
type program struct {
	files    *token.FileSet
	info     types.Info
	packages map[string]*types.Package // support packages, by import path
	// bodies has the declarations of the functions and variables to which references are followed,
	// by the position of their names.
	bodies map[token.Pos]ast.Node
}

func newProgram() *program {
	return &program{
		files:    token.NewFileSet(),
		info:     types.Info{Uses: map[*ast.Ident]types.Object{}},
		packages: map[string]*types.Package{},
		bodies:   map[token.Pos]ast.Node{},
	}
}

// Import implements types.Importer.
func (p *program) Import(path string) (*types.Package, error) {
	dir, ours := strings.CutPrefix(path, module)
	if !ours || !supportPath.MatchString(dir) {
		return nil, errors.ErrUnsupported
	}
	if pkg := p.packages[path]; pkg != nil {
		return pkg, nil
	}

	listed, err := build.ImportDir(dir, 0)
	if err != nil {
		return nil, err
	}
	p.packages[path], _, err = p.load(path, dir, listed.GoFiles)
	return p.packages[path], err
}

// loadTests returns the tests in dir that need no build tag.
func (p *program) loadTests(dir string) ([]*ast.FuncDecl, error) {
	listed, err := build.ImportDir(dir, 0)
	if _, empty := errors.AsType[*build.NoGoError](err); empty {
		return nil, nil
	} else if err != nil {
		return nil, err
	}

	var internal []*ast.FuncDecl
	if len(listed.TestGoFiles) > 0 {
		_, internal, err = p.load(module+dir, dir, slices.Concat(listed.GoFiles, listed.TestGoFiles))
		if err != nil {
			return nil, err
		}
	}

	_, external, err := p.load(module+dir+"_test", dir, listed.XTestGoFiles)
	return append(internal, external...), err
}

// load checks the named files in dir as one package, and returns it with its tests.
func (p *program) load(path, dir string, names []string) (pkg *types.Package, tests []*ast.FuncDecl, err error) {
	var files []*ast.File
	for _, name := range names {
		file, err := parser.ParseFile(p.files, filepath.Join(dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, nil, err
		}
		files = append(files, file)

		isTest := strings.HasSuffix(name, "_test.go")
		if isTest || supportPath.MatchString(dir) {
			p.addBodies(file)
		}
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && isTest && f.Recv == nil && testName.MatchString(f.Name.Name) {
				tests = append(tests, f)
			}
		}
	}

	config := types.Config{Importer: p, Error: func(error) {}}
	pkg, _ = config.Check(path, p.files, files, &p.info)
	return pkg, tests, nil
}

func (p *program) addBodies(file *ast.File) {
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			p.bodies[n.Name.Pos()] = n
			return false
		case *ast.ValueSpec:
			for _, name := range n.Names {
				p.bodies[name.Pos()] = n
			}
			return false
		}
		return true
	})
}

// resolve returns the object to which an expression refers, and its name as in "time.Sleep" or
// "system/host.NewReal". The object is nil if its package is not loaded, and the name is empty if
// it is not declared at the top level of a package.
func (p *program) resolve(n ast.Node) (object types.Object, name string) {
	switch n := n.(type) {
	case *ast.SelectorExpr:
		qualifier, _ := n.X.(*ast.Ident)
		if imported, ok := p.info.Uses[qualifier].(*types.PkgName); ok {
			return p.info.Uses[n.Sel], strings.TrimPrefix(imported.Imported().Path(), module) + "." + n.Sel.Name
		}
	case *ast.Ident:
		object = p.info.Uses[n]
		if object != nil && object.Pkg() != nil && object.Parent() == object.Pkg().Scope() {
			name = strings.TrimPrefix(object.Pkg().Path(), module) + "." + n.Name
		}
	}
	return object, name
}
