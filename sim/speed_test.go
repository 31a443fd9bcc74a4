// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/tools/impair"
)

type slowFault func(w *World, n *node)

func crawlingDisk(_ *World, n *node) { n.vol.disk.iops = 3 }

func badLink(d impair.Direction, l impair.Link) slowFault {
	return func(w *World, n *node) { w.net.impair(n, d, l) }
}

func (f slowFault) everywhere(w *World, _ *node) {
	for _, n := range w.nodes {
		f(w, n)
	}
}

// slowWorld is a busy cluster that remembers whether any node was ever called slow.
type slowWorld struct {
	*World
	t                *testing.T
	primary, standby *node
	epoch            cluster.Epoch
	named            []cluster.NodeName
}

func newSlowWorld(t *testing.T, opt Options) *slowWorld {
	opt.Seed, opt.Data, opt.Clients = max(*flagSeed, 1), 3-opt.Witnesses, 8
	w := &slowWorld{World: newWorld(t, opt), t: t}
	w.startAll()
	healthy(t, w.World, 30*time.Second)
	w.pass(3 * time.Second)
	w.primary, w.epoch = w.serving(), w.check.newest.Epoch().Epoch
	w.standby = w.nodes[(w.primary.idx+1)%opt.Data]
	w.watch = func(name cluster.NodeName, a agent.Action) {
		if l, ok := a.(agent.Log); ok && l.Msg == "this node is slow" {
			w.named = append(w.named, name)
		}
	}
	return w
}

func (w *slowWorld) pass(d time.Duration) {
	w.t.Helper()
	if err := w.Run(d); err != nil {
		w.t.Fatalf("%v\n%s", err, w.Summary())
	}
}

// expect checks the number of elections and of nodes called slow so far, and a node's present problem.
func (w *slowWorld) expect(elections, named int, n *node, problem string) {
	w.t.Helper()
	held, said := int(w.check.newest.Epoch().Epoch-w.epoch), ""
	for _, p := range n.life.m.Status().Problems.With("node_slow") {
		said = p.String()
	}
	if held != elections || len(w.named) != named || !strings.Contains(said, problem) || problem == "" && said != "" {
		w.t.Fatalf("%d elections, slow were %v, and %s says %q\n%s", held, w.named, n.name, said, w.Summary())
	}
}

var slowParts = map[string]slowFault{"disk": crawlingDisk, "network": badLink(impair.Out, impair.Link{Kbit: 500})}

func TestSlowPrimaryHandsOverOnce(t *testing.T) {
	for part, fault := range slowParts {
		t.Run(part, func(t *testing.T) {
			w := newSlowWorld(t, Options{})
			fault(w.World, w.primary)
			w.pass(29 * time.Second)
			w.expect(0, 1, w.primary, "its "+part+" is slow")
			w.pass(20 * time.Second)
			w.expect(1, 1, w.primary, "its "+part+" is slow")
			s, next := w.check.newest, w.serving()
			if why := s.WhyElected(w.epoch+1, cluster.CausePgDown, w.primary.name); next == w.primary || !strings.Contains(why, "other nodes") {
				t.Fatalf("%s serves, because %s", next.name, why)
			}

			w.primary.vol.disk.heal()
			*w.net.wire(w.primary, impair.Out) = wire{}
			w.pass(45 * time.Second)
			w.expect(1, 1, w.primary, "")
			fault(w.World, next)
			w.pass(2 * time.Minute)
			w.expect(1, 2, next, "the last one was slow too")
		})
	}
}

func TestSlowPrimaryStays(t *testing.T) {
	for why, opt := range map[string]Options{
		"PGQUORUM_REPLACE_SLOW_PRIMARY": {keepSlowPrimary: true}, "could lose commits": {Mode: cluster.ModeAsync}, "no other node could": {Witnesses: 1}, "paused": {},
	} {
		t.Run(why, func(t *testing.T) {
			w := newSlowWorld(t, opt)
			if why == "paused" {
				w.primary.life.post(agent.Requested{Request: cluster.Request{ID: 1, Op: cluster.OpPause}})
			}
			crawlingDisk(w.World, w.primary)
			w.pass(time.Minute)
			w.expect(0, 1, w.primary, why)
		})
	}
}

func TestSlowStandbyComesLast(t *testing.T) {
	for text, fault := range map[string]slowFault{"an fsync takes": crawlingDisk, "it receives": badLink(impair.In, impair.Link{Kbit: 2000})} {
		t.Run(text, func(t *testing.T) {
			w := newSlowWorld(t, Options{})
			fault(w.World, w.standby)
			w.pass(40 * time.Second)
			w.expect(0, 1, w.standby, text)
			if s := w.standby.life.m.Status(); w.standby.life.m.Service().Reads || s.CandidatePenalty() == 0 {
				t.Error("it still takes readers, or is as good a candidate as any")
			}
		})
	}
}

func TestNoNodeIsSlow(t *testing.T) {
	distant := badLink(impair.Both, impair.Link{Delay: 60 * time.Millisecond})
	for name, fault := range map[string]slowFault{
		"full links":      badLink(impair.Both, impair.Link{Kbit: 500}).everywhere,
		"lossy links":     badLink(impair.Out, impair.Link{Delay: 15 * time.Millisecond, Loss: 2}).everywhere,
		"equal disks":     slowFault(func(_ *World, n *node) { n.vol.disk.iops = 10 }).everywhere,
		"distant primary": distant,
		"distant standby": func(w *World, n *node) { distant(w, w.nodes[(n.idx+1)%3]) },
		"starved primary": func(w *World, n *node) { (&nemesis{w: w}).starve(n, time.Hour, 300*time.Millisecond) },
	} {
		t.Run(name, func(t *testing.T) {
			w := newSlowWorld(t, Options{})
			fault(w.World, w.primary)
			w.pass(2 * time.Minute)
			w.expect(0, 0, w.primary, "")
		})
	}
}
