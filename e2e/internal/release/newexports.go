// SPDX-License-Identifier: Apache-2.0

package release

import (
	"context"
	"go/types"
	"maps"
	"slices"
	"strings"
)

// Added lists the importable names of a source tree that these exports lack. The next release would promise them.
func Added(ctx context.Context, exports []byte, tree string) ([]string, error) {
	old, err := readExports(exports)
	if err != nil {
		return nil, err
	}
	now, _, err := importable(ctx, tree)
	if err != nil {
		return nil, err
	}
	released := names(old)
	added := names(now)
	maps.DeleteFunc(added, func(name string, _ bool) bool { return released[name] })
	return slices.Sorted(maps.Keys(added)), nil
}

// names returns names such as cluster.State and cluster.State.Level.
func names(packages []*types.Package) map[string]bool {
	all := map[string]bool{}
	for _, p := range packages {
		for _, name := range p.Scope().Names() {
			object := p.Scope().Lookup(name)
			if !object.Exported() {
				continue
			}
			qualified := strings.TrimPrefix(p.Path(), module+"/") + "." + name
			all[qualified] = true
			for _, member := range members(object) {
				if member.Exported() {
					all[qualified+"."+member.Name()] = true
				}
			}
		}
	}
	return all
}

// members returns the fields and methods that a type declares. An alias of an importable type declares none, but one
// of a private type opens that type's members to other modules.
func members(object types.Object) []types.Object {
	named, isNamed := types.Unalias(object.Type()).(*types.Named)
	typeName, isType := object.(*types.TypeName)
	if !isType || !isNamed {
		return nil
	}
	home := named.Obj().Pkg()
	isPrivate := home != nil && strings.Contains(home.Path(), "/internal/")
	if typeName.IsAlias() && !isPrivate {
		return nil
	}
	var list []types.Object
	for method := range named.Methods() {
		list = append(list, method)
	}
	switch t := named.Underlying().(type) {
	case *types.Struct:
		for field := range t.Fields() {
			list = append(list, field)
		}
	case *types.Interface:
		for method := range t.Methods() {
			list = append(list, method)
		}
	}
	return list
}
