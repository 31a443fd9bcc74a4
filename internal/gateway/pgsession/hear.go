// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"slices"
)

// Hear takes what the server says, and returns what the client gets of it. A word that ends the session is kept: it depends on why the
// server ends what it means for the client.
func (s *Session) Hear(b []byte) []byte {
	if last := farewell(b); last != nil && (len(s.groups) == 0 || !s.groups[0].answered) {
		s.last = bytes.Clone(last)
		return b[:0] // the client has not heard anything yet, so the next server may be asked the same
	}
	var out []byte // what the client gets for b[:from]
	from, at := 0, 0
	for at < len(b) {
		m := first(b[at:])
		if fatal(m) {
			s.last = bytes.Clone(m.all)
			break // nothing follows
		}
		if instead := s.hear(m); instead != nil {
			if out = slices.Concat(out, b[from:at], instead); s.over {
				return out
			}
			from = at + len(m.all)
		}
		at += len(m.all)
	}
	if out == nil {
		return b[:at]
	}
	return append(out, b[from:at]...)
}

func fatal(m message) bool {
	return m.kind == 'E' && slices.Contains([]string{"FATAL", "PANIC"}, field(m.body, 'V'))
}

// hear takes one message. It returns an error that the client gets in its place; nil: none.
func (s *Session) hear(m message) (instead []byte) {
	if !s.unsure {
		asked := s.pipe.next()
		if dropped, sure := s.pipe.hear(m); !sure || !s.regroup(m.kind, asked, dropped) {
			s.loseCount()
		}
	}
	if s.unsure {
		if s.over = s.doomed != nil; s.over { // its COMMIT would not be noticed, and look like a success
			return overDoubt
		}
		return nil
	}
	switch m.kind {
	case 'S':
		name, rest := cut(m.body)
		s.report(name, text(rest))
		return nil
	case 'A': // perhaps a function has asked for it
		s.bind("LISTEN")
		return nil
	case 'N':
		return nil
	}
	g := s.groups[0]
	switch m.kind {
	case 'Z':
		implicit := m.body[0] == open && g.staysImplicit(s.state)
		if s.done(g, m.body[0]); implicit {
			s.loseCount()
		}
	case 'E':
		g.failed = true
	case 'C':
		instead, g.ran = s.notCommitted(g), true
	case '1', '3':
		g.done++
	case 't', 'T', 'n':
		g.described(m)
	}
	g.answered, s.heard = true, true
	return instead
}

// staysImplicit reports whether a transaction that is open behind a group may have had no BEGIN. Postgres 18 leaves that of an Execute open
// behind a simple query, and calls it a block, although the next Sync ends it.
func (g *group) staysImplicit(before byte) bool {
	if g.end == 'S' || !g.executes {
		return false
	}
	begun := before != idle
	for _, e := range g.effects {
		begun = e.kind == begins || begun && e.kind == plain
	}
	return !begun
}

// regroup makes the groups end where the server will say ReadyForQuery, after it has said something about a message of the type asked.
// It reports whether it is still known what they do.
func (s *Session) regroup(said, asked byte, dropped int) bool {
	switch {
	case said == 'E' && oneOf(asked, extended):
		return s.skipToSync(asked, dropped)
	case dropped == 0:
	case asked == 'Q': // the rest is about Syncs that a COPY ignores
		s.drop(dropped)
	default:
		s.drop(dropped - 1)
		if s.groups[0].end = 0; len(s.groups) > 1 {
			if !s.groups[1].onlySync() {
				return false
			}
			s.drop(1)
			s.groups[0].end = 'S'
		}
	}
	return true
}

// skipToSync takes an error in the extended protocol. The oldest group now reaches to the next Sync, and nothing more of it is run.
func (s *Session) skipToSync(asked byte, dropped int) bool {
	g, last := s.groups[0], min(dropped, len(s.groups)-1)
	if g.failedAt = asked; asked == 'P' && !slices.ContainsFunc(g.made, func(p prepared) bool { return p.place == g.done+1 && p.name != "" }) {
		g.unnames = true // Postgres drops the old one before it reads the new one
	}
	unmade := slices.ContainsFunc(s.groups[:last+1], func(g *group) bool { return g.done < g.asked })
	s.drop(last)
	g.made = slices.DeleteFunc(g.made, func(p prepared) bool { return p.place > g.done })
	if g.end = 'S'; s.pipe.skipping {
		g.end = 0
	}
	// A later group may then run an older statement of the same name than the one that it was taken to run.
	return !unmade || !slices.ContainsFunc(s.groups[1:], func(g *group) bool { return g.borrows })
}

// drop forgets n groups behind the oldest one.
func (s *Session) drop(n int) {
	for _, g := range s.groups[1 : 1+n] {
		s.held -= g.held
	}
	s.groups = slices.Delete(s.groups, 1, 1+n)
}

// loseCount gives up following the session. From now on its messages are only passed on, and it ends with its server (PROTOCOL 16.16).
func (s *Session) loseCount() {
	s.Bind("messages whose answers the gateway cannot tell apart")
	s.unsure, s.groups, s.pipe, s.held = true, nil, pipeline{}, 0
	if s.state != failed {
		s.doomed = nil
	}
}

// report takes a setting that the server has reported.
func (s *Session) report(name, value string) {
	if _, known := s.before[name]; !known {
		s.before[name] = s.reported[name]
	}
	s.reported[name] = value
}

// farewell returns the message with which a server ends a session, if only acknowledgements of Parse and Bind, and descriptions, come before it.
// Postgres keeps those back until it has a row, or ends. Nil: something else comes first.
func farewell(b []byte) (last []byte) {
	for len(b) > 0 {
		m := first(b)
		switch {
		case fatal(m), m.kind == 'N' && field(m.body, 'R') == "quickdie": // another process of this Postgres has crashed. A function can raise any code, but not from there
			return m.all
		case !oneOf(m.kind, "12tTn"): // mostly the first one, so this costs nothing
			return nil
		}
		b = b[len(m.all):]
	}
	return nil
}
