// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/seed"
)

// damageLab is a healthy cluster whose nodes scrub (PROTOCOL 24).
type damageLab struct {
	*World
	t        *testing.T
	primary  *node
	standbys []*node
	clones   int
}

func newDamageLab(t *testing.T, data, witnesses int) *damageLab {
	l := &damageLab{World: newWorld(t, Options{Seed: 5, Data: data, Witnesses: witnesses, Clients: 3}), t: t}
	l.scrubs = true
	l.startAll()
	healthy(t, l.World, time.Minute)
	l.pass(5 * time.Second)
	l.primary = l.serving()
	l.standbys = slices.DeleteFunc(slices.Clone(l.nodes), func(n *node) bool { return n == l.primary || n.witness })
	l.watch = func(name cluster.NodeName, a agent.Action) {
		if r, ok := a.(agent.Run); ok && r.Task.Kind == agent.TaskClone {
			l.clones++
			if r.Task.Repair && slices.ContainsFunc(l.nodes, func(n *node) bool { return n.name != name && n.life != nil && n.life.m.Status().Copying }) {
				t.Errorf("%s is repaired while another node is", name)
			}
		}
	}
	return l
}

func (l *damageLab) pass(d time.Duration) {
	l.t.Helper()
	if err := l.Run(d); err != nil {
		l.t.Fatalf("%v\n%s", err, l.Tail())
	}
}

func (l *damageLab) await(what string, is func() bool) {
	l.t.Helper()
	if ok, err := l.Until(3*time.Minute, is); err != nil || !ok {
		l.t.Fatalf("%s: %v, %s\n%s", what, err, l.Healthy(), l.Tail())
	}
}

// rot damages another page on each node. Only the first notices that by itself.
func rot(nodes ...*node) {
	for _, n := range nodes {
		n.vol.pg.rotten |= 1 << n.idx
	}
	nodes[0].beginScrub()
}

func (w *World) whole() bool {
	return w.Healthy() == "" && !slices.ContainsFunc(w.nodes, func(n *node) bool { return n.vol.pg.rotten != 0 })
}

func (l *damageLab) ask(op cluster.Op, target cluster.NodeName) {
	l.serving().life.post(agent.Requested{Request: cluster.Request{ID: l.nextUID(), Op: op, Target: target}})
}

// staysDamaged checks that nothing is changed, and that the node says why.
func (l *damageLab) staysDamaged(n *node, why string) {
	l.t.Helper()
	clones, primary := l.clones, l.serving()
	l.pass(30 * time.Second)
	keepsReaders := n != primary && primary.vol.pg.rotten != 0 // nowhere would they be better off
	if said := n.life.m.Status().Problems.Trouble().String(); !strings.Contains(said, why) || l.clones != clones || l.serving() != primary || n.life.m.Service().Reads != keepsReaders {
		l.t.Fatalf("%d clones, and %s says %q\n%s", l.clones-clones, n.name, said, l.Tail())
	}
}

func TestDamageIsRepaired(t *testing.T) {
	for name, victims := range map[string]func(*damageLab) []*node{
		"a standby":                       func(l *damageLab) []*node { return l.standbys[:1] },
		"the primary":                     func(l *damageLab) []*node { return []*node{l.primary} },
		"all standbys":                    func(l *damageLab) []*node { return l.standbys },
		"unnoticed on the primary":        func(l *damageLab) []*node { return []*node{l.standbys[0], l.primary} },
		"unnoticed on all standbys but 1": func(l *damageLab) []*node { return append([]*node{l.primary}, l.standbys[1:]...) },
	} {
		for _, size := range []int{3, 5} {
			t.Run(fmt.Sprint(name, " of ", size), func(t *testing.T) {
				l := newDamageLab(t, size, 0)
				rot(victims(l)...)
				if l.await("no repair", l.whole); l.clones != len(victims(l)) || l.check.newest.Epoch().Epoch > 2 {
					t.Errorf("%d clones and %d epochs", l.clones, l.check.newest.Epoch().Epoch)
				}
			})
		}
	}
}

func TestNoCopyIsClean(t *testing.T) {
	l := newDamageLab(t, 3, 0)
	n := l.standbys[0]
	rot(n, l.standbys[1], l.primary)
	l.staysDamaged(n, "No node has a clean copy")
	l.ask(cluster.OpReinit, n.name)
	l.staysDamaged(n, "No node has a clean copy")

	n.wipe() // an empty node has nothing to lose, and finds what it has copied
	n.start()
	l.await("no clone", func() bool { return l.Healthy() == "" && n.vol.scrub.found == l.primary.vol.pg.rotten })
}

