// SPDX-License-Identifier: Apache-2.0

package release

import (
	"bytes"
	"context"
	"encoding/gob"
	"fmt"
	"go/token"
	"go/types"
	"maps"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/gcexportdata"
	"golang.org/x/tools/go/packages"
)

const module = "github.com/pgquorum/pgquorum"

// importable loads the packages of a source tree that another module can import.
func importable(ctx context.Context, tree string) ([]*types.Package, *token.FileSet, error) {
	set := token.NewFileSet()
	all, err := packages.Load(&packages.Config{Context: ctx, Dir: tree, Mode: packages.NeedName | packages.NeedTypes, Fset: set, BuildFlags: buildFlags()}, "./...")
	if err != nil {
		return nil, nil, err
	}
	var out []*types.Package
	for _, p := range all {
		if p.Name == "main" || strings.Contains(p.PkgPath, "/internal/") || p.PkgPath == module {
			continue
		}
		if len(p.Errors) > 0 {
			return nil, nil, fmt.Errorf("load %s: %w", p.PkgPath, p.Errors[0])
		}
		out = append(out, p.Types)
	}
	return out, set, nil
}

// Exports encodes the exported names of a source tree.
func Exports(ctx context.Context, tree string) ([]byte, error) {
	pkgs, set, err := importable(ctx, tree)
	if err != nil {
		return nil, err
	}
	byPath := map[string][]byte{}
	for _, p := range pkgs {
		var b bytes.Buffer
		if err := gcexportdata.Write(&b, set, p); err != nil {
			return nil, err
		}
		byPath[p.Path()] = b.Bytes()
	}
	var all bytes.Buffer
	err = gob.NewEncoder(&all).Encode(byPath)
	return all.Bytes(), err
}

// readExports decodes what Exports has returned.
func readExports(exports []byte) ([]*types.Package, error) {
	var byPath map[string][]byte
	if err := gob.NewDecoder(bytes.NewReader(exports)).Decode(&byPath); err != nil {
		return nil, err
	}
	var pkgs []*types.Package
	set, imports := token.NewFileSet(), map[string]*types.Package{}
	for _, path := range slices.Sorted(maps.Keys(byPath)) {
		p, err := gcexportdata.Read(bytes.NewReader(byPath[path]), set, imports, path)
		if err != nil {
			return nil, err
		}
		pkgs = append(pkgs, p)
	}
	return pkgs, nil
}

// Incompatible lists what in a source tree breaks a Go program that was written against these exports.
func Incompatible(ctx context.Context, exports []byte, tree string) ([]string, error) {
	old, err := readExports(exports)
	if err != nil {
		return nil, err
	}
	now, _, err := importable(ctx, tree)
	if err != nil {
		return nil, err
	}
	out := changedSignatures(old, now)
	for _, c := range apidiff.ModuleChanges(&apidiff.Module{Path: module, Packages: old}, &apidiff.Module{Path: module, Packages: now}).Changes {
		// Names and signatures are promised. Constants such as cluster.Level move on, except the words of the status document.
		movesOn := strings.Contains(c.Message, ": value changed from ") && !strings.Contains(c.Message, "api/status.")
		typeChange := strings.Contains(c.Message, ": changed from ") // changedSignatures judges these
		if !c.Compatible && !movesOn && !typeChange {
			out = append(out, c.Message)
		}
	}
	slices.Sort(out)
	return out, nil
}
