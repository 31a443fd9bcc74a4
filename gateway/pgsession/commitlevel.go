// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"
)

// On a single server, synchronous_commit = local and remote_write are as durable as on. In a cluster they do not wait
// for a standby's flush, so a failover could lose their commits. This file calls these two values "low". off is not
// one of them: its user has chosen to lose commits. Postgres does not report the setting, so (PROTOCOL 16.26.a):
//
//  1. The gateway asks for the value before the session's first write, and after anything that may have changed it. It
//     sets a low one to on. Postgres then waits by itself, and shows nobody the commit meanwhile.
//  2. It can do that only between transactions. Until then, and wherever a routine may lower the value, the responses
//     that may report a commit are held back until the WAL is replicated.
//
// The "catalog" is the gateway's summary of a database's routines, and their "hazards" are flags for what they may do.
// A "survey" is its query before a write, which also returns the value. A "batch" is the client's messages up to a Sync
// or a simple Query. Letters are message types: Q is Query, P Parse, B Bind and F FunctionCall.

// levelState is what the gateway knows of a session's synchronous_commit.
type levelState uint8

const (
	levelUnasked levelState = iota // it is the default, and the session has not written
	levelFit                       // it is not low
	levelSuspect                   // it may be low
	levelLow
)

// commitLevel follows the synchronous_commit of a session.
type commitLevel struct {
	state        levelState
	wasLowered   bool // the value was low, or may have been, at some time
	defaultIsFit bool // RESET ALL cannot make it low
	touched      bool // the client has named the setting, so an answer no longer shows the default

	// stores is set from a statement with the hazard storesCommit until its transaction has ended.
	stores bool
	// prepared has the hazards of all statements that the client has prepared, and that may so run without their text.
	prepared hazard
	// tail is the end of what was read of a long message with SQL, because a phrase may span two parts. It is nil
	// unless such a message is being sent.
	tail       []byte
	tailIsKept bool // that message is a Parse
}

// maxTailBytes is the longest phrase that is found across two parts of a message.
const maxTailBytes = 1 << 10

// start reads the StartupMessage, whose settings become the session's defaults.
func (l *commitLevel) start(startupMessage []byte) {
	h, _ := levelHazards(startupMessage)
	l.note(h & lowersCommit)
}

// note records that the client is about to run something with these hazards.
func (l *commitLevel) note(h hazard) {
	if h&lowersCommit != 0 {
		l.state, l.wasLowered = levelSuspect, true
	}
	l.stores = l.stores || h&storesCommit != 0
}

// learn records the value that the server has shown between two transactions.
func (l *commitLevel) learn(value string) {
	if value == "local" || value == "remote_write" {
		l.state, l.wasLowered, l.touched, l.defaultIsFit = levelLow, true, true, l.defaultIsFit && l.state == levelSuspect
		return
	}
	l.state, l.defaultIsFit = levelFit, l.defaultIsFit || !l.touched
}

// finishExchange takes the server's answer to the messages of CheckCommitLevel.
func (l *commitLevel) finishExchange(x exchange) {
	switch {
	case x.failed: // as by a cancel; the next message has the gateway try again
	case x.purpose == toRaiseLevel:
		l.state = levelFit
	case len(x.rows) == 1 && len(x.rows[0]) == 1:
		l.learn(x.rows[0][0])
	}
}

// serverLost expects the next server to get the client's settings, and not the gateway's. Its default is checked at
// the login: see CheckCommits.
func (l *commitLevel) serverLost() {
	if l.wasLowered {
		l.state = levelSuspect
	}
}

// finishBatch follows the session past its last outstanding batch, which has left the transaction in this status.
func (l *commitLevel) finishBatch(status byte) { l.stores = l.stores && status != txIdle }

// WatchCommitLevel reads a client's messages for what they may do to synchronous_commit. It precedes Forward.
func (s *Session) WatchCommitLevel(b []byte) {
	l := &s.level
	eachMessage(b, func(m message) {
		if l.state == levelUnasked && s.mayWrite(m) {
			l.state = levelSuspect
		}
		l.tail = nil
		switch m.kind {
		case 'Q', 'P':
			l.readSQL(sqlOf(m), m.kind == 'P')
			if m.long {
				l.tail, l.tailIsKept = slices.Clone(m.body[len(m.body)-maxTailBytes:]), m.kind == 'P'
			}
		case 'B':
			s.watchBind(m)
		}
	})
}

// WatchCommitLevelPart is WatchCommitLevel for a later part of a long message.
func (s *Session) WatchCommitLevelPart(b []byte) {
	l := &s.level
	if l.tail == nil {
		return
	}
	l.tail = append(l.tail, b...)
	l.readSQL(l.tail, l.tailIsKept)
	l.tail = l.tail[:copy(l.tail, l.tail[len(l.tail)-maxTailBytes:])]
}

// readSQL notes the hazards of SQL. kept means that the server keeps it as a prepared statement.
func (l *commitLevel) readSQL(sql []byte, kept bool) {
	h := l.hazardsOf(sql)
	if h != 0 && (kept || hasWord(borrow(sql), "prepare")) {
		l.prepared |= h
	}
	l.note(h)
}

func (l *commitLevel) hazardsOf(sql []byte) hazard {
	h, named := levelHazards(sql)
	l.touched = l.touched || named
	if l.touched && !l.defaultIsFit && hasWord(borrow(sql), "reset", "discard") {
		h |= lowersCommit
	}
	if l.prepared != 0 && hasWord(borrow(sql), "execute") {
		h |= l.prepared
	}
	return h
}

