// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// plainCases are query strings that classifyPlain must recognise.
var plainCases = []string{
	"SELECT abalance FROM pgbench_accounts WHERE aid = $1;", "BEGIN;", "END;", "commit", " Rollback ; ",
	"-- name: GetUser :one\nSELECT id FROM users", "update t set a = 'b;c' /*application='Shop'*/", "insert into t values ('é', 1 - -1)",
	"with a as (select 1) delete from " + strings.Repeat("t", 100),
}

func checkPlain(t *testing.T, text string) {
	t.Helper()
	if got := classifyPlain([]byte(text)); got != nil && !slices.Equal(got, classify(text)) {
		t.Errorf("%q:\n got %+v\nwant %+v", text, got, classify(text))
	}
}

// FuzzClassifyPlain: the shortcut never disagrees with classify.
func FuzzClassifyPlain(f *testing.F) {
	for text := range classifyCases {
		f.Add(text)
	}
	for _, text := range append(plainCases, "select 1 /* a", "select pg_advisory_loc\u212a(1)", "select \u017fet_config('a', 'b', false)", "select$1", "begin$", "/* a */") {
		f.Add(text)
	}
	f.Fuzz(checkPlain)
}

func TestClassifyPlain(t *testing.T) {
	for _, text := range plainCases {
		if classifyPlain([]byte(text)) == nil {
			t.Errorf("%q is not recognised", text)
		}
	}
}

// TestPlainKnowsAllWords: a word that is added to classify is not overlooked by the shortcut.
func TestPlainKnowsAllWords(t *testing.T) {
	source, err := os.ReadFile("classify.go")
	more, errMore := os.ReadFile("classify_holds.go")
	if source = append(source, more...); err != nil || errMore != nil {
		t.Fatal(err, errMore)
	}
	all := words(strings.Join(regexp.MustCompile(`"\w+"`).FindAllString(string(source), -1), " "))
	slices.Sort(all)
	all = slices.Compact(all)
	for _, a := range all {
		for _, b := range all {
			checkPlain(t, a+" "+b)
			checkPlain(t, "select "+a+" "+b)
		}
	}
}
