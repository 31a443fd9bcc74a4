// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"slices"
)

// How a client's transaction stands, as ReadyForQuery says it.
const (
	idle   = 'I'
	open   = 'T'
	failed = 'E'
)

const (
	againMax    = 8 << 10   // bytes of what may be repeated
	againGroups = 16        // that may be repeated
	settingsMax = 8 << 10   // bytes of the settings that a session has changed
	preparedMax = 256 << 10 // bytes of its prepared statements
	groupsMax   = 4096      // that wait for an answer; also of portals
	NameMax     = 63        // bytes of the name of a portal or a statement: Postgres knows no longer ones
	effectsMax  = 16        // of one prepared statement: Postgres takes only one that is not empty
	heldMax     = 4 << 20   // bytes that are remembered until there is an answer
)

// Session is what has to be known of a client's session when its server ends.
type Session struct {
	state  byte     // of its transaction, as the client knows it
	groups []*group // sent, and not answered to their end; the oldest first
	bound  string   // why it cannot go on at another server; empty: it can
	always bool     // not even DISCARD ALL changes that
	lost   bool     // its transaction has ended with its server, and the client does not know yet
	skips  bool     // what the client sends is left out until its next Sync, as after every error
	left   bool     // the client has said goodbye
	held   int      // see heldMax
	blind  bool     // it was more. Nothing is remembered since, so nothing is known of what the client runs
	begin  []byte   // the BEGIN of an open transaction in which nothing else was answered
	doomed []byte   // the error for a COMMIT of a transaction that has ended with its server; nil: there is no such one
	over   bool     // the client was told that its session ends
	last   []byte   // the server's last word, if that ends the session
	owed   []byte   // the error for the client's next message: it was in the middle of a group, and waited for nothing

	pipe    pipeline
	unsure  bool // which answers are to come. Nothing is followed since
	program program

	writes, written int  // to the server since it last had nothing to answer, and their bytes
	heard           bool // it has answered some of that
	reset           bool // its connection

	reported map[string]string   // settings that servers report, as the client knows them
	before   map[string]string   // what of them was otherwise before the open transaction
	settings []effect            // those that the client has changed, the last one last
	pending  []effect            // those that the open transaction has changed
	prepared []prepared          // in the order in which they were made
	unnamed  prepared            // the last one without a name
	portals  map[string][]effect // what happens when they are run, if that is anything

	lastPortal string // that was bound
	lastBound  *shape // of its statement
}

// group is what ends with one ReadyForQuery.
type group struct {
	effects  []effect
	all      []byte     // its messages, as long as they may be repeated
	begun    bool       // nothing but a BEGIN came before it in its transaction
	once     bool       // they may not: they may have had an effect, are too long, or were sent again already
	end      byte       // the type of its last message; zero: that was not sent yet
	answered bool       // the client has got a part of the answer
	failed   bool       // an error among it
	failedAt byte       // the type of the message that got it, if the rest was discarded
	ran      bool       // a statement has come to its end
	refused  bool       // it is a COMMIT that the gateway has answered with an error
	runs     bool       // the client has asked for more than to prepare and describe statements
	works    bool       // it has to do with a statement other than BEGIN and ROLLBACK
	executes bool       // it has an Execute
	borrows  bool       // it binds a statement that an earlier group has yet to prepare
	unnames  bool       // the statement without a name is gone after it
	messages int        // how many it has
	made     []prepared // or closed, in this order
	asked    int        // how much the client wants to make or close, also without a name
	done     int        // how much of that the server has confirmed
	held     int        // its part of Session.held

	questions int        // how often the client has sent Describe
	answers   int        // how many of these are answered
	open      []question // those whose answers are of interest
}

// NewSession is that of a client that is logging in.
func NewSession() *Session {
	return &Session{state: idle, reported: map[string]string{}, before: map[string]string{}, portals: map[string][]effect{}}
}

// Bind says that the session can never go on at another server.
func (s *Session) Bind(why string) { s.bound, s.always = why, true }

// Know takes the settings that the first server has reported.
func (s *Session) Know(reported map[string]string) { s.reported = reported }

// Full reports whether the client has asked so much that it has to wait for answers before it may go on.
func (s *Session) Full() bool { return len(s.groups) >= groupsMax }

// Waiting reports whether the server has something to answer.
func (s *Session) Waiting() bool { return len(s.groups) > 0 || s.unsure }

// Cancel notes that the client has cancelled what it waits for. No other server gets that.
func (s *Session) Cancel() {
	for _, g := range s.groups {
		g.never()
	}
}

// InTransaction reports whether a transaction is open, or something was sent that the server has not answered.
func (s *Session) InTransaction() bool { return s.state != idle || s.Waiting() }

// Mute reports whether Answer has to be asked first what a client's message needs.
func (s *Session) Mute() bool { return s.lost || s.skips || s.owed != nil }