// watchBind notes the hazards of the statement that a Bind names, and of its parameters: set_config may get the
// setting's name from there.
func (s *Session) watchBind(m message) {
	l := &s.level
	if indexSyncCommit(m.body) >= 0 {
		l.touched = true
		l.note(lowersCommit)
	}
	if l.prepared == 0 && (l.defaultIsFit || !l.touched) {
		return
	}
	// After a limit was exceeded, the session's list of statements is no longer kept up to date.
	if p := s.boundBy(m); p != nil && p.message != nil && s.tracking == trackingAll {
		l.note(l.hazardsOf(sqlOf(firstMessage(p.message))))
	} else {
		l.note(l.prepared)
	}
}

// boundBy returns the statement that a Bind names, or nil.
func (s *Session) boundBy(m message) *preparedStatement {
	_, rest := cutCBytes(m.body)
	return s.lookupStatement(cBytes(rest))
}

// sqlOf returns the text in a Query or a Parse.
func sqlOf(m message) []byte {
	first, rest := cutCBytes(m.body)
	if m.kind == 'P' {
		return cBytes(rest)
	}
	return first
}

// sessionCommands write nothing, and drivers send them on connections that only read.
var sessionCommands = []string{"", "set", "show", "reset", "discard", "deallocate", "close", "listen", "unlisten", "rollback"}

// mayWrite reports whether a message is worth the question for the session's default. Most connections that only read
// are spared it.
func (s *Session) mayWrite(m message) bool {
	switch m.kind {
	case 'F':
		return true
	case 'B': // its Parse was judged too, but perhaps by an earlier catalog
		p := s.boundBy(m)
		return p != nil && p.verb.writes()
	case 'Q', 'P':
		return m.long || !writesNothing(sqlOf(m), s.routines.catalog)
	}
	return false
}

// CheckCommitLevel returns what has to be answered before a client's messages are forwarded, or nil. A low value takes
// two calls: one to find it, and one to raise it.
func (s *Session) CheckCommitLevel(next []byte) []byte {
	if !s.WantsCommitLevel(next) {
		return nil
	}
	if s.level.state == levelLow {
		s.own = exchange{readies: ownReadies, purpose: toRaiseLevel}
		return encodeOwn("SET synchronous_commit = on", nil, nil)
	}
	s.own = exchange{readies: ownReadies, purpose: toShowLevel}
	return encodeOwn("SHOW synchronous_commit", nil, nil)
}

// WantsCommitLevel reports whether CheckCommitLevel would return anything.
func (s *Session) WantsCommitLevel(next []byte) bool {
	// A replication connection does not take the extended query protocol.
	if s.level.state == levelFit || !s.Idle() || s.pinnedBy == PinReplication {
		return false
	}
	wanted, runs, synced := s.level.state != levelUnasked, false, false
	eachMessage(next, func(m message) {
		wanted, runs, synced = wanted || s.mayWrite(m), runs || oneOf(m.kind, "QBF"), m.kind == 'S'
	})
	onlyPrepares := synced && !runs // a survey may then answer the question
	return wanted && !onlyPrepares
}

// KnowsRoutines reports whether the session has a current catalog.
func (s *Session) KnowsRoutines() bool { return s.knowsSchema() }

// MayLowerCommits reports whether any routine may lower synchronous_commit, or store a value of it.
func (c *Catalog) MayLowerCommits() bool {
	return c.byName[anyRoutine].has(lowersCommit | storesCommit)
}

// DoubtLevel is DoubtCommits for commits that may not have waited at all. judged means that the session's catalog has
// every routine that could lower synchronous_commit.
func (s *Session) DoubtLevel(b []byte, judged bool) CommitDoubt {
	if s.routines.unjudged {
		s.judgeCalls()
	}
	doubt := NoDoubt
	switch {
	case s.Busy(), s.pinnedBy == PinReplication:
	case s.level.stores || s.routines.has(storesCommit):
		doubt = Stored
	case s.level.state >= levelSuspect || s.routines.has(lowersCommit):
		doubt = Lowered
	case !judged && s.mayHaveRunRoutines():
		doubt = Unjudged
	}
	if doubt == NoDoubt || s.tracking == trackingNothing { // then any response may be that of a commit
		return doubt
	}
	if len(s.batches) == 0 || !s.mayReportCommit(b) || s.batchWritesNothing() {
		return NoDoubt
	}
	return doubt
}

// mayHaveRunRoutines reports whether the session has named a routine, or may be firing a trigger.
func (s *Session) mayHaveRunRoutines() bool {
	writes := s.trace.tx.writes || slices.ContainsFunc(s.batches, func(bt *batch) bool { return bt.verbs.writes })
	return writes || len(s.routines.names) > 0 || s.routines.anyName
}

// batchWritesNothing reports whether all that is outstanding is a transaction that only reads, or changes settings.
// Those must go on while replication is stalled.
func (s *Session) batchWritesNothing() bool {
	if len(s.batches) != 1 || s.txStatus != txIdle {
		return false
	}
	if !slices.ContainsFunc(s.batches[0].effects, func(e effect) bool { return e.setting == "" && !e.isReset() }) {
		return true
	}
	sql, isQuery := s.outstandingQuery()
	if !isQuery {
		return false
	}
	if !s.knowsSchema() { // any name may be that of a new routine
		return len(callsIn([]byte(sql))) == 0
	}
	return !s.routines.catalog.callsVolatile([]byte(sql))
}
