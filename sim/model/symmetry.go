// SPDX-License-Identifier: Apache-2.0

package model

import (
	"encoding/binary"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// renaming gives each container the name of another one. Containers that are alike at the start can exchange their names,
// because the same can happen to each. Container A, the first primary, keeps its name.
type renaming [maxNodes]uint8

// symmetry has all renamings of a world.
type symmetry struct {
	all   []renaming
	index [3125]uint8     // of a renaming in all, by its number
	class [maxNodes]uint8 // containers of one class are alike at the start
}

// number reads a renaming as a number in base 5.
func (r renaming) number() int {
	n := 0
	for _, x := range r {
		n = n*maxNodes + int(x)
	}
	return n
}

func (r renaming) id(i id) id { return i - id(i.slot()) + id(r[i.slot()]) }

func (r renaming) set(s set) set {
	var t set
	s.each(func(i id) { t |= r.id(i).set() })
	return t
}

func (w World) symmetry() *symmetry {
	y := &symmetry{}
	for i := range maxNodes {
		y.class[i] = w.Witness>>i&1 | w.Set>>i&1<<1 | w.Outside>>i&1<<2
		if i == 0 || i >= w.Nodes {
			y.class[i] = 8 + uint8(i)
		}
	}
	var grow func(r renaming, used, i int)
	grow = func(r renaming, used, i int) {
		if i == maxNodes {
			y.index[r.number()] = uint8(len(y.all))
			y.all = append(y.all, r)
			return
		}
		for j := range maxNodes {
			if used&(1<<j) == 0 && y.class[i] == y.class[j] {
				r[i] = uint8(j)
				grow(r, used|1<<j, i+1)
			}
		}
	}
	grow(renaming{}, 0, 0)
	return y
}

// rename gives a replicated state other names.
func (r renaming) rename(s *cluster.State) *cluster.State {
	c := s.Clone()
	incs := func(in []cluster.Incarnation) []cluster.Incarnation {
		out := slices.Clone(in)
		for i, x := range out {
			out[i] = r.id(idOf(x)).inc()
		}
		slices.Sort(out)
		return out
	}
	for i := range c.Members {
		m := &c.Members[i]
		m.Inc = r.id(idOf(m.Inc)).inc()
		m.Name = nodeName(idOf(m.Inc))
	}
	slices.SortFunc(c.Members, func(a, b cluster.Member) int { return int(a.Inc) - int(b.Inc) })
	for i := range c.Configs {
		c.Configs[i].Voters = incs(c.Configs[i].Voters)
	}
	for i := range c.Epochs {
		c.Epochs[i].Primary = r.id(idOf(c.Epochs[i].Primary)).inc()
	}
	c.D.Set = incs(c.D.Set)
	if c.Pending != nil {
		c.Pending.Set = incs(c.Pending.Set)
	}
	return c
}

// renamed is the hash of a replicated state under the r-th renaming.
func (b *stateCache) renamed(n uint16, y *symmetry, r uint8) uint64 {
	p := &b.states[n]
	if p.hashes == nil {
		p.hashes = make([]uint64, len(y.all))
	}
	if p.hashes[r] == 0 {
		p.hashes[r] = hash(y.all[r].rename(p.state).Encode()) | 1
	}
	return p.hashes[r]
}

// signature is a hash of a node without everything that names other nodes.
func (n *node) signature() uint64 {
	c := *n
	c.list, c.grants, c.oldGrants, c.forgottenGrants, c.flushed, c.deadID, c.ack = 0, 0, 0, 0, 0, 0, [maxNodes]uint8{}
	c.upstream = min(c.upstream, 1)
	return hash(c.bytes())
}

// canonical hashes a state so that states which differ only in names have the same hash. It sorts the nodes by their
// signatures. Where signatures are equal, it tries every sequence and takes the smallest hash.
func (m *Model) canonical(s *state) uint64 {
	if len(m.sym.all) == 1 {
		return m.hashAs(s, 0)
	}
	var sig [maxNodes]uint64
	for i := 1; i < m.Nodes; i++ {
		sig[i] = s.nodes[i].signature()
	}
	best := ^uint64(0)
	for r := range m.sym.all {
		if m.sorts(&sig, &m.sym.all[r]) {
			best = min(best, m.hashAs(s, uint8(r)))
		}
	}
	return best
}

// sorts reports whether a renaming sorts the nodes of each class by their signatures.
func (m *Model) sorts(sig *[maxNodes]uint64, r *renaming) bool {
	for i := 1; i < m.Nodes; i++ {
		for j := i + 1; j < m.Nodes; j++ {
			if m.sym.class[i] == m.sym.class[j] && sig[i] != sig[j] && (sig[i] < sig[j]) != (r[i] < r[j]) {
				return false
			}
		}
	}
	return true
}

// hashAs hashes a state under one renaming.
func (m *Model) hashAs(s *state, index uint8) uint64 {
	r := &m.sym.all[index]
	buf := m.buf[:0]
	for _, n := range s.chain[:s.length] {
		buf = binary.LittleEndian.AppendUint64(buf, m.cache.renamed(n, m.sym, index))
	}
	buf = append(buf, s.bytes(0)[chainSize:]...)
	at := len(buf)
	buf = buf[:at+m.Nodes*nodeSize]
	for i := range m.Nodes {
		n := s.nodes[i]
		if index != 0 {
			o := n
			n.list, n.grants, n.oldGrants, n.forgottenGrants = r.set(n.list), r.set(n.grants), r.set(n.oldGrants), r.set(n.forgottenGrants)
			n.flushed = uint8(r.set(set(n.flushed)))
			if n.upstream != 0 {
				n.upstream = r[n.upstream-1] + 1
			}
			if n.deadID != 0 {
				n.deadID = uint8(r.id(id(n.deadID-1))) + 1
			}
			for j := range m.Nodes {
				n.ack[r[j]] = o.ack[j]
			}
		}
		copy(buf[at+int(r[i])*nodeSize:], n.bytes())
	}
	return hash(buf)
}
