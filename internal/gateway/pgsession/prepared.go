// SPDX-License-Identifier: Apache-2.0

package pgsession

import "slices"

// prepared is a statement that can be run later.
type prepared struct {
	name    string
	effects []effect
	message []byte // nil: it was closed
	shape   *shape // nil: it has no name
	place   int    // among what its group makes and closes
}

// known is what a name stands for: a statement that was prepared, perhaps in the same group, or closed; nil: it was made by PREPARE, or not
// at all.
func (s *Session) known(name string) *prepared {
	for _, g := range slices.Backward(s.groups) {
		if p := find(g.made, name); p != nil {
			return p
		}
	}
	return s.confirmed(name)
}

// confirmed is known without what the server has yet to answer.
func (s *Session) confirmed(name string) *prepared {
	if name == "" {
		return &s.unnamed
	}
	return find(s.prepared, name)
}

// does is what happens when it is run. A statement that is not known may do anything.
func (p *prepared) does() []effect {
	if p != nil {
		return p.effects
	}
	return []effect{{kind: unclear}}
}

func find(all []prepared, name string) *prepared {
	for i, p := range slices.Backward(all) {
		if p.name == name {
			return &all[i]
		}
	}
	return nil
}

// make takes note of the statements that a group has prepared or closed.
func (s *Session) make(g *group) {
	for _, p := range g.made {
		if p.place > g.done {
			break
		}
		if p.name == "" {
			s.unnamed = p
			continue
		}
		s.forget(p.name)
		if p.message != nil {
			s.prepared = append(s.prepared, p)
		}
	}
	if g.unnames {
		s.unnamed = prepared{}
	}
	if len(g.made) == 0 {
		return
	}
	size := 0
	for i := range s.prepared {
		if size += len(s.prepared[i].message); size > preparedMax {
			s.bind("very many prepared statements")
			s.prepared[i].message = nil
			if sizeOf(s.prepared[i].effects) > 1<<10 { // they have the text too
				s.prepared[i].effects = []effect{{kind: unclear}}
			}
		}
	}
	if len(s.prepared) > groupsMax {
		s.bind("very many prepared statements")
		s.prepared = s.prepared[:groupsMax] // what is not known may do anything
	}
}

func (s *Session) forget(name string) {
	s.prepared = slices.DeleteFunc(s.prepared, func(p prepared) bool { return p.name == name })
}

// other reports whether it is something else than a BEGIN.
func (p prepared) other() bool { return p.effects != nil && p.effects[0].kind != begins }
