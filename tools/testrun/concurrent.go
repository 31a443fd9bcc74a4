// SPDX-License-Identifier: Apache-2.0

package main

import (
	"go/ast"
	"io/fs"
	"slices"
	"strings"
)

const modulePath = "github.com/pgquorum/pgquorum/"

// concurrentPackages returns the packages of the program that start goroutines, or guard memory against those of others.
func concurrentPackages(tree fs.FS) ([]string, error) {
	var concurrent []string
	program := []string{"entrypoint"}
	for i := 0; i < len(program); i++ { // it grows by each package's imports
		files, err := fs.Glob(tree, program[i]+"/[^._]*.go")
		if err != nil {
			return nil, err
		}
		for _, file := range filter(files, func(f string) bool { return !strings.HasSuffix(f, "_test.go") }) {
			_, syntax, err := parseFile(tree, file)
			if err != nil {
				return nil, err
			}
			for _, spec := range syntax.Imports {
				if dir, own := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), modulePath); own && !slices.Contains(program, dir) {
					program = append(program, dir)
				}
			}
			if isConcurrent(syntax) {
				concurrent = append(concurrent, "./"+program[i])
			}
		}
	}
	return slices.Compact(concurrent), nil
}

func isConcurrent(file *ast.File) bool {
	for node := range ast.Preorder(file) {
		switch node := node.(type) {
		case *ast.GoStmt:
			return true
		case *ast.SelectorExpr:
			if slices.Contains([]string{"Go", "AfterFunc", "Mutex", "RWMutex"}, node.Sel.Name) {
				return true
			}
		}
	}
	return false
}
