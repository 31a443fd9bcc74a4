// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"regexp"
	"slices"
	"sync"
)

// Finds the responses that may report a commit which no standby has.
//
// A backend first commits locally, and then waits for its standbys. If a cancel ends that wait, Postgres warns, and
// reports success all the same. A failover could then lose a commit that the client believes in. So the gateway holds
// back such a response until the WAL is replicated. The warning is not enough to go by, because a client can turn it off.
//
// A "batch" is the client's messages up to a Sync or a simple Query, which the server answers with one ReadyForQuery.

// CommitDoubt is why a commit that Postgres reports as successful may not be replicated (PROTOCOL 16.26). A cancel
// ends the wait for synchronous replication with no more than a warning. For the first three, see commitlevel.go.
type CommitDoubt uint8

// The doubts, in ascending order.
const (
	NoDoubt         CommitDoubt = iota
	Unjudged                    // a routine may have lowered synchronous_commit, and no catalog tells yet
	Lowered                     // its synchronous_commit may have been local or remote_write
	Stored                      // it may also have stored a value of that setting, which the node has to raise first
	SlowAndUnwarned             // another session or a timeout had the time to cancel it, and no warning would tell
	Cancelled                   // a CancelRequest may have reached it, or Postgres has warned
)

// commitWatch is what a session knows of cancels.
type commitWatch struct {
	server     int  // how many servers the session has lost; a cancel for an earlier one no longer matters
	cancels    int  // on their way to the server
	cancelled  bool // there was one on this server
	warned     bool // Postgres has warned of a cancelled wait since the last call of WasWarned
	noWarnings bool // the client may have turned warnings off
}

func (w *commitWatch) serverLost() {
	w.server++
	w.cancels = 0
	w.cancelled = false
}

// lowMessagesPattern matches the name of the setting, and a value after it that leaves warnings on.
var lowMessagesPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`client[_-]min[_-]messages(?:\W+(?:to\W+)?(warning|notice|info|log|debug))?`)
})

func mayHideWarnings(text []byte) bool {
	return slices.ContainsFunc(lowMessagesPattern().FindAllSubmatch(bytes.ToLower(text), -1), func(found [][]byte) bool { return found[1] == nil })
}

// CancelSent records that a CancelRequest is on its way. It may hit any statement until delivered is called.
func (s *Session) CancelSent() (delivered func()) {
	s.commits.cancels++
	server := s.commits.server
	return func() {
		if server == s.commits.server {
			s.commits.cancels--
			s.doubtBatches(Cancelled)
		}
	}
}

func (s *Session) doubtBatches(d CommitDoubt) {
	s.commits.cancelled = s.commits.cancelled || d == Cancelled
	for _, bt := range s.batches {
		bt.commitDoubt = max(bt.commitDoubt, d)
	}
}

// DoubtCommits is called with backend messages before TrackBackend. Unless it returns NoDoubt, the client must not get them
// before the server's WAL is replicated. slow means that the server was silent for long before them.
func (s *Session) DoubtCommits(b []byte, slow bool) CommitDoubt {
	// The responses are those to a statement of the gateway's own.
	if s.Busy() {
		return NoDoubt
	}
	warns := warnsOfCancelledWait(b)
	// A backend that is terminated warns too, as after PGQUORUM_COMMIT_TIMEOUT, whose purpose is that reads go on.
	s.commits.warned = s.commits.warned || (warns && !bytes.Contains(b, []byte("\x00C57P01\x00")))
	if s.commits.cancels > 0 || warns {
		s.doubtBatches(Cancelled)
	} else if slow && s.mayCommitUnwarned() {
		s.doubtBatches(SlowAndUnwarned)
	}
	switch {
	case s.tracking == trackingNothing && s.commits.cancelled: // any response may be that of a commit
		return Cancelled
	case len(s.batches) == 0 || s.batches[0].commitDoubt == NoDoubt || !s.mayReportCommit(b):
		return NoDoubt
	}
	return s.batches[0].commitDoubt // later batches have no higher one
}

// ClearSlowDoubt withdraws SlowAndUnwarned if the session's present catalog gives no ground for it, and reports whether
// that has left no doubt.
func (s *Session) ClearSlowDoubt() bool {
	if len(s.batches) == 0 || s.batches[0].commitDoubt == Cancelled || s.mayCommitUnwarned() {
		return false
	}
	for _, bt := range s.batches { // later ones have no higher doubt than the first
		bt.commitDoubt = NoDoubt
	}
	return true
}

// LacksCatalog reports whether the session has never had a catalog.
func (s *Session) LacksCatalog() bool { return s.routines.catalog == nil }

