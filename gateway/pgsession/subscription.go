// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"
	"strings"
)

// A subscription has a synchronous_commit of its own, which is off by default. Its apply worker starts with the commit
// of CREATE SUBSCRIPTION, and then confirms rows to the publisher that no standby has. The node raises the value, but
// only afterwards. So the gateway adds the option to the statement itself (PROTOCOL 16.26.c).

// WithDurableSubscriptions returns a client's messages with synchronous_commit = on in each CREATE SUBSCRIPTION that
// does not name that option. It follows WatchCommitLevel, and precedes Forward.
func (s *Session) WithDurableSubscriptions(b []byte) []byte {
	if !s.level.stores {
		return b
	}
	var out []byte
	eachMessage(b, func(m message) {
		if m.long || !oneOf(m.kind, "QP") {
			out = append(out, m.all...)
			return
		}
		from, sql := 0, sqlOf(m)
		if m.kind == 'P' { // the statement's name comes first
			from = min(len(cBytes(m.body))+1, len(m.body))
		}
		out = append(out, encode(m.kind, slices.Concat(m.body[:from], []byte(withSyncCommit(string(sql))), m.body[from+len(sql):]))...)
	})
	return out
}

// withSyncCommit adds the option to a query string. It leaves alone what follows a token whose end is ambiguous.
func withSyncCommit(sql string) string {
	var out strings.Builder
	var tokens []string // of the present statement, in lower case
	copied, end := 0, 0 // how much of sql is in out, and where the last token ends
	finish := func() {
		if option, back := missingOption(tokens); option != "" {
			out.WriteString(sql[copied:end-back] + option)
			copied = end - back
		}
		tokens = tokens[:0]
	}
	for at := 0; at < len(sql); {
		n, comment := scanToken(sql[at:])
		switch {
		case n < 0:
			return out.String() + sql[copied:]
		case sql[at] == ';':
			finish()
		case !comment && !oneOf(sql[at], spaces):
			tokens, end = append(tokens, strings.ToLower(sql[at:at+n])), at+n
		}
		at += n
	}
	finish()
	return out.String() + sql[copied:]
}

// missingOption returns what a statement lacks, and how many bytes before its end that belongs. An incomplete statement
// gets nothing, so that it keeps its error.
func missingOption(tokens []string) (option string, back int) {
	const shortest = 7 // CREATE SUBSCRIPTION name CONNECTION 'text' PUBLICATION name
	if len(tokens) < shortest || tokens[0] != "create" || tokens[1] != "subscription" || !slices.Contains(tokens, "publication") {
		return "", 0
	}
	last, options := tokens[len(tokens)-1], slices.Index(tokens, "(")
	if options < 0 {
		if isName := isLetter(last[0]) || last[0] == '"'; isName && last != "with" {
			return " WITH (" + syncCommit + " = on)", 0
		}
		return "", 0
	}
	isNamed := slices.ContainsFunc(tokens[options:], func(t string) bool { return strings.Trim(t, `"`) == syncCommit })
	if last != ")" || isNamed || oneOf(tokens[len(tokens)-2][0], "(,=") {
		return "", 0
	}
	return ", " + syncCommit + " = on", len(")")
}
