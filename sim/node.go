// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/store"
	"github.com/pgquorum/pgquorum/cluster/walmark"
)

const (
	electionTicks = 10
	pgPort        = 5432
)

// node has a name, a volume and, while it runs, a container.
type node struct {
	w            *World
	idx          int
	name         cluster.NodeName
	witness      bool
	learner      bool
	vol          *volume
	old          *volume // what its volume was at the end of an earlier boot
	life         *container
	lastReport   *cluster.Report // its last report, for a mutant
	base         time.Duration   // its clock: base + rate * virtual time
	rate         float64
	zeroPriority bool               // it may never be primary: its priority is 0
	differs      []string           // how its image differs from the one that made the data
	program      cluster.Program    // of the image from which its next container starts
	peers        []cluster.NodeName // PGQUORUM_PEERS
	nonMember    bool               // it is not to be a member now

	shutdownTakes time.Duration // how much longer than usual a shutdown outside a switchover takes
}

// volume is what survives a container.
type volume struct {
	inc       cluster.Incarnation
	boots     []cluster.Boot // PROTOCOL 1.13
	promise   cluster.Epoch
	floor     cluster.Position
	mark      walmark.Mark
	served    bool
	genesis   *cluster.GenesisCopy // nil: it belongs to no cluster yet
	store     *simStore            // of raft's log; nil: there is none yet
	pg        *dataDir
	alternate *dataDir // another complete data directory (PROTOCOL 20.7); nil: there is none
	disk      disk
	config    configFiles
	alone     bool // by the last state that it applied, it is a majority by itself

	scrub      scrubRecord
	logCorrupt bool
}

func newNode(w *World, i int) *node {
	n := &node{
		w: w, idx: i, name: cluster.NodeName(fmt.Sprintf("pg%d", i+1)),
		witness: i >= w.opt.Data && i < w.opt.Data+w.opt.Witnesses, learner: i >= w.opt.Data+w.opt.Witnesses,
		program: cluster.Program{Level: cluster.Level}, base: w.between(0, time.Hour), rate: 1 + (w.rng.Float64()-0.5)*0.0098,
	} // two clocks differ by 1 % at most
	if w.opt.Mutant == MutantClock {
		n.rate = 1 + (w.rng.Float64()-0.5)*1.2
	}
	n.vol = n.newVolume()
	return n
}

func (n *node) newVolume() *volume {
	inc := cluster.Incarnation(n.w.rng.Uint64()>>1 + 1)
	return &volume{inc: inc, pg: &dataDir{kind: cluster.DiskEmpty}, disk: disk{w: n.w}}
}

// start starts a container.
func (n *node) start() {
	if n.life != nil {
		return
	}
	v := n.vol
	if v.broken() { // not even the boot number can be written
		n.w.trace(string(n.name), "does not start: the disk fails")
		return
	}
	if len(v.boots) > 0 && n.w.chance(0.3) {
		n.old = v.copyOf()
	}
	v.boots = cluster.NextBoots(v.boots, n.w.rng.Uint64()>>1+1)
	l := &container{w: n.w, n: n, vol: v, boot: v.boots[len(v.boots)-1], boots: v.boots, program: n.program, jobs: map[uint64]*job{}, mutantState: newMutantState()}
	l.fsm.Program, l.fsm.Changed, l.fsm.Command, l.fsm.Log = l.program, l.stateChanged, l.apply, n.w.log
	if n.w.stored != nil {
		l.fsm.Stored = func(c cluster.StoreCommand, e store.Entry, err error) { n.w.stored(l, c, e, err) }
	}
	n.life = l
	l.note("container starts: incarnation %s boot %d", v.inc, l.boot.Number)
	n.w.net.started(n)
	if v.logCorrupt {
		l.awaitSuccession()
		return
	}
	if v.store == nil {
		l.form()
		return
	}
	l.startAgent()
}

func (n *node) priority() int {
	if n.zeroPriority {
		return 0
	}
	return 100
}

func (n *node) kill() {
	if n.life != nil {
		n.life.end(false)
	}
}

// wipe empties the volume of a node that is down.
func (n *node) wipe() {
	n.kill()
	n.vol = n.newVolume()
	n.w.note(string(n.name), "volume wiped: incarnation %s", n.vol.inc)
}

func (n *node) freeze() {
	if l := n.life; l != nil && !l.paused() {
		l.frozen, l.starved = true, false
		l.note("frozen")
	}
}

func (n *node) thaw() {
	l := n.life
	if l != nil && l.pg != nil {
		l.pg.postmasterStoppedAt = 0
	}
	if l == nil || (!l.frozen && l.stopped == [3]bool{}) {
		return
	}
	l.note("thawed")
	l.stopped = [3]bool{}
	l.resume()
}

// resume ends a freeze.
func (l *container) resume() {
	l.frozen, l.starved, l.thawed = false, false, l.w.now
	for c := range l.deferred {
		l.thawed = max(l.thawed, l.w.now+l.runDeferred(processClass(c)))
	}
}

// runDeferred has processes catch up with what was due while they were stopped. It returns how long that takes.
func (l *container) runDeferred(c processClass) time.Duration {
	todo := l.deferred[c]
	l.deferred[c] = nil
	d := l.w.us(0, 4000)
	for _, fn := range todo {
		d += l.w.us(0, 5)
		l.after(c, d, fn)
	}
	return d
}

// stopProcess stops one class of a container's processes.
func (n *node) stopProcess(c processClass, what string) {
	if l := n.life; l != nil && !l.frozen && !l.stopped[c] {
		l.stopped[c] = true
		l.note("%s stopped", what)
	}
}

func (w *World) nameOf(i cluster.Incarnation) string {
	for _, n := range w.nodes {
		if n.vol.inc == i {
			return string(n.name)
		}
	}
	if i == 0 {
		return "-"
	}
	return i.String()
}

// copyOf makes a copy of a volume, as a hypervisor does.
func (v *volume) copyOf() *volume {
	c := *v
	d := *v.pg
	d.recs = d.recs[:len(d.recs):len(d.recs)]
	c.pg = &d
	if v.store == nil {
		return nil
	}
	st, err := v.store.copyOf()
	if err != nil {
		return nil
	}
	st.disk = &c.disk
	c.store = st
	return &c
}

func (w *World) volume(inc cluster.Incarnation) *volume {
	for _, n := range w.nodes {
		if n.vol.inc == inc {
			return n.vol
		}
	}
	return nil
}

func (w *World) nodeNamed(name string) *node {
	for _, n := range w.nodes {
		if string(n.name) == name {
			return n
		}
	}
	return nil
}