// Answer takes messages of a client that has to learn that its transaction is lost. It returns what is left for the server, and the answer.
func (s *Session) Answer(b []byte) (left, tell []byte) {
	for len(b) > 0 && s.Mute() {
		m := first(b)
		if s.lost && s.takesBack(m) {
			s.lost, s.state = false, failed
			break // the next server will be in a failed transaction, and answers ROLLBACK itself
		}
		b = b[len(m.all):]
		switch {
		case s.skips && m.kind != 'S', copies(m), m.kind == 'H', m.kind == 'X':
		case s.skips:
			s.skips = false
			tell = s.ready(tell)
		case s.owed != nil:
			tell, s.owed = s.refuse(tell, m, s.owed), nil
		case m.kind == 'S':
			tell = s.ready(tell)
		case m.kind == 'C': // some drivers send this before a ROLLBACK
			if tell = append(tell, encode('3', nil)...); len(m.body) > 1 && m.body[0] == 'S' {
				s.forget(text(m.body[1:]))
			}
		default:
			s.lost, s.state = false, failed
			tell = s.refuse(tell, m, rolledBack)
		}
	}
	return b, tell
}

// refuse answers a message with an error, as Postgres would.
func (s *Session) refuse(tell []byte, m message, why []byte) []byte {
	if k := s.kindOf(m); k == commits || k == rolls {
		s.state = idle
	}
	if tell, s.skips = append(tell, why...), !oneOf(m.kind, readied); s.skips {
		return tell
	}
	return s.ready(tell)
}

func (s *Session) takesBack(m message) bool { return s.kindOf(m) == rolls }

// kindOf is what a message would do to the transaction, if it is one statement.
func (s *Session) kindOf(m message) kind {
	var all []effect
	switch m.kind {
	case 'Q':
		all = look(text(m.body))
	case 'P':
		_, rest := cut(m.body)
		all = look(text(rest))
	case 'B':
		_, rest := cut(m.body)
		all = s.known(text(rest)).does()
	}
	if len(all) != 1 {
		return plain
	}
	return all[0].kind
}

// Send takes note of what is about to be sent to the server. COPY data are no question: some drivers send them before the server has asked
// for them, and after it has refused them. It ignores those itself.
func (s *Session) Send(b []byte) {
	s.wrote(len(b), s.pipe.next() == 0)
	each(b, func(m message) {
		if m.kind == 'X' { // the server answers what came before, and ends
			s.left = true
		}
		if s.left || s.unsure {
			return
		}
		s.program.sends(m)
		n := len(s.groups)
		switch ignored, sure := s.pipe.send(m.kind); {
		case !sure:
			s.loseCount()
		case copies(m):
			if n > 0 {
				s.groups[n-1].never()
			}
		case ignored, m.kind == 'H' && (n == 0 || s.groups[n-1].whole()):
		default:
			s.note(m)
		}
	})
}

func copies(m message) bool { return m.kind == 'd' || oneOf(m.kind, copyEnds) }

func (s *Session) note(m message) {
	g := s.group()
	if g.messages++; oneOf(m.kind, readied) {
		g.end = m.kind
	}
	if s.blind {
		g.effects = []effect{{kind: unclear}}
		g.never()
		return
	}
	g.runs = g.runs || !oneOf(m.kind, "PDCH")
	was := g.size() + len(s.portals)
	switch m.kind {
	case 'Q':
		g.effects = append(g.effects, lookInto(m, m.body)...)
	case 'F':
		g.effects = append(g.effects, effect{})
	case 'P':
		if !s.prepares(g, m) {
			return
		}
	case 'B':
		if !s.binds(g, m) {
			return
		}
	case 'D':
		s.describes(g, m.body)
	case 'E':
		g.effects, g.executes = append(g.effects, s.runs(g, text(m.body))...), true
	case 'C':
		g.asked++
		if len(m.body) > 1 && m.body[0] == 'S' {
			g.made = append(g.made, prepared{name: text(m.body[1:]), place: g.asked})
		}
	}
	g.works = g.works || works(g.effects)
	g.remember(m)
	if n := len(g.effects); n > 2 && g.effects[n-1] == (effect{}) && g.effects[n-2] == (effect{}) { // they change nothing, and there may be a million
		g.effects = g.effects[:n-1]
	}
	if more := g.size() + len(s.portals) - was; more > 0 {
		g.held += len(m.all) + 100*more
		s.held += len(m.all) + 100*more
	}
	if s.held > heldMax {
		s.goBlind(g, "very much without an answer")
	}
}

