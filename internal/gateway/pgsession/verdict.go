// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"slices"
)

// doubt is true also if the server goes on, and only the way to it has failed (PROTOCOL 16.5).
const doubt = "the primary has ended or is out of reach, and has not answered: look whether your change is there, or still runs, before you repeat it"

const (
	loss  = "the primary has ended or is out of reach, and this transaction is not committed"
	cause = ". The primary ended without warning while this statement ran, so the statement may be the cause, as by using up the memory: " +
		"ask `pgquorum explain` before you run it again"
)

// What a client is told when its server has ended. Its session goes on after an ERROR, and ends with a FATAL.
var (
	rolledBack = errorOf("ERROR", "40001", loss+": repeat it")
	overDoubt  = errorOf("FATAL", "08007", doubt)
)

// bad is the error for what a client has waited for. certain: it was rolled back. A statement that may have crashed the server does not
// get 40001, which asks for it again.
func bad(severity string, certain, crashed bool) []byte {
	switch {
	case certain && crashed:
		return errorOf(severity, "57P02", loss+cause)
	case certain:
		return errorOf(severity, "40001", loss+": repeat it")
	case crashed:
		return errorOf(severity, "08007", doubt+cause)
	}
	return errorOf(severity, "08007", doubt)
}

// Verdict is what the end of a server means for its client.
type Verdict struct {
	Tell  []byte // to the client, at once
	Again []byte // what the next server has to be asked at once: it was without effect
	Over  string // why the session ends, as that of a direct connection would; empty: it goes on
}

// End takes the end of the server. What the client has waited for is judged.
func (s *Session) End() Verdict {
	crashed := s.mayHaveCrashed()
	s.last, s.reset = nil, false
	if s.left && !s.Waiting() {
		return Verdict{Over: "its client has left"}
	}
	if why := s.binding(); why != "" {
		return s.cannotMove("it used "+why, crashed)
	}
	if s.changesSettings() && s.Doubtful() { // nobody knows which settings it has now
		return Verdict{Tell: bad("FATAL", false, crashed), Over: "it used " + perhaps}
	}
	s.pending = nil
	if s.state == open || s.state == failed && s.doomed == nil {
		s.doomed = rolledBack
	}
	s.rest()
	var again []byte
	if !crashed {
		again = s.again()
	}
	if s.runsScript() && (s.state != idle && s.begin == nil || again == nil && len(s.groups) > 0) {
		return Verdict{Tell: bad("FATAL", !s.Doubtful(), crashed), Over: "its client would go on after an error"}
	}
	if again != nil {
		if s.state == open && s.begin == nil {
			s.state = failed // the next server is put there, and answers ROLLBACK itself
		}
		for _, g := range s.groups {
			g.once = true // the client does not wait for one primary after another
		}
		s.wrote(len(again), true)
		return Verdict{Again: again}
	}
	if len(s.groups) == 0 {
		s.lost = s.state != idle && s.begin == nil // a failed one has lost its savepoints
		return Verdict{}
	}
	return s.answerAll(crashed)
}

// cannotMove ends a session that has something which no other server has.
func (s *Session) cannotMove(why string, crashed bool) Verdict {
	if doubtful := s.Doubtful(); doubtful || crashed {
		return Verdict{Tell: bad("FATAL", !doubtful, crashed), Over: why}
	}
	return Verdict{Tell: errorOf("FATAL", "57P01", "the primary has ended or is out of reach, and this session cannot go on: "+why), Over: why}
}

// answerAll tells the client what has become of each group that it waits for, with the messages that Postgres sends for one that fails.
func (s *Session) answerAll(crashed bool) (v Verdict) {
	s.begin, s.skips = nil, s.pipe.skipping
	if crashed && bytes.Equal(s.doomed, rolledBack) {
		s.doomed = bad("ERROR", true, crashed)
	}
	certain := true // what the last error has said
	for i, o := range s.fates() {
		g, begun, asked := s.groups[i], s.state != idle, s.pipe.giveUp()
		s.make(g)
		if s.state != failed || len(g.effects) > 0 {
			s.state = o.told(begun, g)
		}
		switch {
		case s.skips && !g.failed && certain && !o.certain: // the client takes it for discarded, and it may be committed
			return Verdict{Tell: bad("FATAL", false, crashed), Over: "it used " + tangled}
		case s.skips, g.failed, g.onlySync() && (i > 0 || !begun): // the client has its error, or has lost nothing
		default:
			why := bad("ERROR", o.certain, crashed)
			if s.doom(g, o, begun, why); asked == 0 {
				s.owed = why
				break
			}
			v.Tell, s.skips, certain = append(v.Tell, why...), oneOf(asked, extended), o.certain
		}
		if s.skips = s.skips && g.end != 'S'; g.whole() && !s.skips {
			v.Tell = s.ready(v.Tell)
		}
	}
	s.groups, s.pipe, s.held = nil, pipeline{}, 0
	return v
}

