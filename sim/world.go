// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"fmt"
	"hash/fnv"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/store"
)

// Options of a World.
type Options struct {
	keepSlowPrimary bool

	Seed      uint64
	Data      int // data nodes
	Witnesses int
	Learners  int
	Later     int             // how many of the last nodes are not in the cluster when it is formed, and not in the others' PGQUORUM_PEERS
	Degrade   cluster.Degrade // PGQUORUM_DEGRADE
	Clients   int
	Guests    int  // clients of a gateway; zero: there is none
	Tenants   int  // those whose sessions stay when the primary changes
	Spares    bool // those have standing spares
	Mode      cluster.Mode
	MaxLag    uint64 // in bytes; 1 MB
	Adopted   bool   // the first node brings data, so clients come before a second one has it (9.4)
	Mutant    Mutant
	With      []string  // kinds of faults that are drawn in any case
	Without   []string  // and those that are not
	Early     bool      // faults begin before all nodes have joined
	Founded   bool      // but not before there is data
	Out       io.Writer // the whole trace, if set

	UnloggedCopy time.Duration // how long a copy of the unlogged relations takes; zero: there are none
}

// World is one simulated cluster with its surroundings.
type World struct {
	opt   Options
	now   time.Duration
	seq   uint64
	q     queue
	rng   *rand.Rand
	nodes []*node
	net   *network
	check *checker
	log   *slog.Logger

	lines        []string // the last of the trace
	summary      []string // the important lines of the trace
	hash         uint64
	uid          uint64
	clients      []*client
	gateway      *simGateway // nil: there is no gateway
	formation    cluster.FormationSettings
	leaseMS      int64                                // the lease that nodes ask for at their start; zero: any
	mode         cluster.Mode                         // likewise
	scrubs       bool                                 // data nodes have a scrubber
	upgradeWorks bool                                 // pg_upgrade never fails
	unreadSlot   bool                                 // a logical slot stops every upgrade
	mayLose      bool                                 // an operator has accepted the loss of commits
	busy         float64                              // how many times as long everything takes on the nodes; zero: as usual
	faults       bool                                 // messages may be delayed for a long time
	watch        func(cluster.NodeName, agent.Action) // is shown what machines want done, if set
	stored       func(*container, cluster.StoreCommand, store.Entry, error)
}

const keepLines = 220

// New makes a world whose nodes are all down and empty.
func New(opt Options) *World {
	if opt.Mode == "" {
		opt.Mode = cluster.ModeQuorum
	}
	if opt.MaxLag == 0 {
		opt.MaxLag = 1 << 20
	}
	w := &World{
		opt: opt, rng: rand.New(rand.NewPCG(opt.Seed, 0x706771756f72756d)), log: slog.New(slog.DiscardHandler),
		hash: fnv.New64a().Sum64(),
	}
	w.check = newChecker(w)
	n := opt.Data + opt.Witnesses + opt.Learners
	w.net = newNetwork(w, n)
	for i := range n {
		w.nodes = append(w.nodes, newNode(w, i))
	}
	w.formation = cluster.FormationSettings{Cluster: "sim", LeaseMS: 2000, Mode: opt.Mode, MaxLag: opt.MaxLag}
	for i, n := range w.nodes {
		n.nonMember = i >= len(w.nodes)-opt.Later
		if !n.nonMember {
			w.formation.Peers = append(w.formation.Peers, n.name)
		}
	}
	for _, n := range w.nodes {
		n.peers = w.formation.Peers
		if n.nonMember {
			n.peers = append(slices.Clone(n.peers), n.name)
		}
	}
	if opt.Adopted {
		w.nodes[0].vol.pg.initdb(w)
	}
	for i := range opt.Clients {
		w.clients = append(w.clients, newClient(w, i))
	}
	if opt.Guests > 0 {
		w.gateway = newSimGateway(w)
	}
	return w
}

// serving returns a node whose Postgres admits clients, or nil.
func (w *World) serving() *node {
	for _, n := range w.nodes {
		if n.life != nil && n.life.pg != nil && n.life.pg.gate && !n.life.frozen && !n.life.suspended {
			return n
		}
	}
	return nil
}

// size is how many nodes there should be: members, and of these voters, those of the durability set, and those with
// data.
func (w *World) size() (members, voters, set, copies int) {
	for _, n := range w.nodes {
		if n.nonMember {
			continue
		}
		members++
		if !n.learner {
			voters++
		}
		if !n.witness {
			copies++
		}
		if !n.learner && !n.witness {
			set++
		}
	}
	return members, voters, set, copies
}

func (w *World) at(t time.Duration, fn func()) {
	w.seq++
	w.q.push(scheduled{at: max(t, w.now), seq: w.seq, fn: fn})
}

func (w *World) after(d time.Duration, fn func()) { w.at(w.now+d, fn) }

// Run simulates a time of d. It returns early at the first violation.
func (w *World) Run(d time.Duration) error {
	end := w.now + d
	for len(w.q) > 0 && w.q[0].at <= end && w.check.err == nil {
		e := w.q.pop()
		w.now = e.at
		w.mix(uint64(e.at))
		if e.life != nil {
			e.life.runOrDefer(e.class, e.fn)
		} else {
			e.fn()
		}
	}
	w.now = max(w.now, end)
	return w.check.err
}

// Until runs until ok holds, at most d.
func (w *World) Until(d time.Duration, ok func() bool) (bool, error) {
	end := w.now + d
	for w.now < end {
		if ok() {
			return true, nil
		}
		if err := w.Run(10 * time.Millisecond); err != nil {
			return false, err
		}
	}
	return ok(), nil
}

func (w *World) mix(v uint64) {
	w.hash ^= v
	w.hash *= 1099511628211
}

// Hash sums up everything that happened: two runs of a seed have the same.
func (w *World) Hash() uint64 { return w.hash }

// note writes to the trace and to the summary.
func (w *World) note(who, format string, args ...any) {
	w.summary = append(w.summary, w.trace(who, format, args...))
}

// Summary is the important lines of the trace.
func (w *World) Summary() string { return strings.Join(w.summary, "\n") }

func (w *World) trace(who, format string, args ...any) string {
	l := fmt.Sprintf("%12.6f %-7s ", w.now.Seconds(), who) + fmt.Sprintf(format, args...)
	for i := range len(l) {
		w.mix(uint64(l[i]))
	}
	if w.opt.Out != nil {
		fmt.Fprintln(w.opt.Out, l)
	}
	if len(w.lines) >= 2*keepLines {
		w.lines = append(w.lines[:0], w.lines[keepLines:]...)
	}
	w.lines = append(w.lines, l)
	return l
}

// Tail is the end of the trace.
func (w *World) Tail() string {
	return strings.Join(w.lines[max(0, len(w.lines)-keepLines):], "\n")
}

// between draws a duration.
func (w *World) between(a, b time.Duration) time.Duration {
	if b <= a {
		return a
	}
	return a + time.Duration(w.rng.Int64N(int64(b-a)))
}

// us draws a duration between two numbers of microseconds; one in a hundred is ten times as long.
func (w *World) us(a, b int64) time.Duration {
	d := w.between(time.Duration(a)*time.Microsecond, time.Duration(b)*time.Microsecond)
	if w.rng.IntN(100) == 0 {
		d *= 10
	}
	if w.busy > 1 {
		d = time.Duration(float64(d) * w.busy)
	}
	return d
}

func (w *World) chance(p float64) bool { return w.rng.Float64() < p }

func (w *World) nextUID() uint64 {
	w.uid++
	return w.uid
}
