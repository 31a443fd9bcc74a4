// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/tools/cover"
)

// compared are the packages whose decisions reach the sums.
const compared = "./agent/...,./cluster/..."

// printReach prints the share of statements that the comparison runs, and for each file the lines that it does not.
// A rewrite of those needs another test.
func printReach(commit, work string, seeds int) error {
	s, err := build(commit, filepath.Join(work, "source"), seeds, "-cover", "-coverpkg="+compared)
	if err != nil {
		return err
	}
	profile := filepath.Join(work, "profile")
	if _, err := run(s.command("-test.coverprofile=" + profile)); err != nil {
		return err
	}
	files, err := cover.ParseProfiles(profile)
	if err != nil {
		return err
	}
	packages := map[string]reach{}
	for _, file := range files {
		name := strings.TrimPrefix(file.FileName, module+"/")
		if path.Base(name) == tapFile {
			continue
		}
		r, missed := reachOf(file)
		fmt.Printf("%s %s %s\n", r, name, strings.Join(missed, " "))
		sum := packages[path.Dir(name)]
		packages[path.Dir(name)] = reach{sum.run + r.run, sum.all + r.all}
	}
	fmt.Println()
	for _, name := range slices.Sorted(maps.Keys(packages)) {
		fmt.Printf("%s of %d statements in %s\n", packages[name], packages[name].all, name)
	}
	return nil
}

// reach counts statements.
type reach struct{ run, all int }

func (r reach) String() string { return fmt.Sprintf("%3d%%", 100*r.run/max(r.all, 1)) }

func reachOf(file *cover.Profile) (r reach, missedLines []string) {
	for _, block := range file.Blocks {
		r.all += block.NumStmt
		if block.Count > 0 {
			r.run += block.NumStmt
			continue
		}
		missedLines = append(missedLines, fmt.Sprintf("%d-%d", block.StartLine, block.EndLine))
	}
	return r, missedLines
}
