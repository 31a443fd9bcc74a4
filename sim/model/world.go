// SPDX-License-Identifier: Apache-2.0

package model

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// World is a cluster and the bounds within which it is explored. Set, Witness and Outside have one bit for each container.
type World struct {
	Name    string
	Nodes   int
	Witness uint8 // the witnesses
	Set     uint8 // the durability set at the start; container 0, the first primary, must be in it
	Outside uint8 // the containers that are not members at the start

	Epochs    int    // the highest epoch
	Lag       int    // how many entries a node may be behind
	Crashes   int    // how often a PID 1 dies, in all
	Writes    int    // how often a client writes, in all
	Changes   int    // how often the durability set changes
	Reverts   int    // how often such a change is taken back or merged
	Wipes     int    // how often a volume is lost
	Conf      int    // how many members are removed; zero: members never change
	Rollbacks int    // how often a volume is set back to an older copy
	SameBoot  bool   // that copy may have been made in the node's current boot
	Evidence  bool   // nodes can have evidence of a death
	Suspend   bool   // a lapsed lease suspends Postgres, which doubles the states; otherwise it is killed at once
	Spares    bool   // gateways log in at standbys ahead of their promotion
	Reboots   bool   // one of the Crashes may also be a reboot of the primary's host, or a power cut
	Stops     bool   // the Crashes may also be planned stops, and the product decides on the Changes
	Skip      uint32 // kinds of actions that never happen, which makes the search for a known counterexample shorter
}

func (w World) String() string { return w.Name + ": " + w.bounds() }

func (w World) bounds() string {
	var s strings.Builder
	fmt.Fprintf(&s, "%d nodes, set of %d, epochs to %d, lag %d", w.Nodes, set(w.Set).count(), w.Epochs, w.Lag)
	for _, o := range []struct {
		n    int
		what string
	}{
		{w.Crashes, "crash"}, {w.Writes, "write"}, {w.Changes, "change of the set"}, {w.Reverts, "revert"}, {w.Wipes, "wipe"},
		{w.Conf, "removal"}, {w.Rollbacks, "rollback"},
	} {
		if o.n > 0 {
			fmt.Fprintf(&s, ", %d %s", o.n, o.what)
		}
	}
	if w.Evidence {
		s.WriteString(", evidence")
	}
	if w.Spares {
		s.WriteString(", spares")
	}
	if w.Reboots {
		s.WriteString(", reboots")
	}
	if w.Stops {
		s.WriteString(", planned stops")
	}
	if w.Suspend {
		s.WriteString(", suspension")
	}
	return s.String()
}

// New makes the model of a world for one mutant. Sound is the model with all its guards.
func New(w World, mut Mutant) *Model {
	m := &Model{World: w, mut: mut, cache: newStateCache(), sym: w.symmetry(), buf: make([]byte, 0, 1024)}
	m.want = 1<<violations - 1
	if row := mut.row(); row.Breaks != 0 {
		m.want = row.Breaks
	}
	return m
}

// initial is the start of every search: the primary, container A, serves, and the other members stream from it.
func (m *Model) initial() (*state, error) {
	st, err := m.genesisState()
	if err != nil {
		return nil, err
	}
	s := &state{length: 1, ackN: 1, observedN: 1, electedN: 1}
	s.left = budget{
		crashes: uint8(m.Crashes), writes: uint8(m.Writes), changes: uint8(m.Changes), reverts: uint8(m.Reverts),
		wipes: uint8(m.Wipes), conf: uint8(m.Conf), rollbacks: uint8(m.Rollbacks),
	}
	s.chain[0] = m.cache.intern(st)
	root := newRecord(1, 1)
	s.observed[0], s.electedWAL[0] = root, root
	p := m.newest(s)
	for i := range m.Nodes {
		n := &s.nodes[i]
		n.up, n.boot = 1, 1
		if m.Outside&(1<<i) != 0 {
			continue
		}
		n.promise = 1
		s.nodes[0].grants |= s.id(i).set()
		if !m.isDataNode(i) {
			continue
		}
		n.n, n.wal[0] = 1, root
		if i == 0 {
			n.pg, n.gate, n.restored, n.list, n.k = pgReadWrite, 1, 1, p.list, p.listK
			continue
		}
		n.pg, n.upstream, n.upstreamEpoch = pgRecovery, 1, 1
		s.nodes[0].ack[i] = 1
		s.nodes[0].flushed |= 1 << i
	}
	return s, nil
}

// program is what every node runs, so that the newest rules are in force.
var program = cluster.Program{Level: cluster.Level}

// genesisState is the replicated state at the start, made by the product's Genesis and Apply.
func (m *Model) genesisState() (*cluster.State, error) {
	var offers []cluster.Offer
	f := cluster.FormationSettings{Cluster: "model", LeaseMS: leaseMS, Mode: cluster.ModeQuorum}
	for i := range m.Nodes {
		if m.Outside&(1<<i) == 0 {
			f.Peers = append(f.Peers, nodeName(id(i)))
		}
	}
	for i := range m.Nodes {
		if m.Outside&(1<<i) == 0 {
			offers = append(offers, cluster.Offer{Name: nodeName(id(i)), Inc: id(i).inc(), Witness: !m.isDataNode(i), Settings: f, Program: program})
		}
	}
	st, err := cluster.Genesis(offers)
	if err != nil {
		return nil, fmt.Errorf("form %s: %w", m.Name, err)
	}
	do := func(c cluster.Command) {
		t, ev := cluster.Apply(st, 1, c)
		if ev[0].Kind == "rejected" && err == nil {
			err = fmt.Errorf("form %s: %s", m.Name, ev[0].Detail)
		}
		st = t
	}
	for _, o := range offers {
		do(cluster.Command{Register: &cluster.Register{Inc: o.Inc, Boot: bootOf(1), Program: program}})
	}
	do(cluster.Command{Initialized: &cluster.Initialized{From: 1, System: 1, Timeline: 1}})
	for i := 1; i < m.Nodes; i++ {
		if m.Set&(1<<i) == 0 || slices.Contains(st.D.Set, id(i).inc()) {
			continue
		}
		d := st.D.With(id(i).inc())
		do(cluster.Command{ChangeD: &cluster.ChangeD{Epoch: 1, D: d, Rule: "M320"}})
		do(cluster.Command{SettleD: &cluster.SettleD{Epoch: 1, From: 1, X: d}})
	}
	return st.Clone(), err
}
