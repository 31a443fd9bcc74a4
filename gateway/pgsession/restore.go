// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"
)

// Makes a client's session again on the next server, before the client gets to use it. It sends, in this order:
//
//  1. the committed settings, and the named prepared statements;
//  2. LISTEN, if the session listens and can have missed no notification;
//  3. the unnamed statement, and the transaction that the client believes to be in. That is a BEGIN if it has seen no
//     data yet. If it was told that its transaction has failed, one is begun and made to fail, so that its ROLLBACK
//     works as usual.
//
// The client sees none of the responses. Letters are message types: from the server, E is ErrorResponse, Z
// ReadyForQuery, A NotificationResponse and S ParameterStatus, and t, T and n answer a Describe (D).

// RestoreSteps returns the messages that recreate the session on a new server. One ReadyForQuery answers each step. If fails
// is true the last step may fail, as it must to recreate a failed transaction.
func (s *Session) RestoreSteps() (steps [][]byte, fails bool) {
	steps, fails = s.finalSteps()
	return append(s.stateSteps(), steps...), fails
}

// finalSteps are the steps that follow stateSteps.
func (s *Session) finalSteps() (steps [][]byte, fails bool) {
	if s.MovesListener() {
		steps = append(steps, encodeQuery("LISTEN "+strings.Join(s.listener.channels, "; LISTEN ")))
	}
	// The transaction fails by a Describe of a portal that does not exist. A simple query would destroy the unnamed
	// statement.
	if s.txStatus == txFailed {
		return append(steps, encodeQuery("BEGIN"), slices.Concat(s.unnamed.message, encode('D', []byte("Pthe_primary_has_ended\x00")), encode('S', nil))), true
	}
	if s.unnamed.message != nil { // some drivers prepare in one round trip and execute in the next
		steps, fails = append(steps, slices.Concat(s.unnamed.message, encode('S', nil))), true
	}
	if s.begin != nil {
		steps, fails = append(steps, s.begin), false
	}
	return steps, fails
}

// stateSteps are the steps that restore settings and named statements.
func (s *Session) stateSteps() (steps [][]byte) {
	for _, e := range s.settings {
		steps = append(steps, encodeQuery(e.sql))
	}
	if len(s.prepared.byName) == 0 {
		return steps
	}
	context := s.parseContext()
	if len(s.reportedBeforeTx) > 0 { // the values are those of a lost transaction
		context = ""
	}
	return append(steps, encodeStatements(s.prepared.oldestFirst(), context))
}

// encodeStatements returns a step that prepares statements, each under the settings by which its text was first read,
// such as DateStyle. context is the server's present parseContext. Statements whose types the client knows are also
// described.
func encodeStatements(all []*preparedStatement, context string) (parses []byte) {
	for _, p := range all {
		if p.context != context {
			context, parses = p.context, append(parses, encodeRun("", p.context, nil, nil)...)
		}
		parses = append(parses, p.encodeParse(p.name)...)
		if p.signature.isKnown() {
			parses = append(parses, encode('D', []byte("S"+p.name+"\x00"))...)
		}
	}
	if bytes.Contains(parses, executeUnnamed) { // encodeRun has left the unnamed statement behind
		parses = append(parses, encode('C', []byte("S\x00"))...)
	}
	return append(parses, syncMessage...)
}

// weakCommitQuery returns a row if the role or database sets synchronous_commit so that commits do not wait for
// standbys. Such a client must notice the failover.
const weakCommitQuery = "SELECT FROM pg_catalog.pg_settings WHERE pg_catalog.current_setting('synchronous_commit') NOT IN ('on', 'remote_apply')" +
	" AND name = 'synchronous_commit' AND source IN ('client', 'user', 'database', 'database user', 'global')"

var errWeakCommit = errors.New("its role or database lowers synchronous_commit")

// CheckCommits is the first exchange with a new server. It finds out for Replay whether commits wait for standbys. Only
// an unusual value costs the backend a query plan.
func (s *Server) CheckCommits() error {
	x, err := runOwn(s, encodeQuery("SHOW synchronous_commit"), 1)
	x.rows = slices.DeleteFunc(x.rows, func(r []string) bool { return slices.Contains(r, "on") || slices.Contains(r, "remote_apply") })
	if err == nil && (x.failed || len(x.rows) > 0) {
		x, err = runOwn(s, encodeQuery(weakCommitQuery), 1)
	}
	s.commits = commitsFit
	if len(x.rows) > 0 {
		s.commits = commitsWeak
	}
	if err == nil && x.failed {
		err = errors.New("the server does not show synchronous_commit")
	}
	return err
}