func TestDamageRecurs(t *testing.T) {
	l := newDamageLab(t, 3, 0)
	n := l.standbys[0]
	rot(n)
	l.await("no repair", l.whole)
	rot(n)
	l.staysDamaged(n, "less than a week ago")
	l.ask(cluster.OpSwitchover, n.name)
	l.staysDamaged(n, "less than a week ago")
	l.ask(cluster.OpReinit, n.name)
	l.await("no clone on command", l.whole)
}

func TestRepairWaits(t *testing.T) {
	t.Run("beside a witness", func(t *testing.T) {
		l := newDamageLab(t, 2, 1)
		rot(l.standbys[0])
		l.staysDamaged(l.standbys[0], "--may-stop-writes")
	})
	t.Run("for the other standby", func(t *testing.T) {
		l := newDamageLab(t, 3, 0)
		l.standbys[1].kill()
		rot(l.standbys[0])
		l.staysDamaged(l.standbys[0], "Commits would wait")
		l.standbys[1].start()
		l.await("no repair", l.whole)
	})
	t.Run("while paused", func(t *testing.T) {
		l := newDamageLab(t, 3, 0)
		l.ask(cluster.OpPause, "")
		rot(l.primary)
		l.staysDamaged(l.primary, "pgquorum resume")
		l.ask(cluster.OpResume, "")
		l.await("no repair", l.whole)
	})
}

// TestRepairIsInterrupted: the node goes back to its old data, without which the others could elect nobody.
func TestRepairIsInterrupted(t *testing.T) {
	l := newDamageLab(t, 3, 0)
	rot(l.standbys[0])
	l.await("no clone", func() bool { return l.clones > 0 })
	l.primary.kill()
	l.await("no failover", func() bool { return l.serving() == l.standbys[1] })
	l.primary.start()
	l.await("no repair", l.whole)
}

// TestDamagedNodeIsPromotedLast: it alone has the last commits, which the other standby fetches (PROTOCOL 24.4).
func TestDamagedNodeIsPromotedLast(t *testing.T) {
	l := newDamageLab(t, 3, 0)
	damaged, behind := l.standbys[0], l.standbys[1]
	behind.kill()
	rot(damaged)
	l.pass(5 * time.Second)
	l.primary.kill()
	behind.start()
	if l.await("no failover", func() bool { return l.serving() != nil }); l.serving() != behind {
		t.Errorf("the damaged node is the primary\n%s", l.Tail())
	}
}

func corruptLog(n *node) (was cluster.Incarnation) {
	n.kill()
	n.vol.logCorrupt = true
	n.start()
	return n.vol.inc
}

func TestCorruptRaftLog(t *testing.T) {
	l := newDamageLab(t, 3, 0)
	for _, n := range []*node{l.standbys[0], l.primary} {
		was := corruptLog(n)
		l.await("it does not join", func() bool { return n.vol.inc != was && l.whole() })
	}
	if l.clones != 0 {
		t.Errorf("%d clones, although the data was intact", l.clones)
	}
	others := slices.DeleteFunc(slices.Clone(l.nodes), func(n *node) bool { return n == l.serving() })
	others[1].kill() // the primary still serves for a moment
	was := corruptLog(others[0])
	if l.pass(30 * time.Second); others[0].vol.inc != was {
		t.Fatal("it has given up its incarnation without a majority")
	}
	others[1].start()
	l.await("it does not join", l.whole)
}

// TestDamageSeeds lays damage over the faults of random plans.
func TestDamageSeeds(t *testing.T) {
	first := cmp.Or(*flagStart, seed.First())
	for i := range uint64(*flagSeeds/10 + 1) {
		opt := Options{Seed: first + i, Data: 3 + 2*int(i%2), Clients: 3, Mode: cluster.ModeQuorum}
		l := &damageLab{World: newWorld(t, opt), t: t}
		l.scrubs = true
		l.startAll()
		healthy(t, l.World, time.Minute)
		plan, m, n := DrawPlan(opt), &nemesis{w: l.World}, l.nodes[l.rng.IntN(opt.Data)]
		t.Log("seed", opt.Seed)
		rot(n)
		l.await("it is not found", func() bool { return n.vol.scrub.found != 0 })
		l.pass(time.Second / 5) // until the others know
		l.faults = plan.Noise
		m.begin(plan)
		l.pass(plan.Length)
		m.heal()
		l.pass(11 * time.Second)
		for _, n := range l.nodes { // a rolled-back volume has forgotten
			n.beginScrub()
		}
		l.await("no repair", l.whole)
	}
}