// prepares takes note of a statement that is prepared. Its false means that it was too much.
func (s *Session) prepares(g *group, m message) bool {
	name, rest := cut(m.body)
	if len(name) > NameMax {
		s.goBlind(g, "a very long name")
		return false
	}
	g.asked++
	if last := len(g.made) - 1; name == "" && last >= 0 && bytes.Equal(g.made[last].message, m.all) {
		return true // drivers prepare the same statement again for each row
	}
	p := prepared{name: name, effects: lookInto(m, rest), place: g.asked}
	if g.works = g.works || works(p.effects); name != "" {
		p.shape = &shape{}
	}
	if m.long { // nobody can prepare it again
		g.effects = append(g.effects, p.effects...)
	} else {
		p.message = bytes.Clone(m.all)
	}
	if old := s.known(name); name != "" && old != nil && old.message != nil { // this one is refused, and the old one may be run
		p.effects = slices.Concat(p.effects, old.effects, []effect{{kind: unclear}})
	}
	if len(p.effects) > effectsMax {
		p.effects = []effect{{kind: unclear, binds: "a prepared statement of very many parts"}}
	}
	g.made = append(g.made, p)
	return true
}

// binds takes note of a portal. Its false means that it was too much.
func (s *Session) binds(g *group, m message) bool {
	portal, rest := cut(m.body)
	if len(portal) > NameMax || len(s.portals) >= groupsMax {
		s.goBlind(g, "very many portals")
		return false
	}
	p := s.known(text(rest))
	if s.lastPortal, s.lastBound = portal, nil; p != nil {
		s.lastBound = p.shape
	}
	all := p.does()
	g.works = g.works || works(all)
	g.borrows = g.borrows || len(s.groups) > 1 && p != s.confirmed(text(rest)) && find(g.made, text(rest)) == nil
	if slices.ContainsFunc(all, func(e effect) bool { return len(e.text) > NameMax*16 }) { // a portal lives as long as its transaction
		all = []effect{{kind: unclear, binds: "a very long setting"}}
	}
	if slices.Equal(all, []effect{{}}) {
		delete(s.portals, portal)
	} else {
		s.portals[portal] = all
	}
	return true
}

// runs is what happens when a portal is run.
func (s *Session) runs(g *group, portal string) []effect {
	all := s.portals[portal]
	switch {
	case all == nil:
		return []effect{{}}
	case all[0].kind == begins && slices.ContainsFunc(g.made, prepared.other): // if that one is refused, the BEGIN is left out
		return []effect{{kind: unclear}}
	}
	return all
}

// goBlind ends the memory for what the client does: it is too much. From now on anything may have happened.
func (s *Session) goBlind(g *group, why string) {
	s.blind = true
	g.effects = []effect{{kind: unclear}}
	g.never()
	s.Bind(why)
}

func (g *group) whole() bool { return g.end != 0 }

func (g *group) onlySync() bool { return g.end == 'S' && g.messages == 1 }

func (g *group) size() int { return len(g.made) + len(g.effects) + len(g.open) }

// remember keeps the messages of a group that may be repeated.
func (g *group) remember(m message) {
	harmless, _ := g.harmless(g.begun)
	if g.once || m.long || len(g.all)+len(m.all) > againMax || !harmless {
		g.never()
		return
	}
	g.all = append(g.all, m.all...)
}

func (g *group) never() { g.once, g.all = true, nil }

// group is the one to which the client's next message belongs.
func (s *Session) group() *group {
	n := len(s.groups)
	if n > 0 && !s.groups[n-1].whole() {
		return s.groups[n-1]
	}
	g := &group{begun: n == 0 && s.begin != nil}
	if 0 < n && n < againGroups {
		_, g.begun = s.groups[n-1].harmless(s.groups[n-1].begun)
	}
	s.groups = append(s.groups, g)
	return g
}

// lookInto is look for a text that may be cut off.
func lookInto(m message, body []byte) []effect {
	if m.long {
		return []effect{{kind: unclear, binds: "a very long statement"}}
	}
	return look(text(body))
}

// done takes the end of a group's answer.
func (s *Session) done(g *group, state byte) {
	before := s.state
	s.state, s.begin = state, nil
	if !g.refused && (g.ran || len(g.effects) > 0 && (before != failed || state != failed)) {
		s.doomed = nil
	}
	if before == idle && state == open && len(g.effects) == 1 && !g.names() && !slices.ContainsFunc(g.made, prepared.other) { // so it is a BEGIN, and nothing else
		s.begin = g.all
	}
	s.groups = s.groups[1:]
	s.held -= g.held
	g.unnames = g.unnames || g.end == 'Q'
	s.make(g)
	for _, e := range g.effects {
		if e.forgets == everything && !g.failed && !s.always {
			s.bound = ""
		}
		if e.binds != "" {
			s.bind(e.binds)
		}
	}
	if g.names() && slices.ContainsFunc(g.effects, func(e effect) bool {
		return e.forgets > statement || e.forgets == statement && find(g.made, e.name) != nil
	}) {
		s.bind("DEALLOCATE in a pipeline") // which of its statements are left depends on their order
	}
	s.changed(g, before)
	if state == idle {
		s.pending = nil
		clear(s.before)
	}
	if state != open && len(s.groups) == 0 {
		clear(s.portals)
	}
}
