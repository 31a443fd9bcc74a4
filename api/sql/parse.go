// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// The socket that looks like Postgres has no SQL engine behind it. It needs to understand only the call of one function
// with constants or parameters, and the statements that drivers send by themselves. A few regular expressions do that.

// statement is SELECT [columns FROM] [pgquorum.]function(values), or a no-op.
type statement struct {
	noopTag  string   // command tag of a no-op such as BEGIN, which drivers send by themselves
	encoding string   // the argument of SET client_encoding
	columns  []string // none: all
	function string
	values   []value
}

// value is a literal, or a parameter of the statement.
type value struct {
	text      string
	null      bool
	parameter int // parameter number; 0: a literal
}

func (v value) isTrue() bool {
	return !v.null && slices.Contains([]string{"t", "true", "y", "yes", "on", "1"}, strings.ToLower(v.text))
}

var (
	comments      = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(?:\s*--[^\n]*(?:\n|$))+`) })
	selectPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?is)^select\s+(?:(\*|\w+(?:\s*,\s*\w+)*)\s+from\s+)?(?:pgquorum\.)?(\w+)\s*\((.*)\)$`)
	})
	literal = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^\s*(?:(E?)'((?:[^']|'')*)'|\$(\d{1,2})|(\w+))\s*(,|$)`)
	})
	noopPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?i)^(begin|commit|rollback|set)\b[^;]*$`) })
	encoding    = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)^set\s+client_encoding\s*(?:to|=)\s*'?([\w-]+)'?$`)
	})
)

var errStatement = errors.New("this is not Postgres: it understands only SELECT * FROM function(values)")

// parse parses one statement. An empty one has no function.
func parse(text string) (statement, error) {
	text = strings.TrimRight(strings.TrimSpace(comments().ReplaceAllString(text, "")), "; \t\r\n")
	if text == "" {
		return statement{}, nil
	}
	if m := noopPattern().FindStringSubmatch(text); m != nil {
		s := statement{noopTag: strings.ToUpper(m[1])}
		if m := encoding().FindStringSubmatch(text); m != nil {
			s.encoding = m[1]
		}
		return s, nil
	}
	m := selectPattern().FindStringSubmatch(text)
	if m == nil {
		return statement{}, errStatement
	}
	s := statement{function: strings.ToLower(m[2])}
	if m[1] != "" && m[1] != "*" {
		for name := range strings.SplitSeq(m[1], ",") {
			s.columns = append(s.columns, strings.ToLower(strings.TrimSpace(name)))
		}
	}
	var err error
	s.values, err = parseArguments(m[3])
	return s, err
}

// parseArguments parses a function's argument list.
func parseArguments(text string) ([]value, error) {
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	var out []value
	for {
		m := literal().FindStringSubmatch(text)
		if m == nil {
			return nil, errStatement
		}
		quoted := strings.ReplaceAll(m[2], "''", "'")
		if m[1] != "" { // quote_literal uses E'' for a string with a backslash
			parts := strings.Split(quoted, `\\`)
			quoted = strings.Join(parts, `\`)
			if slices.ContainsFunc(parts, func(p string) bool { return strings.Contains(p, `\`) }) {
				return nil, errStatement
			}
		}
		// m[2] is a quoted string, m[3] the number of a parameter and m[4] a bare word. Only one of them has matched.
		v := value{text: quoted + m[4], null: strings.EqualFold(m[4], "null")}
		if m[3] != "" {
			v.parameter, _ = strconv.Atoi(m[3]) // the pattern has two digits at most
			if v.parameter == 0 {
				return nil, errStatement
			}
		}
		out = append(out, v)
		if m[5] == "" {
			return out, nil
		}
		text = text[len(m[0]):]
	}
}
