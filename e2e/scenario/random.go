// SPDX-License-Identifier: Apache-2.0

package scenario

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// Random generates a scenario for three nodes that runs in both worlds. After each fault, two healthy connected nodes
// must serve. Once all is healed, the cluster must be redundant with nothing lost. The same seed gives the same text.
// copies allows steps that copy volumes.
func Random(seed uint64, faults int, copies bool) string {
	d := &generator{rng: rand.New(rand.NewPCG(seed, 1)), copies: copies}
	d.emit("about a random scenario, seed %d\n", seed)
	for i := range d.nodes {
		d.nodes[i] = intact
	}
	d.emit("wait redundant")
	d.fresh = true
	for range faults {
		if d.fresh && d.rng.IntN(2) == 0 {
			d.sequence()
			continue
		}
		d.fault()
		if d.serving() > 1 && d.rng.IntN(10) < 7 {
			d.emit("wait primary")
			d.emit("write %d", 1+d.rng.IntN(20))
		}
		if d.rng.IntN(5) == 0 {
			d.healAll()
		}
	}
	d.healAll()
	return d.text.String()
}

// state is a node's condition after the steps so far.
type state struct {
	up, frozen, cut bool
	replicationCut  bool // its Postgres is cut off and its PID 1 is not
	untouched       bool // no fault has hit it; otherwise it may need a rewind, which needs a serving primary
	running         bool // its Postgres surely does
}

var intact = state{up: true, untouched: true, running: true}

// canFail reports whether a fault can be injected into the node.
func (s *state) canFail() bool { return s.up && !s.frozen && !s.cut }

type generator struct {
	rng       *rand.Rand
	copies    bool
	text      strings.Builder
	nodes     [3]state
	fresh     bool // nothing has happened since the cluster was redundant
	unsure    bool // it is unknown which nodes are up
	sequences int
}

func (d *generator) emit(format string, args ...any) { fmt.Fprintf(&d.text, format+"\n", args...) }

// serving counts the nodes that can elect, and be elected. A node that votes and cannot replicate may have what nobody else
// has: then the others wait for it (PROTOCOL 5.1.f).
func (d *generator) serving() int {
	n := 0
	for _, s := range d.nodes {
		if s.replicationCut && s.up {
			return 0
		}
		if s.canFail() && s.untouched {
			n++
		}
	}
	return n
}

// healAll ends every fault.
func (d *generator) healAll() {
	d.emit("heal")
	if d.unsure {
		d.emit("start all")
	}
	for i := range d.nodes {
		if !d.nodes[i].up {
			d.emit("start pg%d", i+1)
		}
		d.nodes[i] = intact
	}
	d.unsure = false
	d.emit("wait redundant\nexpect no second primary\nexpect no loss")
	d.fresh = true
}

// fault draws until one fits.
func (d *generator) fault() {
	for {
		if d.try(d.rng.IntN(20), d.rng.IntN(len(d.nodes))) {
			d.fresh = false
			return
		}
	}
}

func (d *generator) try(kind, i int) bool {
	s := &d.nodes[i]
	name := fmt.Sprintf("pg%d", i+1)
	switch {
	case kind > 15:
		return d.clusterFault(kind, name, s)
	case kind > 11 && s.canFail():
		return d.silentFault(kind, i, name, s)
	case kind == 15 && (s.frozen || s.cut):
		d.heal()
	case kind < 3 && s.canFail():
		d.emit("kill %s container", name)
		s.up = false
	case kind < 5 && s.canFail() && s.running:
		d.emit("kill %s postgres", name)
		s.running = false
	case kind < 7 && s.canFail() && s.running:
		d.emit("bounce %s", name)
		s.running = false
	case kind == 7 && s.canFail():
		d.emit("stop %s", name)
		s.up = false
	case kind < 12 && !s.up:
		d.emit("start %s", name)
		s.up, s.running = true, false
		return true
	default:
		return false
	}
	s.untouched = false
	return true
}

// silentFault tries a fault that closes no socket: a freeze or a partition.
func (d *generator) silentFault(kind, i int, name string, s *state) bool {
	switch {
	case kind == 12 && s.running:
		d.emit("freeze %s %s", name, d.pick("container", "postgres", "init"))
		s.frozen = true
	case kind < 15 && d.serving() == len(d.nodes): // a cut is proved from the others
		links, from := d.pick("raft", "replication", "all"), ""
		if d.rng.IntN(3) == 0 { // one link is missing
			from = fmt.Sprintf(" from pg%d", 1+(i+1+d.rng.IntN(2))%len(d.nodes))
		}
		d.emit("cut %s %s%s", name, links, from)
		s.cut, s.replicationCut = true, links == "replication"
	default:
		return false
	}
	s.untouched = false
	return true
}

func (d *generator) heal() {
	d.emit("heal")
	for j := range d.nodes {
		if n := &d.nodes[j]; n.frozen || n.cut {
			*n = state{up: n.up, untouched: n.untouched}
		}
	}
}

// clusterFault tries a fault that affects several nodes or needs a redundant cluster.
func (d *generator) clusterFault(kind int, name string, s *state) bool {
	switch {
	case kind == 16 && d.serving() == len(d.nodes):
		d.emit("kill all container")
		for j := range d.nodes { // whoever is started first needs nobody else
			d.nodes[j] = state{untouched: d.fresh}
		}
	case kind == 17 && d.fresh:
		d.emit("wipe %s\nstart %s", name, name)
		s.untouched, s.running = false, false
	case kind > 17 && d.fresh:
		d.emit("switchover to standby%d", 1+d.rng.IntN(2))
		for j := range d.nodes {
			d.nodes[j].running = false
		}
	default:
		return false
	}
	return true
}

func (d *generator) pick(words ...string) string { return words[d.rng.IntN(len(words))] }
