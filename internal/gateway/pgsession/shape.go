// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"cmp"
	"errors"
	"hash/crc32"
	"slices"
)

// shape is what a client was told of a prepared statement, as checksums; zero: nothing. A driver remembers the types, and reads and writes values
// by them. Postgres keeps them as they are, also if a table changes. But the next server prepares the statement anew (PROTOCOL 16.13).
type shape struct {
	parameters, columns uint32
	answered            bool // a Describe was, perhaps by saying that there are no columns
}

var errShape = errors.New("a table has changed since one of its statements was prepared")

// question is a Describe whose answer is of interest.
type question struct {
	place int // among those of its group
	about *shape
}

// describes takes note of a Describe. That of a portal tells the columns of the statement that was bound last.
func (s *Session) describes(g *group, body []byte) {
	g.questions++
	if len(body) < 2 {
		return
	}
	if body[0] == 'S' {
		if p := s.known(text(body[1:])); p != nil && p.shape != nil && p.shape.parameters == 0 {
			g.open = append(g.open, question{g.questions, p.shape})
		}
		return
	}
	about := s.lastBound
	if about != nil && !about.answered && text(body[1:]) == s.lastPortal && !slices.ContainsFunc(g.open, func(q question) bool { return q.about == about }) {
		g.open = append(g.open, question{g.questions, about})
	}
}

// described takes a part of the answer to a Describe. Its last part tells the columns, or that there are none.
func (g *group) described(m message) {
	asked := len(g.open) > 0 && g.open[0].place == g.answers+1
	if asked {
		g.open[0].about.take(m)
	}
	if m.kind == 't' {
		return
	}
	if g.answers++; asked {
		g.open[0].about.answered, g.open = true, g.open[1:]
	}
}

// take keeps what a description says, unless that is known already. It reports whether the two agree.
func (s *shape) take(m message) bool {
	switch m.kind {
	case 't':
		sum := crc32.ChecksumIEEE(m.body) | 1
		s.parameters = cmp.Or(s.parameters, sum)
		return s.parameters == sum
	case 'T':
		sum := columns(m.body) | 1
		s.columns = cmp.Or(s.columns, sum)
		return s.columns == sum
	}
	return true // no columns, so no values. A FETCH has none while its cursor is not there
}

// columns is a checksum of the names and types in a RowDescription. The rest says where they come from, and in which format.
func columns(body []byte) (sum uint32) {
	const typeAt, typeEnd, size = 6, 10, 18 // behind each name
	for rest := body[min(2, len(body)):]; ; rest = rest[size:] {
		var name string
		if name, rest = cut(rest); len(rest) < size {
			return sum
		}
		sum = crc32.Update(sum, crc32.IEEETable, append([]byte(name), rest[typeAt:typeEnd]...))
	}
}

// told reports whether a client knows something of the statement.
func (s *shape) told() bool { return s != nil && s.parameters|s.columns != 0 }

// sameShapes returns a check for the descriptions with which a new server answers Restore. Each begins with the parameters.
func (s *Session) sameShapes() func(message) error {
	told := slices.DeleteFunc(slices.Clone(s.prepared), func(p prepared) bool { return !p.shape.told() })
	var now *shape // of the statement that is being described; nil: the columns are those of a query
	return func(m message) error {
		if m.kind == 't' && len(told) > 0 {
			now, told = told[0].shape, told[1:]
		}
		if now != nil && !now.take(m) {
			return errShape
		}
		if m.kind != 't' {
			now = nil
		}
		return nil
	}
}
