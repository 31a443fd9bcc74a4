// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// The gateway adds a statement of its own to writes, a "probe", by which it can find their commits after a failover. In
// a simple query it is appended to the client's string. In the extended protocol a "label" follows it: a comment with
// the client's SQL, for pg_stat_activity. But code can read the text of the statement that runs it, and store it as an
// audit trigger does. A probe must not be part of that text then (PROTOCOL 17.7). This file finds such code. "Hazards"
// are flags for what a function may do, and the "catalog" has them for a whole database.

// readsText are the hazards of such code.
const readsText = readsQueryString | readsActivity

// textReaders are Postgres' own functions that return a statement's text.
var textReaders = []struct {
	name    string
	hazards hazard
}{
	{"current_query", readsQueryString},
	{"pg_stat_get_activity", readsText},
	{"pg_stat_get_backend_activity", readsText},
}

// textHazards returns the hazards of the textReaders and the views of pg_stat_activity that code names, even in a literal or
// a comment. c may be nil.
func (c *Catalog) textHazards(code string) (h hazard) {
	views := []string{"pg_stat_activity"}
	if c != nil && c.activity != nil {
		views = c.activity
	}
	separates := func(r rune) bool { return r < utf8.RuneSelf && !isLetter(byte(r)) && !isDigit(byte(r)) } // as the $ of a dollar quote does
	for word := range strings.FieldsFuncSeq(code, separates) {
		is := func(name string) bool { return len(word) == len(name) && strings.EqualFold(word, name) }
		if slices.ContainsFunc(views, is) {
			h |= readsText
		}
		for _, reader := range textReaders {
			if is(reader.name) {
				h |= reader.hazards
			}
		}
	}
	return h
}

// mayReadAnything reports whether nothing shows what a routine reads. Compiled code has the query string in a global variable.
//
// A C function is unknown unless it is immutable or of a known extension. Dynamic SQL (computesQuery) that may also
// leave any state (leavesUnlisted) is taken to run whatever text it is given.
func (r *routine) mayReadAnything(e routineEffects) bool {
	unknownCompiled := r.language == "c" && !r.transactional() && !slices.Contains(statelessExtensions, r.extension)
	runsItsInput := e.has(computesQuery) && e.has(leavesUnlisted) && !r.harmless()
	return unknownCompiled || runsItsInput
}

// mayReadQueryString reports whether a simple query could see a probe at the end of its string.
//
// knowsSchema is false while the catalog may be outdated, and the worst is assumed then.
func (s *Session) mayReadQueryString(sql []byte) bool {
	return !s.knowsSchema() || s.routines.has(readsQueryString) || s.routines.catalog.textHazards(borrow(sql)) != 0
}

// mayReadAtCommit reports whether a deferred trigger could see the label that follows a probe. After an Execute has ended, only
// pg_stat_activity has a statement's text.
func (s *Session) mayReadAtCommit() bool {
	return !s.knowsSchema() || (s.routines.has(defersTriggers) && s.routines.has(readsActivity))
}
