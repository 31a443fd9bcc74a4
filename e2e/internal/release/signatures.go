// SPDX-License-Identifier: Apache-2.0

package release

import (
	"cmp"
	"fmt"
	"go/types"
	"strings"
)

// signatures describes exported names by their types. apidiff takes a type that was renamed or moved for another type,
// even if the old name is an alias of the new one. Here each type has the name that it has today.
type signatures struct {
	today map[string]*types.Package
}

// changedSignatures lists the names of old whose type, fields or methods are different in now, or missing.
func changedSignatures(old, now []*types.Package) (changed []string) {
	s := signatures{today: map[string]*types.Package{}}
	for _, p := range now {
		s.today[p.Path()] = p
	}
	have := map[string]bool{}
	for _, line := range s.describe(now) {
		have[line] = true
	}
	for _, line := range s.describe(old) {
		if !have[line] {
			changed = append(changed, "changed or gone: "+line)
		}
	}
	return changed
}

// describe has a line for each exported name, field and method.
func (s signatures) describe(packages []*types.Package) (lines []string) {
	for _, p := range packages {
		for _, name := range p.Scope().Names() {
			object, path := p.Scope().Lookup(name), p.Path()+"."+name
			if !object.Exported() {
				continue
			}
			lines = append(lines, fmt.Sprintf("%T %s %s", object, path, s.typeName(object.Type())))
			if _, isType := object.(*types.TypeName); isType {
				for _, member := range s.members(object.Type()) {
					lines = append(lines, path+" "+member)
				}
			}
		}
	}
	return lines
}

func (s signatures) members(t types.Type) (lines []string) {
	if types.Comparable(t) {
		lines = append(lines, "is comparable")
	}
	switch u := t.Underlying().(type) {
	case *types.Struct:
		for field := range u.Fields() {
			if field.Exported() {
				lines = append(lines, "field "+field.Name()+" "+s.typeName(field.Type()))
			}
		}
	case *types.Interface:
		if sealed := u.NumMethods() > len(s.methods(t)); !sealed { // one more method would break implementations
			lines = append(lines, fmt.Sprint("has methods: ", u.NumMethods()))
		}
	default:
		lines = append(lines, "is "+s.typeName(u))
	}
	for _, method := range s.methods(types.NewPointer(t)) {
		lines = append(lines, "pointer "+method)
	}
	return append(lines, s.methods(t)...)
}

func (s signatures) methods(t types.Type) (lines []string) {
	for method := range types.NewMethodSet(t).Methods() {
		if method.Obj().Exported() {
			lines = append(lines, "method "+method.Obj().Name()+" "+s.typeName(method.Type()))
		}
	}
	return lines
}

// typeName is a type's string without aliases and without the names of parameters.
func (s signatures) typeName(t types.Type) string {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		var name strings.Builder
		name.WriteString(s.nameToday(t.Obj()))
		for argument := range t.TypeArgs().Types() {
			name.WriteString("[" + s.typeName(argument) + "]")
		}
		return name.String()
	case *types.Pointer:
		return "*" + s.typeName(t.Elem())
	case *types.Slice:
		return "[]" + s.typeName(t.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), s.typeName(t.Elem()))
	case *types.Map:
		return "map[" + s.typeName(t.Key()) + "]" + s.typeName(t.Elem())
	case *types.Chan:
		return fmt.Sprintf("chan(%d) %s", t.Dir(), s.typeName(t.Elem()))
	case *types.Signature:
		return fmt.Sprintf("func%s%s variadic=%t", s.typeName(t.Params()), s.typeName(t.Results()), t.Variadic())
	case *types.Tuple:
		var names []string
		for v := range t.Variables() {
			names = append(names, s.typeName(v.Type()))
		}
		return "(" + strings.Join(names, ", ") + ")"
	default:
		return t.String()
	}
}

// nameToday follows the alias that a type's name may have become.
func (s signatures) nameToday(name *types.TypeName) string {
	if name.Pkg() == nil {
		return name.Name()
	}
	if p := s.today[name.Pkg().Path()]; p != nil && p.Scope().Lookup(name.Name()) != nil {
		if named, ok := types.Unalias(p.Scope().Lookup(name.Name()).Type()).(*types.Named); ok {
			name = named.Obj()
		}
	}
	if strings.Contains(name.Pkg().Path(), "/internal/") { // no program can spell this path, so the package may move
		return "internal " + cmp.Or(renamedPrivate[name.Pkg().Name()], name.Pkg().Name()) + "." + name.Name()
	}
	return name.Pkg().Path() + "." + name.Name()
}

// renamedPrivate has today's names of private packages whose types appear in a release's signatures.
var renamedPrivate = map[string]string{"remote": "pgremote"}
