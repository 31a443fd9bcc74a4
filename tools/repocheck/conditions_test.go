// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"testing"
)

// TestConditions keeps two things out of the code that a reader overlooks: a statement in the head of an if or switch
// that the condition does not test, and && within || without parentheses.
func TestConditions(t *testing.T) {
	for _, s := range sources(t) {
		if s.test {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if hidesStatement(n) {
				t.Errorf("%s: the condition does not test what the statement before it sets: give that statement its own line", s.set.Position(n.Pos()))
			}
			if mixesOperators(n) {
				t.Errorf("%s: put parentheses around the && within this ||", s.set.Position(n.Pos()))
			}
			return true
		})
	}
}

func TestConditionsAreRecognized(t *testing.T) {
	for statement, refused := range map[string]bool{
		"if err := f(); err != nil {}":       false,
		"if v, ok = m[k]; ok {}":             false,
		"switch n := f(); { case n > 0: }":   false,
		"switch v := f(); v.(type) {}":       false,
		"_ = (a && b) || c":                  false,
		"if mu.Unlock(); found {}":           true,
		"if n++; n > 3 {}":                   true,
		"if s.n = f(); s.n > 3 {}":           true,
		"if n := f(); s.n > 3 {}":            true,
		"switch n := f(); kind { default: }": true,
		"_ = a && b || c":                    true,
		"_ = a || b && c":                    true,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p; func _() {"+statement+"}", parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		found := false
		for n := range ast.Preorder(file) {
			found = found || hidesStatement(n) || mixesOperators(n)
		}
		if found != refused {
			t.Errorf("%s: refused = %v, want %v", statement, found, refused)
		}
	}
}

func hidesStatement(n ast.Node) bool {
	head, tested := headOf(n)
	if head == nil {
		return false
	}
	assignment, ok := head.(*ast.AssignStmt)
	if !ok {
		return true
	}
	for _, target := range assignment.Lhs {
		variable, ok := target.(*ast.Ident)
		if ok && slices.ContainsFunc(tested, func(n ast.Node) bool { return mentions(n, variable.Name) }) {
			return false
		}
	}
	return true
}

// headOf returns the statement in the head of an if or switch, and the expressions that choose the branch.
func headOf(n ast.Node) (head ast.Stmt, tested []ast.Node) {
	switch n := n.(type) {
	case *ast.IfStmt:
		return n.Init, []ast.Node{n.Cond}
	case *ast.TypeSwitchStmt:
		return n.Init, []ast.Node{n.Assign}
	case *ast.SwitchStmt:
		if n.Tag != nil {
			tested = append(tested, n.Tag)
		}
		for _, clause := range n.Body.List {
			for _, e := range clause.(*ast.CaseClause).List {
				tested = append(tested, e)
			}
		}
		return n.Init, tested
	}
	return nil, nil
}

// mentions reports whether a variable occurs in n. A field of the same name does not count.
func mentions(n ast.Node, variable string) (found bool) {
	ast.Inspect(n, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			found = found || mentions(n.X, variable)
			return false
		case *ast.Ident:
			found = found || n.Name == variable
		}
		return !found
	})
	return found
}

func mixesOperators(n ast.Node) bool {
	return hasOperator(n, token.LOR) && (hasOperator(n.(*ast.BinaryExpr).X, token.LAND) || hasOperator(n.(*ast.BinaryExpr).Y, token.LAND))
}

func hasOperator(n ast.Node, op token.Token) bool {
	e, ok := n.(*ast.BinaryExpr)
	return ok && e.Op == op
}
