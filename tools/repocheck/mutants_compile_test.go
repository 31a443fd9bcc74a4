// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"path/filepath"
	"testing"

	"golang.org/x/tools/go/packages"
)

// TestMutantsCompile finds a patch that still applies but no longer builds, long before make mutants would.
func TestMutantsCompile(t *testing.T) {
	c := mutantChecker{set: token.NewFileSet(), packages: map[string]*packages.Package{}, outlines: map[string]*ast.File{}}
	all, err := packages.Load(&packages.Config{Context: t.Context(), Mode: packages.NeedName | packages.NeedImports | packages.NeedDeps}, "./...")
	if err != nil {
		t.Fatal(err)
	}
	var paths []string // named one by one, dependencies too come from the compiler's export data
	packages.Visit(all, nil, func(p *packages.Package) { paths = append(paths, p.PkgPath) })
	if all, err = packages.Load(&packages.Config{Context: t.Context(), Fset: c.set, Mode: packages.NeedName | packages.NeedFiles | packages.NeedTypes}, paths...); err != nil {
		t.Fatal(err)
	}
	for _, p := range all {
		c.packages[p.PkgPath] = p
	}
	for _, m := range readMutants(t) {
		if path.Ext(m.file) != ".go" {
			continue
		}
		if err := c.check(m); err != nil {
			t.Errorf("%s: %v", m.name, err)
		}
	}
}

// mutantChecker type-checks packages with a patched file.
type mutantChecker struct {
	set      *token.FileSet
	packages map[string]*packages.Package
	outlines map[string]*ast.File
}

func (c mutantChecker) Import(path string) (*types.Package, error) {
	if p := c.packages[path]; p != nil {
		return p.Types, nil
	}
	return nil, fmt.Errorf("nothing else imports %s", path)
}

// outline is a file with endless loops for the bodies of its functions, which take most of the time to check.
func (c mutantChecker) outline(name string) (*ast.File, error) {
	if c.outlines[name] == nil {
		file, err := parser.ParseFile(c.set, name, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for _, d := range file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && f.Body != nil {
				f.Body.List = []ast.Stmt{&ast.ForStmt{Body: &ast.BlockStmt{}}}
			}
		}
		c.outlines[name] = file
	}
	return c.outlines[name], nil
}

func (c mutantChecker) check(m sourceMutant) error {
	text, err := m.source()
	if err != nil {
		return err
	}
	patched, err := parser.ParseFile(c.set, m.file, text, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	p, files := c.packages[path.Join(module, path.Dir(m.file))], []*ast.File{patched}
	if p == nil {
		return fmt.Errorf("%s is not in the default build", m.file)
	}
	for _, name := range p.GoFiles {
		if filepath.Base(name) == path.Base(m.file) {
			continue
		}
		file, err := c.outline(name)
		if err != nil {
			return err
		}
		files = append(files, file)
	}
	var found []error
	config := types.Config{Importer: c, Error: func(err error) {
		if e, _ := errors.AsType[types.Error](err); !e.Soft || c.set.Position(e.Pos).Filename == m.file { // outlines have unused imports
			found = append(found, err)
		}
	}}
	_, _ = config.Check(p.PkgPath, c.set, files, nil)
	return errors.Join(found...)
}
