// SPDX-License-Identifier: Apache-2.0

package config

import (
	"reflect"
	"regexp"
	"strings"
)

// The environment variables are declared once, in the struct tags of Config. This file reads those tags into a table,
// from which parsing, the reference page, the masking for bug reports and the suggestions for typos all work.

// variable is one row of the table of variables, read from a struct field's tags.
type variable struct {
	field, name, def, kind, scope, doc string
	secret, list, allowsFile           bool // allowsFile: NAME_FILE may be set instead
}

// variables reads the table from the tags of Config.
func variables() []variable {
	return append(variablesOf(reflect.TypeFor[Config]()), variablesOf(reflect.TypeFor[Postgres]())...)
}

func variablesOf(t reflect.Type) []variable {
	var out []variable
	for f := range t.Fields() {
		name, ok := f.Tag.Lookup("env")
		if !ok {
			continue
		}
		out = append(out, variable{
			field: f.Name, name: name, def: f.Tag.Get("envDefault"), kind: f.Tag.Get("type"), scope: f.Tag.Get("scope"),
			doc:    f.Tag.Get("doc"),
			secret: f.Type == reflect.TypeFor[Secret](), list: f.Type == reflect.TypeFor[List](), allowsFile: f.Tag.Get("file") != "no",
		})
	}
	return out
}

// publicTypes matches the type tags whose values cannot be secret. Values of any other type are masked.
var publicTypes = regexp.MustCompile(`\b(address(es)?|boolean|duration|hosts?|method|name|or|path|port|size|to)\b`)

// RedactedEnv returns the variables that pgquorum reads, as NAME=value, for a bug report. Values that may be secret are
// masked.
func RedactedEnv(environ []string) []string {
	var out []string
	for _, v := range variables() {
		value := Lookup(environ, v.name)
		if value != "" && (v.secret || !publicTypes.MatchString(v.kind)) {
			value = masked
		}
		if value != "" {
			out = append(out, v.name+"="+value)
		}
		if Lookup(environ, v.name+fileSuffix) != "" {
			out = append(out, v.name+fileSuffix+"="+masked)
		}
	}
	return out
}

// closestName returns the known name that is most similar to a mistyped one, or "" when none is similar.
func closestName(name string, known []variable) string {
	best, bestDistance := "", 4
	for _, v := range known {
		if !strings.HasPrefix(v.name, envPrefix) {
			continue
		}
		if d := editDistance(name, strings.TrimSuffix(v.name, fileSuffix)); d < bestDistance {
			best, bestDistance = v.name, d
		}
	}
	return best
}

// editDistance counts the insertions, deletions, substitutions and transpositions that turn a into b.
func editDistance(a, b string) int {
	before, last, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range last {
		last[j] = j
	}
	for i := 1; i <= len(a); i++ {
		row[0] = i
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			row[j] = min(last[j]+1, row[j-1]+1, last[j-1]+cost)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				row[j] = min(row[j], before[j-2]+1)
			}
		}
		before, last, row = last, row, before
	}
	return last[len(b)]
}
