// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"errors"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/fsm"
)

// pumpRaft carries out what raft has ready. Messages and applied entries take effect when raft's write is on disk.
// Until then raft does nothing else, and a crash may leave a part of the write.
func (l *container) pumpRaft() {
	if l.core == nil || l.saving || !l.core.HasReady() {
		return
	}
	from := len(l.events)
	out, ok, err := l.core.Ready()
	if l.exitIfOutdated(err) {
		return
	}
	if err != nil {
		if !errors.Is(err, errDisk) {
			l.w.check.fail("raft", "%s: %v", l.n.name, err)
			return
		}
		l.trace("raft: %v: PID 1 ends", err)
		l.end(false)
		return
	}
	if !ok {
		return
	}
	news := slices.Clone(l.events[from:])
	l.events = l.events[:from]
	l.saving = true
	l.afterLogWrite(func() {
		l.saving, l.ticked = false, false
		l.sendRaft(out.Messages)
		for _, e := range news {
			l.post(e)
		}
		if r := out.Role; r != nil {
			l.trace("raft: term %d leader %s %s", r.Term, l.w.nameOf(cluster.Incarnation(r.Leader)), r.Self)
			l.post(agent.RaftChanged{Term: r.Term, Leader: cluster.Incarnation(r.Leader)})
		}
		l.pumpRaft()
	})
}

func (l *container) pumpSoon() { l.after(byAgent, l.w.us(10, 50), l.pumpRaft) }

// afterLogWrite calls fn when raft's last write is on disk. If there was nothing to write, that is at once.
func (l *container) afterLogWrite(fn func()) {
	if l.vol.store.synced {
		l.fsync(byAgent, 200, 3000, fn)
		return
	}
	l.after(byAgent, l.w.us(10, 50), fn)
}

func (l *container) sendRaft(ms []*raftpb.Message) {
	for _, m := range ms {
		if b, err := raft.Encode(l.clusterID(), m); err == nil {
			l.w.net.send(l, cluster.Incarnation(m.GetTo()), frame{raft: b})
		}
	}
}

func (l *container) proposeConf(c cluster.MemberChange) {
	kind := raft.AddLearner
	switch c.Kind {
	case cluster.AddLearner:
	case cluster.AddVoter:
		kind = raft.AddVoter
	case cluster.Remove:
		kind = raft.Remove
	}
	_ = l.core.ProposeConf(raft.ConfChange{Type: kind, ID: uint64(c.Member.Inc), Context: c.Encode()})
	l.pumpSoon()
}

// stateChanged shows a new state to the checkers and to the machine.
func (l *container) stateChanged(c fsm.Change) error {
	if c.Command != nil && c.State != c.Old {
		l.w.check.command(l, c.Index, c.Old, c.State, *c.Command)
	}
	s := c.State
	if l.program.Level < nextLevel {
		s.Recovery = 0 // a field that it does not know
	}
	if me := s.Member(l.vol.inc); me != nil && me.Boot == l.boot {
		l.vol.boots = []cluster.Boot{me.Boot}
	}
	l.vol.alone = s.HasMajority([]cluster.Incarnation{l.vol.inc})
	l.w.check.applied(l, c.Index, s)
	if m := l.w.opt.Mutant; m != MutantNone {
		s = m.visibleState(s, l.vol.inc)
	}
	l.events = append(l.events, agent.Applied{Index: c.Index, State: s, Events: c.Events})
	return nil
}

// nextLevel is the level of the version after this one. That version has a new command, which counts up a new field of
// the state. The field is State.Recovery here, which nothing else sets.
const nextLevel = cluster.Level + 1

var countUp = []byte(`{"count_up":{}}`)

// proposeNextLevel is a careless node of the next version: it proposes its new command without asking whether that is
// in force.
func (l *container) proposeNextLevel() {
	_ = l.core.Propose(countUp)
	l.pumpRaft()
	l.after(byAgent, l.w.between(200*time.Millisecond, 2*time.Second), l.proposeNextLevel)
}

// apply is cluster.Apply of the program of this container.
func (l *container) apply(s *cluster.State, index uint64, c cluster.Command) (*cluster.State, []cluster.Event) {
	if l.program.Level == nextLevel && c == (cluster.Command{}) { // what this version reads of countUp
		if s.Level < nextLevel && l.w.opt.Mutant != MutantLevel {
			return s, []cluster.Event{{Kind: "rejected", Detail: "not in force"}}
		}
		s = s.Clone()
		s.Recovery++
		return s, []cluster.Event{{Kind: "count_up"}}
	}
	if m := l.w.opt.Mutant; m != MutantNone {
		return m.apply(s, index, c)
	}
	return cluster.Apply(s, index, c)
}
