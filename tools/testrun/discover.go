// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/build/constraint"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// A kind of test is named by the build tags that it takes.
type kind string

const (
	unitTest      kind = ""
	contractTest  kind = "contract"
	containerTest kind = "e2e"
	benchmark     kind = "e2e,bench"
)

// A test is a top-level test, fuzz target or example.
type test struct {
	name        string
	dir, module string // from the top of the repository
	kind        kind
	needs       []needs.Need
}

func (t test) has(n needs.Need) bool { return slices.Contains(t.needs, n) }

// nightly includes the tests of other modules, which cannot import needs.
func (t test) nightly() bool { return t.has(needs.Nightly) || t.module != "." }

func (t test) inCI() bool { return !t.has(needs.Long) && !t.nightly() }

func (t test) suite() string { return path.Base(t.dir) }

var (
	testName   = regexp.MustCompile(`^(Test|Fuzz|Example)($|\P{Ll})`)
	ignoredDir = regexp.MustCompile(`^(bin$|tmp)|(^|/)(testdata$|[._][^/])`)
)

// discover reads the tests from the source, which is much quicker than linking every package to ask it.
func discover(tree fs.FS) ([]test, error) {
	var tests []test
	err := fs.WalkDir(tree, ".", func(file string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && ignoredDir.MatchString(file):
			return fs.SkipDir
		case !strings.HasSuffix(file, "_test.go") || strings.HasPrefix(entry.Name(), "."):
			return nil
		}
		found, err := readTests(tree, file)
		tests = append(tests, found...)
		return err
	})
	return tests, err
}

func parseFile(tree fs.FS, file string) ([]byte, *ast.File, error) {
	text, err := fs.ReadFile(tree, file)
	if err != nil {
		return nil, nil, err
	}
	syntax, err := parser.ParseFile(token.NewFileSet(), file, text, parser.SkipObjectResolution)
	return text, syntax, err
}

func readTests(tree fs.FS, file string) ([]test, error) {
	text, syntax, err := parseFile(tree, file)
	if err != nil {
		return nil, err
	}
	t := test{dir: path.Dir(file), module: moduleOf(tree, path.Dir(file))}
	if t.kind, err = kindOf(string(text[:syntax.Package-syntax.FileStart])); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	var tests []test
	for _, decl := range syntax.Decls {
		f, ok := decl.(*ast.FuncDecl)
		if !ok || f.Recv != nil || f.Body == nil || f.Name.Name == "TestMain" || !testName.MatchString(f.Name.Name) {
			continue
		}
		t.name = f.Name.Name
		if t.needs, err = declaredNeeds(f.Body); err != nil {
			return nil, fmt.Errorf("%s: %s: %w", file, t.name, err)
		}
		tests = append(tests, t)
	}
	return tests, nil
}

func moduleOf(tree fs.FS, dir string) string {
	for ; dir != "."; dir = path.Dir(dir) {
		if _, err := fs.Stat(tree, dir+"/go.mod"); err == nil {
			break
		}
	}
	return dir
}

// kindOf reads the build constraint in what precedes a file's package clause.
func kindOf(header string) (kind, error) {
	lines := strings.Split(header, "\n")
	i := slices.IndexFunc(lines, constraint.IsGoBuild)
	if i < 0 {
		return unitTest, nil
	}
	expr, err := constraint.Parse(lines[i])
	if err != nil {
		return "", err
	}
	for _, k := range []kind{unitTest, contractTest, containerTest, benchmark} {
		tags := append(splitList(string(k)), "linux", "unix", "amd64")
		if expr.Eval(func(tag string) bool { return slices.Contains(tags, tag) }) {
			return k, nil
		}
	}
	return "", fmt.Errorf("no target would run a test with the constraint %q", expr)
}

func declaredNeeds(body *ast.BlockStmt) ([]needs.Need, error) {
	var declared []needs.Need
	for i, statement := range body.List {
		expr, ok := statement.(*ast.ExprStmt)
		if !ok {
			continue
		}
		call, ok := expr.X.(*ast.CallExpr)
		if !ok || nameInNeeds(call.Fun) != "Declare" || len(call.Args) == 0 {
			continue
		}
		if i > 0 {
			return nil, errors.New("needs.Declare must be the first statement")
		}
		for _, arg := range call.Args[1:] {
			declared = append(declared, needs.Need(nameInNeeds(arg)))
		}
	}
	if slices.Contains(declared, "") {
		return nil, errors.New("needs.Declare takes only constants, such as needs.Long")
	}
	return declared, nil
}

// nameInNeeds returns X for the expression needs.X, and nothing for any other.
func nameInNeeds(expr ast.Expr) string {
	if selector, ok := expr.(*ast.SelectorExpr); ok {
		if pkg, ok := selector.X.(*ast.Ident); ok && pkg.Name == "needs" {
			return selector.Sel.Name
		}
	}
	return ""
}
