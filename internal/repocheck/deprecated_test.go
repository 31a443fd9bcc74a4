// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"path/filepath"
	"testing"

	"golang.org/x/tools/go/packages"
)

// deprecatedFile keeps the exported names of a release compiling after they were renamed or moved.
const deprecatedFile = "deprecated.go"

// TestDeprecatedUnused: the old names are for other people's programs only.
func TestDeprecatedUnused(t *testing.T) {
	t.Parallel()
	all, err := packages.Load(&packages.Config{Context: t.Context(), Mode: packages.NeedName | packages.NeedSyntax | packages.NeedTypes | packages.NeedTypesInfo}, "./...")
	if err != nil || packages.PrintErrors(all) > 0 {
		t.Fatalf("load the packages: %v", err)
	}
	declared := 0
	for _, p := range all {
		for id := range p.TypesInfo.Defs {
			if filepath.Base(p.Fset.Position(id.Pos()).Filename) == deprecatedFile {
				declared++
			}
		}
		for id, object := range p.TypesInfo.Uses {
			use, definition := p.Fset.Position(id.Pos()), p.Fset.Position(object.Pos())
			if filepath.Base(definition.Filename) == deprecatedFile && filepath.Base(use.Filename) != deprecatedFile {
				t.Errorf("%s: %s is deprecated", use, id.Name)
			}
		}
	}
	if declared == 0 {
		t.Errorf("no %s was loaded", deprecatedFile)
	}
}
