// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"
	"unsafe"
)

// Guesses from its text whether a statement writes. A transaction that does gets a "probe": a statement of the
// gateway's that makes its commit findable in the WAL, in case the server is lost before it answers. The "catalog"
// knows which of the database's functions are volatile, and so may write. A "batch" is the client's messages up to a
// Sync or a simple Query.

// verb is what a statement is expected to do. It decides where a probe is worth its cost and does no harm. A write that
// is taken for a read only stays in doubt.
type verb uint8

const (
	verbOther verb = iota
	verbBegin
	verbCommit
	verbRead
	verbWritingQuery // a query that names a write or a volatile routine
	verbDML          // INSERT, UPDATE, DELETE or MERGE
	verbUtility      // any other write: it may commit by itself, or begin a COPY
)

func (v verb) writes() bool { return v >= verbWritingQuery }

// verbOf judges a query string by its first statement, without allocation. c may be nil.
func verbOf(sql []byte, c *Catalog) verb {
	var buffer wordBuffer
	first, rest := buffer.cut(skipComments(borrow(sql)))
	switch string(first) {
	case "insert", "update", "delete", "merge":
		return verbDML
	case "with", "select", "values":
		if (first[0] == 'w' && hasWord(rest, "insert", "update", "delete", "merge")) || c.callsVolatile(sql) {
			return verbWritingQuery
		}
		return verbRead
	case "begin", "start":
		return verbBegin
	case "commit", "end":
		if !hasWord(rest, "prepared") {
			return verbCommit
		}
	case "create", "alter", "drop", "truncate", "copy", "grant", "revoke", "comment", "refresh", "execute", "call", "do":
		return verbUtility
	}
	return verbOther
}

// borrow returns b as a string, of which no part may outlive b.
func borrow(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// hasWord reports whether text has one of the words, even in a literal or a comment.
func hasWord(text string, wanted ...string) bool {
	var buffer wordBuffer
	for text != "" {
		word, rest := buffer.cut(text)
		if slices.ContainsFunc(wanted, func(w string) bool { return w == string(word) }) {
			return true
		}
		text = rest[min(1, len(rest)):]
	}
	return false
}

func (c *Catalog) callsVolatile(sql []byte) (calls bool) {
	if c != nil && len(c.volatile) > 0 {
		new(callScanner).scan(sql, func(h nameHash) { calls = calls || c.volatile[h] })
	}
	return calls
}

// batchVerbs sums up the statements of a batch.
type batchVerbs struct {
	bound   verb // of its latest Bind
	last    verb // of its latest Execute or Query
	writes  bool
	unusual bool // it executes more than queries, DML, BEGIN and COMMIT
	results bool // it has a response that the gateway could not make up

	boundOneRow bool // see insertsOneRow
	notOneRow   bool // it runs or describes more than one such statement
}

// trackVerbs tracks a message that trackRequest has added to a batch.
func (s *Session) trackVerbs(bt *batch, m message) {
	v := &bt.verbs
	oneRow := v.boundOneRow
	switch m.kind { // Query, FunctionCall, Execute or Describe
	case 'Q':
		v.last = verbOf(cBytes(m.body), s.routines.catalog)
		// There is an effect for each statement. Only the first of several was judged, and a later one may write.
		if len(bt.effects) > 1 && hasWord(borrow(m.body), writingWords...) {
			v.last = verbUtility
		}
		oneRow = v.last == verbDML && s.txStatus == txIdle && insertsOneRow(borrow(cBytes(m.body)))
	case 'F':
		v.last = verbUtility
	case 'E':
		v.last = v.bound
		if string(cBytes(m.body)) != s.lastPortal { // only the verb of the latest Bind is known
			v.last = verbOther
		}
	case 'D':
		// other means that it describes something else than the portal of the latest Bind.
		other := len(m.body) == 0 || m.body[0] != 'P' || string(cBytes(m.body[1:])) != s.lastPortal
		v.results, v.notOneRow = v.results || other || v.bound != verbCommit, v.notOneRow || other || !oneRow
		return
	default:
		return
	}
	v.notOneRow = v.notOneRow || !oneRow || v.writes
	v.writes, v.results = v.writes || v.last.writes(), v.results || v.last != verbCommit
	v.unusual = v.unusual || v.last == verbOther || v.last == verbUtility
}

// reviewVerbs judges the prepared queries by a new catalog.
func (s *Session) reviewVerbs() {
	for _, p := range s.prepared.byName {
		if p.verb == verbRead && s.routines.catalog.callsVolatile(p.message) {
			p.verb = verbWritingQuery
		}
	}
}
