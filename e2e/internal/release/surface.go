// SPDX-License-Identifier: Apache-2.0

package release

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// surface collects the lines of Surface.
type surface struct {
	tree  string
	lines map[string]bool
}

// Surface lists what scripts, probes and dashboards can use of the program in a source tree, one fact a line, sorted. It asks the
// program itself where it can. The rest is read from the source, and from generated files that the tests of package api hold to it.
func Surface(ctx context.Context, tree string) ([]string, error) {
	s := &surface{tree: tree, lines: map[string]bool{}}
	err := errors.Join(s.program(ctx), s.exitConstants(), s.routes(), s.jsonKeys(), s.sqlFunctions(), s.metrics())
	return slices.Sorted(maps.Keys(s.lines)), err
}

func (s *surface) add(format string, a ...any) { s.lines[fmt.Sprintf(format, a...)] = true }

// reference returns the path of a reference file in the tree. Up to release 0.1.0 they are directly in docs.
func (s *surface) reference(name string) string {
	if _, err := os.Stat(filepath.Join(s.tree, "docs", name)); err == nil {
		return filepath.Join("docs", name)
	}
	return filepath.Join("docs", "reference", name)
}

// matches finds a pattern in the files of a glob, which leaves tests out. It returns the groups of each match.
func (s *surface) matches(glob, pattern string) ([][]string, error) {
	files, err := filepath.Glob(filepath.Join(s.tree, glob))
	var out [][]string
	for _, path := range files {
		if !strings.HasSuffix(path, "_test.go") {
			text, e := os.ReadFile(path)
			out, err = append(out, regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1)...), errors.Join(err, e)
		}
	}
	return out, err
}

// exitConstants has the codes with which only a running node ends, too.
func (s *surface) exitConstants() error {
	for _, dir := range []string{"cli", "config", "entrypoint", "node"} {
		found, err := s.matches(dir+"/*.go", `\b(exit[A-Z]\w*) += (\d+)`)
		if err != nil {
			return err
		}
		for _, m := range found {
			s.add("exit %s.%s %s", dir, m[1], m[2])
		}
	}
	return nil
}

func (s *surface) routes() error {
	found, err := s.matches("api/http.go", `"(/[a-z_/-]*)"`)
	local, errLocal := s.matches("api/status/*.go", `\bPath\w+ += "(/\S*)"`)
	for _, m := range append(found, local...) {
		s.add("route %s", m[1])
	}
	text, errSchema := os.ReadFile(filepath.Join(s.tree, s.reference("openapi.json")))
	if errors.Is(errSchema, os.ErrNotExist) {
		return errors.Join(err, errLocal)
	}
	var schema struct {
		Paths map[string]map[string]json.RawMessage `json:"paths"`
	}
	err = errors.Join(err, errLocal, errSchema, json.Unmarshal(text, &schema))
	for path, methods := range schema.Paths {
		for method := range methods {
			if method != "parameters" {
				s.add("route %s %s", path, strings.ToUpper(method))
			}
		}
	}
	return err
}

func (s *surface) sqlFunctions() error {
	found, err := s.matches("api/sql/extension/pgquorum.sql", `CREATE OR REPLACE (FUNCTION|PROCEDURE) (\S+?)\((.*?)\)\s+(?:RETURNS (?:TABLE \((.*?)\)|(\w+)))?`)
	for _, m := range found {
		name, required := m[2], 0
		for i, argument := range list(m[3]) {
			argument, _, optional := strings.Cut(argument, " DEFAULT ")
			s.add("sql %s argument %d %s", name, i+1, argument)
			if !optional {
				required++
			}
		}
		s.add("sql %s %s, needs %d arguments", name, strings.ToLower(m[1]), required)
		for _, column := range list(m[4] + m[5]) {
			s.add("sql %s returns %s", name, column)
		}
	}
	return err
}

func (s *surface) metrics() error {
	found, err := s.matches(s.reference("metrics.md"), "(?m)^\\| `(pgquorum_\\w+)` \\| (\\w+) \\|([^|]*)\\|")
	for _, m := range found {
		s.add("metric %s %s", m[1], m[2])
		for _, label := range list(m[3]) {
			s.add("metric %s label %s", m[1], label)
		}
	}
	return err
}

func list(text string) []string {
	if text = strings.TrimSpace(text); text == "" {
		return nil
	}
	return strings.Split(text, ", ")
}