// AllowWeakCommits is for a session that can have lost no commit.
func (s *Server) AllowWeakCommits() { s.mayBeWeak = true }

// commitCheck is the result of CheckCommits.
type commitCheck uint8

const (
	commitsUnchecked commitCheck = iota
	commitsFit
	commitsWeak
)

// Replay recreates the session's state on a new server.
func (s *Session) Replay(b *Server) error {
	if b.commits == commitsUnchecked {
		if err := b.CheckCommits(); err != nil {
			return err
		}
	}
	if b.commits == commitsWeak && !b.mayBeWeak {
		return errWeakCommit
	}
	if b.commits == commitsWeak { // the default may have been lowered since the session's last login
		s.level.note(lowersCommit)
		s.level.defaultIsFit = false
	}
	if err := s.replayState(b); err != nil {
		return err
	}
	steps, fails := s.finalSteps()
	return runSteps(b, steps, func(step int, m message) error {
		if fails && step == len(steps)-1 {
			return nil
		}
		return refuseErrors(step, m)
	})
}

// replayState runs stateSteps. A statement that no longer fits its tables does not fail it.
func (s *Session) replayState(b *Server) error {
	s.stale = staleStatements{}
	all := s.prepared.oldestFirst()
	for _, p := range all {
		p.stale = notStale
	}
	// same compares each description with the types that the client was told. If a statement differs or fails, sortOut
	// prepares them one by one, and gives each such "stale" one a placeholder that fails when it is used.
	same, fit := signatureCheck(all), true
	err := runSteps(b, s.stateSteps(), func(step int, m message) error {
		if step < len(s.settings) || (m.kind == 'E' && isTransient(m)) {
			return refuseErrors(step, m)
		}
		fit = fit && m.kind != 'E' && same(m) == nil
		return nil
	})
	if err != nil || fit {
		return err
	}
	return s.stale.sortOut(b, all)
}

func refuseErrors(_ int, m message) error {
	if m.kind == 'E' {
		return &RefusedError{bytes.Clone(m.all)}
	}
	return nil
}

// runSteps sends steps together, and has their errors and descriptions checked.
func runSteps(b *Server, steps [][]byte, check func(step int, m message) error) error {
	if len(steps) == 0 {
		return nil
	}
	// The server stops reading while its responses are unread. A failed write fails the read too.
	go func() { _, _ = b.Write(slices.Concat(steps...)) }()
	for step := 0; step < len(steps); {
		msgs, part, err := b.Next()
		if err != nil {
			return err
		}
		if part {
			continue
		}
		eachMessage(msgs, func(m message) {
			switch m.kind {
			case 't', 'T', 'n', 'E':
				err = cmp.Or(err, check(min(step, len(steps)-1), m)) // a FATAL error may follow the last one
			case 'Z':
				step++
			case 'A':
				err = cmp.Or(err, errMissedNotifications)
			case 'S':
				b.recordParameter(m.body)
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// mayDiffer are the reported parameters that may differ on the new server; the client is notified. Drivers rely on all
// others to build statements.
var mayDiffer = []string{"server_version", "in_hot_standby", "default_transaction_read_only"}

// CompareParameters compares a restored server's parameters with those that the client knows. toClient holds
// ParameterStatus messages for the client. differs names a parameter that prevents resuming.
func (s *Session) CompareParameters(now map[string]string) (toClient []byte, differs string) {
	for _, name := range slices.Sorted(maps.Keys(now)) {
		before, changed := s.reportedBeforeTx[name]
		switch {
		case s.reported[name] == now[name]:
		case slices.Contains(mayDiffer, name), changed && before == now[name]: // the change was rolled back
			toClient = s.appendParameter(toClient, name, now[name])
		default:
			return nil, name
		}
	}
	clear(s.reportedBeforeTx)
	return toClient, ""
}
