// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"errors"
	"slices"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/walmark"
)

// Major versions of Postgres. All images have the new one, and nothing changes before somebody requests an upgrade.
const (
	oldMajor = 17
	newMajor = 18
)

// describeAlternate describes the data directory beside the one in use.
func (v *volume) describeAlternate() cluster.Upgraded {
	if v.alternate == nil {
		return cluster.Upgraded{}
	}
	return cluster.Upgraded{System: v.alternate.system, Major: v.alternate.major, End: v.alternate.end(), RestoredTo: v.alternate.restoredTo}
}

// upgrade is PROTOCOL 20.5: pg_upgrade, or the copy of what it has made on another node.
func (j *job) upgrade() {
	l := j.l
	if j.t.Peer != 0 {
		j.later(5000, 60000, func() {
			l.terminatePostgres("stopped")
			j.later(50000, 500000, j.receiveUpgrade)
		})
		return
	}
	j.later(2000000, 6000000, func() {
		d := l.vol.pg
		if l.pg != nil || d.kind != cluster.DiskPresent {
			l.w.check.fail("20.5", "%s upgrades data that is in use", l.n.name)
		}
		if l.w.unreadSlot {
			j.finish(agent.Result{Untouched: true}, errors.New("a consumer is behind"))
			return
		}
		if l.w.chance(0.2) && !l.w.upgradeWorks { // it may have changed the files
			j.useUpData()
			j.finish(agent.Result{}, errors.New("pg_upgrade failed"))
			return
		}
		n := *d
		n.recs = append(slices.Clone(d.recs), walRecord{tl: j.t.Timeline, end: d.end().LSN&^(walSegment-1) + walSegment + 100, uid: l.w.nextUID()})
		n.flushed, n.controlTL, n.highest = len(n.recs), j.t.Timeline, j.t.Timeline
		n.system, n.major, n.stubsBelow = cluster.SystemID(l.w.rng.Uint64()>>1+1), newMajor, j.t.Timeline+1
		l.vol.alternate = &n
		j.useUpData()
		j.finish(agent.Result{Beside: l.vol.describeAlternate()}, nil)
	})
}

// useUpData is what pg_upgrade does to the data on which it runs, unless that is a copy (PROTOCOL 20.15).
func (j *job) useUpData() {
	if !j.t.Keep {
		*j.l.vol.pg = dataDir{kind: cluster.DiskInterrupted}
	}
}

func (j *job) receiveUpgrade() {
	l := j.l
	for _, o := range l.w.nodes {
		if o.vol.inc != j.t.Peer {
			continue
		}
		from, d := o.vol.alternate, l.vol.pg
		if o.life == nil || o.life.frozen || from == nil {
			break
		}
		if n := len(d.recs); n == 0 || n != len(from.recs)-1 || from.recs[n-1].uid != d.recs[n-1].uid {
			j.finish(agent.Result{}, errors.New("the data is not what was upgraded"))
			return
		}
		n := *from
		n.recs = slices.Clone(from.recs)
		l.vol.alternate = &n
		j.finish(agent.Result{Beside: l.vol.describeAlternate()}, nil)
		return
	}
	j.finish(agent.Result{}, errors.New("the node that has upgraded the data is gone"))
}

// restore is PROTOCOL 25.2. The target is what this node has when it begins.
func (j *job) restore() {
	v, w := j.l.vol, j.l.w
	n := *v.pg
	n.recs = append(slices.Clone(n.recs[:n.flushed]), walRecord{tl: j.t.Timeline, end: n.end().LSN&^(walSegment-1) + walSegment + 100, uid: w.nextUID()})
	n.flushed, n.controlTL, n.highest, n.stubsBelow = len(n.recs), j.t.Timeline, j.t.Timeline, j.t.Timeline+1
	n.system, n.restoredTo = cluster.SystemID(w.rng.Uint64()>>1+1), j.t.Request.RestoreTo
	v.alternate = nil
	j.later(1000000, 2000000, func() {
		if j.t.Request.MayLose {
			v.alternate = &n
		}
		j.finish(agent.Result{Beside: v.describeAlternate()}, nil)
	})
}

// keepRollbackCopy keeps the replaced data as the alternate data directory, if the task requests that.
func (j *job) keepRollbackCopy() {
	v := j.l.vol
	if j.t.Keep {
		old := *v.pg
		v.alternate = &old
	}
}

func (j *job) install() {
	l := j.l
	v := l.vol
	if j.t.Kind == agent.TaskDropAlternate {
		v.alternate = nil
		j.finish(agent.Result{}, nil)
		return
	}
	if l.pg != nil || v.alternate == nil || v.alternate.system != j.t.System {
		j.finish(agent.Result{}, errors.New("there is no such data, or postgres runs"))
		return
	}
	n := v.alternate
	v.alternate, n.restoredTo = nil, ""
	j.keepRollbackCopy()
	*v.pg = *n
	v.floor, v.mark = cluster.Position{}, walmark.Mark{}
	j.finish(l.inspectDataDir(), nil)
}