// doom keeps a group's error for a COMMIT that may follow. A doubt about an earlier group stays.
func (s *Session) doom(g *group, o fate, begun bool, why []byte) {
	if o.certain && s.doomed == nil || !o.certain && (begun || s.doomed != nil || slices.ContainsFunc(g.effects, func(e effect) bool { return e.kind != plain })) {
		s.doomed = why
	}
}

// notCommitted is called when a statement has come to its end. If that was the COMMIT of a transaction that has ended with its server, it
// returns the error for the client. Postgres only says ROLLBACK, and no error, because it has sent one before. But the gateway's error may
// have gone to a statement whose answer nobody reads: PHP sends DEALLOCATE in that way (PROTOCOL 16.12).
func (s *Session) notCommitted(g *group) []byte {
	switch {
	case s.doomed == nil || s.state == open || g.ran:
		return nil
	case oneOf(s.pipe.next(), readied) && len(g.effects) == 1 && g.effects[0].kind == commits: // also outside a transaction: some clients repeat a COMMIT that has failed
		g.refused = true
		return s.doomed
	case s.state == idle || len(g.effects) > 0 && (g.effects[0].kind == rolls || g.effects[0].back):
		return nil
	}
	s.over = true // the server goes on with what follows, which it would not do after an error
	return overDoubt
}

// ready ends an answer that the gateway has made up. After a transaction, settings that only that one had are taken back first, as Postgres does
// it: a pooler would hand them on.
func (s *Session) ready(tell []byte) []byte {
	if s.state == idle {
		for _, name := range slices.Sorted(maps.Keys(s.before)) {
			tell = s.announce(tell, name, s.before[name])
		}
		clear(s.before)
	}
	return append(tell, encode('Z', []byte{s.state})...)
}

// announce adds the message that tells the client of a setting's value.
func (s *Session) announce(tell []byte, name, value string) []byte {
	s.reported[name] = value
	return append(tell, encode('S', []byte(name+"\x00"+value+"\x00"))...)
}

// Over reports whether Hear has told the client that its session ends.
func (s *Session) Over() bool { return s.over }

// rest ends a group for whose answers the client does not wait, and whose statements it may run later.
func (s *Session) rest() {
	if len(s.groups) != 1 || !s.groups[0].idle() || s.pipe.next() != 0 {
		return
	}
	if s.make(s.groups[0]); find(s.groups[0].made, "") != nil {
		s.begin = nil // a BEGIN would end the statement without a name: the client repeats the transaction
	}
	s.groups, s.pipe, s.held = nil, pipeline{}, 0
}

// Last is the server's last word, if it has said why it ends this session.
func (s *Session) Last() []byte { return s.last }

// again is what was sent and may be sent to another server, because it had no effect: a transaction's first statements, ROLLBACK, and questions
// about statements that were not run. Nil: there is more, or the client has got a part of the answer.
func (s *Session) again() []byte {
	var all []byte
	begun := s.begin != nil
	for i, g := range s.groups {
		if i == 0 && s.state == open && !begun && (len(g.effects) == 0 || g.effects[0].kind != rolls) {
			return nil
		}
		harmless, open := g.harmless(begun)
		if g.once || g.answered || g.failed || !harmless {
			return nil
		}
		begun = open
		all = append(all, g.all...)
	}
	return all
}

// harmless reports whether a group has no effect without a later COMMIT: it is a ROLLBACK, or is in a transaction from its beginning. open: that
// transaction is open behind it.
func (g *group) harmless(begun bool) (harmless, open bool) {
	for i, e := range g.effects {
		switch {
		case e.kind == begins && !begun && i == 0:
			begun = true
		case e.kind == rolls && i == 0:
			begun = false
		case e.kind == plain && begun:
		default:
			return false, false
		}
	}
	return true, begun
}

// idle reports whether a group has run nothing, and is not whole: some drivers prepare a statement and
// ask for its types, and think before they run it.
func (g *group) idle() bool { return !g.whole() && !g.runs && !g.failed }

// names reports whether a group prepares a statement with a name. The next server gets that anyway.
func (g *group) names() bool {
	return slices.ContainsFunc(g.made, func(p prepared) bool { return p.name != "" })
}

// Doubtful reports whether something was sent that may have been committed.
func (s *Session) Doubtful() bool {
	for i, o := range s.fates() {
		if !o.certain && !s.groups[i].failed {
			return true
		}
	}
	return s.unsure
}

// fate is what became of a group that was not answered to its end.
type fate struct {
	certain bool // it was rolled back
	state   byte // of the transaction after it, if the server got that far
}

// told is the state of the transaction that the client is told. If what may have been a COMMIT stood among other words, it is a failed one: what
// follows must not be committed without the rest.
func (o fate) told(begun bool, g *group) byte {
	alone := len(g.effects) == 1 && g.effects[0].kind == commits
	discarded := g.failedAt != 0 && (g.failedAt != 'E' || len(g.effects) > 1) // perhaps also what would have ended the transaction
	if o.state == open || begun && (discarded || !o.certain && !alone) {
		return failed
	}
	return o.state
}

