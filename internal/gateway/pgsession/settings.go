// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"cmp"
	"slices"
)

// changed collects the settings that a group has changed. They count when their transaction has been committed.
func (s *Session) changed(g *group, before byte) {
	if g.failed && !g.ran && len(g.effects) == 1 {
		return
	}
	alone := len(g.effects) == 1 && !g.failed // an error behind a statement is like another one
	for _, e := range g.effects {
		switch {
		case e.forgets == statement, e.forgets == statements:
			if !g.failed {
				s.apply(e) // a rollback does not bring it back
			} else if g.ran {
				s.bind("DEALLOCATE in a pipeline")
			}
		case s.always: // no other server will need it
		case e.setting != "" || e.forgets != nothing:
			if s.pending = with(s.pending, e); sizeOf(s.pending) > settingsMax {
				s.Bind("very many settings")
				s.pending = nil
			}
		case e.undoes && len(s.pending) > 0:
			s.bind(perhaps)
		}
	}
	undone := g.failed || before == failed
	is := func(k kind) bool { return slices.ContainsFunc(g.effects, func(e effect) bool { return e.kind == k }) }
	switch {
	case len(s.pending) == 0:
	case !alone && slices.ContainsFunc(g.effects, func(e effect) bool { return e.forgets == everything }): // DISCARD ALL commits at once
		s.bind(cmp.Or(s.bound, perhaps))
	case is(unclear), !alone && (is(rolls) || (undone || s.state != idle) && is(commits)):
		s.bind(perhaps)
	case s.state == idle && !undone && !is(rolls):
		for _, e := range s.pending {
			s.apply(e)
		}
	}
}

const perhaps = "a setting that was perhaps rolled back"

func (s *Session) bind(why string) {
	if !s.always {
		s.bound, s.always = why, slices.Contains(lasting, why)
	}
}

// binding is why the session cannot go on at another server. What was not answered yet counts too.
func (s *Session) binding() string {
	why := s.bound
	for _, g := range s.groups {
		for _, e := range g.effects {
			why = cmp.Or(why, e.binds)
		}
	}
	if why == "" && s.mayHaveBegun() { // what the client sends next might be committed without the rest
		return tangled
	}
	return why
}

// mayHaveBegun reports whether something without an answer may have opened a transaction, although the client would be told that there is none.
func (s *Session) mayHaveBegun() bool {
	state := s.state
	for i, o := range s.fates() {
		g := s.groups[i]
		for j, e := range g.effects {
			if (e.kind == unclear || e.kind == begins && j > 0) && o.told(state != idle, g) == idle {
				return true
			}
		}
		state = o.state
	}
	return false
}

const tangled = "statements that do not show whether a transaction is open behind them"

// changesSettings reports whether a setting is changed by the open transaction, or by a statement without an answer.
func (s *Session) changesSettings() bool {
	return len(s.pending) > 0 || slices.ContainsFunc(s.groups, func(g *group) bool {
		return slices.ContainsFunc(g.effects, func(e effect) bool { return e.setting != "" || e.forgets != nothing })
	})
}

// apply takes note of a change that has been committed.
func (s *Session) apply(e effect) {
	switch e.forgets {
	case everything:
		s.settings, s.prepared = nil, nil
	case settings: // who the user is stays
		s.settings = slices.DeleteFunc(s.settings, func(o effect) bool { return o.setting != "role" && o.setting != "session_authorization" })
	case statements:
		s.prepared = nil
	case statement:
		s.forget(e.name)
	case nothing:
		s.settings = with(s.settings, e)
	}
	if sizeOf(s.settings) > settingsMax {
		s.bind("very many settings")
	}
}

// with adds a change, in place of an older one of the same setting.
func with(changes []effect, e effect) []effect {
	return append(slices.DeleteFunc(changes, func(o effect) bool { return e.setting != "" && o.setting == e.setting }), e)
}

func sizeOf(changes []effect) (bytes int) {
	for _, e := range changes {
		bytes += len(e.text) + 8
	}
	return bytes
}
