// SPDX-License-Identifier: Apache-2.0

package release

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"testing"
)

func TestChangedSignatures(t *testing.T) {
	check := func(source string) []*types.Package {
		set := token.NewFileSet()
		file, err := parser.ParseFile(set, "p.go", "package p;"+source, 0)
		if err != nil {
			t.Fatal(err)
		}
		p, err := new(types.Config).Check("p", set, []*ast.File{file}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return []*types.Package{p}
	}
	for _, c := range []struct {
		name, old, now string
		breaks         bool
	}{
		{"renamed with an alias", "type A struct{X int}; func F(a []*A) {}", "type B struct{X, Y int}; type A = B; func F(b []*B) {}", false},
		{"renamed without one", "type A int; func F(A) {}", "type A int; type B int; func F(B) {}", true},
		{"a field changes behind the alias", "type A struct{X int}", "type B struct{X string}; type A = B", true},
		{"a method is gone behind the alias", "type A int; func (*A) M() {}", "type B int; type A = B", true},
		{"a method needs a pointer", "type A int; func (A) M() {}", "type A int; func (*A) M() {}", true},
		{"an interface grows", "type A interface{M()}", "type B interface{M(); N()}; type A = B", true},
		{"a result changes", "func F() int { return 0 }", "func F() int64 { return 0 }", true},
		{"no longer comparable", "type A struct{}", "type A struct{x []int}", true},
	} {
		if got := changedSignatures(check(c.old), check(c.now)); len(got) > 0 != c.breaks {
			t.Errorf("%s: found %q", c.name, got)
		}
	}
}