// fates judges all groups. What stands before a COMMIT in the same transaction is as doubtful as that.
func (s *Session) fates() []fate {
	all, state := make([]fate, len(s.groups)), s.state
	for i, g := range s.groups {
		all[i] = g.judge(state)
		state = all[i].state
	}
	for i := len(all) - 2; i >= 0; i-- {
		if all[i].state != idle && !all[i+1].certain {
			all[i].certain = false
		}
	}
	return all
}

// judge finds out what became of a group, as far as it alone shows. It is certain only that an open transaction without a COMMIT was
// rolled back.
func (g *group) judge(state byte) fate {
	if state == failed && g.failedAt != 0 && !g.ran { // its COMMIT or ROLLBACK was discarded
		return fate{true, failed}
	}
	ends, begun := plain, state != idle
	for i, e := range g.effects {
		if e.undoes && state == failed {
			state = open // if it went back to a savepoint, a COMMIT behind it counts
		}
		switch {
		case i == 0 && e.kind == begins && !begun:
			begun = true
		case ends != plain: // what follows begins anew
			ends = unclear
		default:
			ends = e.kind
		}
	}
	switch {
	case !begun && len(g.effects) == 0: // nothing was run
		return fate{true, idle}
	case begun && ends == plain && (state == failed || g.failed):
		return fate{true, failed}
	case begun && ends == plain:
		return fate{true, open}
	case begun && ends == rolls, state == failed && ends == commits:
		return fate{true, idle}
	}
	return fate{false, idle}
}

// Restore is what makes a new server like the last one. Each element is answered by one ReadyForQuery. Only the last one may fail, if fails
// is true: it does when the client is in a failed transaction.
func (s *Session) Restore() (steps [][]byte, fails bool) {
	for _, e := range s.settings {
		steps = append(steps, query(e.text))
	}
	var parses []byte
	for _, p := range s.prepared {
		if parses = append(parses, p.message...); p.shape.told() {
			parses = append(parses, encode('D', []byte("S"+p.name+"\x00"))...)
		}
	}
	if parses != nil {
		steps = append(steps, append(parses, encode('S', nil)...))
	}
	if s.state == failed { // not by a simple query, which would end the statement without a name
		return append(steps, query("BEGIN"), slices.Concat(s.unnamed.message, encode('D', []byte("Pthe_primary_has_ended\x00")), encode('S', nil))), true
	}
	if s.unnamed.message != nil { // some drivers prepare in one step and run in the next
		steps, fails = append(steps, slices.Concat(s.unnamed.message, encode('S', nil))), true
	}
	if s.begin != nil {
		steps, fails = append(steps, s.begin), false
	}
	return steps, fails
}

// lowered has a row if the user or the database has a synchronous_commit of its own with which commits do not wait for standbys. Whoever
// commits in this way has to see that the primary has changed.
const lowered = "SELECT FROM pg_catalog.pg_settings WHERE pg_catalog.current_setting('synchronous_commit') NOT IN ('on', 'remote_apply')" +
	" AND name = 'synchronous_commit' AND source IN ('client', 'user', 'database', 'database user', 'global')"

var errLowered = errors.New("its user or database has another synchronous_commit")

// Make makes a new server like the last one.
func (s *Session) Make(b *Server) error {
	steps, fails := s.Restore()
	steps = slices.Concat([][]byte{query(lowered)}, steps)
	if _, err := b.Write(slices.Concat(steps...)); err != nil {
		return err
	}
	same := s.sameShapes()
	for left := len(steps); left > 0; {
		said, part, err := b.Next()
		if err != nil {
			return err
		}
		if part {
			continue
		}
		each(said, func(m message) {
			switch m.kind {
			case 'D':
				if left == len(steps) && err == nil {
					err = errLowered
				}
			case 't', 'T', 'n':
				err = cmp.Or(err, same(m))
			case 'Z':
				left--
			case 'S':
				name, rest := cut(m.body)
				b.Reported[name] = text(rest)
			case 'E':
				if err == nil && (!fails || left > 1) {
					err = &Refused{bytes.Clone(m.all)}
				}
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func query(text string) []byte { return encode('Q', append([]byte(text), 0)) }

// mayDiffer are the reported settings that another server may have otherwise. The client is told. A driver relies on all others when it
// writes a statement.
var mayDiffer = []string{"server_version", "in_hot_standby", "default_transaction_read_only"}

// Compare finds out whether a restored server reports the same settings as the last one. tell is for the client; differs names a setting
// that makes it impossible to go on.
func (s *Session) Compare(now map[string]string) (tell []byte, differs string) {
	for _, name := range slices.Sorted(maps.Keys(now)) {
		before, changed := s.before[name]
		switch {
		case s.reported[name] == now[name]:
		case slices.Contains(mayDiffer, name), changed && before == now[name]: // the change was rolled back
			tell = s.announce(tell, name, now[name])
		default:
			return nil, name
		}
	}
	clear(s.before)
	return tell, ""
}
