// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	long := value{text: "a');\n--"}
	for text, want := range map[string]statement{
		"":                             {},
		" -- ping\n":                   {},
		"select * from status()":       {function: "status"},
		"SELECT pgquorum.STATUS ();":   {function: "status"},
		"select * from status( )\n;\n": {function: "status"},
		"select name,\nRole from pgquorum.members()": {function: "members", columns: []string{"name", "role"}},
		"select explain(5)":                          {function: "explain", values: []value{{text: "5"}}},
		"select f('a'');\n--', null, $2, TRUE)":      {function: "f", values: []value{long, {text: "null", null: true}, {parameter: 2}, {text: "TRUE"}}},
		"-- who\nselect f('null', '')":               {function: "f", values: []value{{text: "null"}, {}}},
		"begin read only":                            {noopTag: "BEGIN"},
		"set client_encoding to 'LATIN1'":            {noopTag: "SET", encoding: "LATIN1"},
	} {
		if got, err := parse(text); err != nil || fmt.Sprintf("%+v", got) != fmt.Sprintf("%+v", want) {
			t.Errorf("%q: %+v, %v, want %+v", text, got, err, want)
		}
	}
	for _, text := range []string{
		"select", "select 1", "select f", "select f(", "select f('a)", "select f('a' 'b')", "select f(a b)", "select f(,)", "select f('a',)", "select f($0)", "select f($100)",
		"select f(); select g()", "select f() where (1)", "select * from f(), g()", "select f(g())", `select f(E'\'a')`, "select f('a'::text)", "select a, from f()",
		"begin; select f()", "set a = 1; select f()", "drop table t", "select other.f()", "insert into f()",
	} {
		if got, err := parse(text); err == nil {
			t.Errorf("%q: %+v", text, got)
		}
	}
}

// FuzzParse: however a string is quoted, it arrives unchanged, and nothing of it becomes another part of the statement.
func FuzzParse(f *testing.F) {
	for _, s := range []string{"", "pg1", "a'b", "a', 'b", `\'`, "$1", "a');select pause();--", "null", "from f("} {
		f.Add(s)
	}
	name := regexp.MustCompile(`^\w+$`)
	f.Fuzz(func(t *testing.T, text string) {
		s, err := parse("SELECT a, b FROM f('" + strings.ReplaceAll(text, "'", "''") + "', 1)")
		if err != nil || s.function != "f" || len(s.columns) != 2 || len(s.values) != 2 || s.values[0] != (value{text: text}) {
			t.Fatalf("%q: %+v, %v", text, s, err)
		}
		if s, err := parse(text); err == nil && s.function != "" && !name.MatchString(s.function) {
			t.Fatalf("%q: the function %q", text, s.function)
		}
	})
}