// AsksForNoWarnings reports whether the client itself may have turned warnings off, whatever a catalog says.
func (s *Session) AsksForNoWarnings() bool { return s.commits.noWarnings }

// WasWarned reports whether DoubtCommits has seen the warning of a cancelled wait since the last call. Postgres sends
// that just before it shows the commit to other sessions.
func (s *Session) WasWarned() bool {
	warned := s.commits.warned
	s.commits.warned = false
	return warned
}

// AwaitsCancel reports whether a statement that the client has cancelled may still be unanswered.
func (s *Session) AwaitsCancel() bool { return s.Cancelled() || s.tracking == trackingNothing }

// AnswersGateway reports whether the server's next responses are not for the client.
func (s *Session) AnswersGateway() bool { return s.own.readies > 0 }

func warnsOfCancelledWait(b []byte) (warns bool) {
	const routine = "SyncRepWaitForLSN"
	if bytes.Contains(b, []byte(routine)) { // much faster than a walk over short rows
		eachMessage(b, func(m message) { warns = warns || (m.kind == 'N' && errorField(m.body, 'R') == routine) })
	}
	return warns
}

// mayCommitUnwarned reports whether the outstanding statements may commit, and a cancel of that go unnoticed.
func (s *Session) mayCommitUnwarned() bool { return s.mayLackWarnings() && !s.onlyQueries() }

// mayLackWarnings reports whether the session expects synchronous commits, and might not hear of a cancelled one.
func (s *Session) mayLackWarnings() bool {
	// Of the values of a synchronous_commit of its own, only off expects no replication.
	turnedOff := s.weakCommits && !s.level.wasLowered
	if turnedOff || s.pinnedBy == PinReplication {
		return false
	}
	// The catalog is the gateway's summary of the database's functions and defaults, either of which may raise
	// client_min_messages. judgeCalls applies it to the functions that the session has named.
	s.judgeCalls()
	c := s.routines.catalog
	mayBeOffByDefault := c == nil || c.noWarnings
	return s.commits.noWarnings || mayBeOffByDefault || s.routines.has(hidesWarnings)
}

var (
	queryCommands = []string{"select", "with", "values", "table", "show", "fetch", "explain", "copy"}
	writingWords  = []string{"insert", "update", "delete", "merge", "into", "create", "execute", "nextval", "setval"}
)

// onlyQueries reports whether the only outstanding statement names no write and no volatile routine. Queries must go on while
// replication is stalled. Without a catalog, any routine may be volatile.
func (s *Session) onlyQueries() bool {
	sql, isQuery := s.outstandingQuery()
	if s.LacksCatalog() {
		return isQuery && len(callsIn([]byte(sql))) == 0
	}
	return isQuery && !s.routines.catalog.callsVolatile([]byte(sql))
}

// outstandingQuery returns the only outstanding statement, and whether it names no write.
func (s *Session) outstandingQuery() (sql string, isQuery bool) {
	if len(s.batches) != 1 {
		return "", false
	}
	sql, _, _ = s.queryOf(s.batches[0])
	w := words(maskLiterals(skipComments(sql)).text)
	if len(w) == 0 || !slices.Contains(queryCommands, w[0]) {
		return sql, false
	}
	copiesElsewhere := w[0] == "copy" && !slices.Contains(w, "stdout")
	namesWrite := slices.ContainsFunc(w, func(word string) bool { return slices.Contains(writingWords, word) })
	return sql, !copiesElsewhere && !namesWrite
}

// mayReportCommit reports whether backend messages tell of the success of a batch that may have committed.
func (s *Session) mayReportCommit(b []byte) (reports bool) {
	const errorResponse, commandComplete, readyForQuery = 'E', 'C', 'Z'
	outcomes := s.batchOutcomes()       // one for each outstanding batch; it is certain if that cannot have committed
	if s.trace.probe.awaitsOwnReady() { // the first ReadyForQuery answers a query of the gateway's own
		outcomes = slices.Insert(outcomes, 0, batchOutcome{certain: true})
	}
	failed := s.batches[0].failed
	eachMessage(b, func(m message) {
		if m.kind == errorResponse {
			failed = true
		}
		tellsOfSuccess := m.kind == commandComplete || m.kind == readyForQuery
		if len(outcomes) == 0 || !tellsOfSuccess {
			return
		}
		if !failed && !outcomes[0].certain {
			reports = true
		}
		if m.kind == readyForQuery { // the next batch begins
			outcomes = outcomes[1:]
			failed = false
		}
	})
	return reports
}
