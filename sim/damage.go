// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/agent/form"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/walmark"
)

// pageSet has a bit for each page.
type pageSet uint8

// scrubRecord is what the scrubber keeps on the volume (PROTOCOL 24.3).
type scrubRecord struct {
	left     time.Duration // of the scrub that is due
	found    pageSet
	repaired bool
}

const scrubTick = 100 * time.Millisecond

func (n *node) beginScrub() { n.vol.scrub.left = n.w.between(scrubTick, 3*time.Second) }

// orderScrub imitates the shell's scrubber.
func (l *container) orderScrub(o agent.ScrubOrder) {
	if o.Copy != l.scrubOrder.Copy {
		l.vol.scrub = scrubRecord{repaired: o.Repair}
	}
	if o.Pass != l.scrubOrder.Pass {
		l.n.beginScrub()
	}
	l.scrubOrder = o
}

func (l *container) scrub() {
	r, o := &l.vol.scrub, l.scrubOrder
	if o.Run && l.vol.pg.working {
		l.w.check.fail("24.3", "%s scrubs a directory that is being rewound", l.n.name)
	}
	if o.Run {
		r.found &= l.vol.pg.rotten
	}
	if o.Run && r.left > 0 {
		r.left -= scrubTick
		if r.left <= 0 {
			r.found = l.vol.pg.rotten
		}
	}
	seen := agent.ScrubSeen{Pass: o.Pass, Copy: o.Copy, Running: r.left > 0}
	if r.found != 0 {
		seen.Damage, seen.Recurred = cluster.Pages{{File: "base/5/16384", Block: uint32(r.found)}}, r.repaired
	}
	l.post(seen)
	l.after(byAgent, scrubTick, l.scrub)
}

// copyData ends a clone, which has the pages of its source, or a rewind, which keeps its own.
func (j *job) copyData(source *dataDir) {
	d, rotten := j.l.vol.pg, source.rotten
	if j.t.Kind == agent.TaskRewind {
		rotten = d.rotten
	}
	if j.t.Repair && rotten != 0 {
		j.l.w.check.fail("24.5", "%s is repaired from a damaged copy", j.l.n.name)
	}
	j.keepRollbackCopy()
	d.copyFrom(source)
	d.rotten = rotten
	j.l.vol.mark = walmark.Mark{}
}

// awaitSuccession starts a container whose raft log is corrupt (PROTOCOL 24.8).
func (l *container) awaitSuccession() {
	l.forming = &forming{succession: &form.Succession{}}
}

func (l *container) hearWithoutLog(e cluster.Envelope) {
	f, v := l.forming, l.vol
	if f.saving || e.ClusterID != l.clusterID() || !f.succession.Heard(l.localTime(), e) {
		return
	}
	f.saving = true
	l.writeDurably("incarnation", func() {
		l.end(true)
		next := *v // the links that are closing still name the old one
		next.inc, next.genesis, next.store, next.logCorrupt = l.n.newVolume().inc, &cluster.GenesisCopy{ClusterID: e.ClusterID}, nil, false
		l.n.vol = &next
		l.w.after(time.Second, l.n.start)
	})
}
