// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"cmp"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/seed"
)

type modeLab struct {
	*World
	t *testing.T
}

func startModeLab(t *testing.T, opt Options) modeLab {
	l := modeLab{newWorld(t, opt), t}
	l.mode = opt.Mode
	l.startAll()
	healthy(t, l.World, time.Minute)
	return l
}

func (l modeLab) await(what string, done func() bool) {
	l.t.Helper()
	if ok, err := l.Until(2*time.Minute, done); err != nil || !ok {
		l.t.Fatalf("seed %d, waiting for %s: %v %s\n%s", l.opt.Seed, what, err, l.Healthy(), l.Tail())
	}
}

func (l modeLab) pass(d time.Duration) {
	l.t.Helper()
	end := l.now + d
	l.await("time to pass", func() bool { return l.now >= end })
}

func (l modeLab) changing() bool {
	s := l.check.newest
	return s.Pending != nil && s.Pending.Mode != s.D.Mode
}

// begin restarts one node after the other with a mode, and returns when the change is pending.
func (l modeLab) begin(mode cluster.Mode) {
	l.t.Helper()
	l.mode = mode
	for _, i := range l.rng.Perm(len(l.nodes)) {
		healthy(l.t, l.World, time.Minute)
		if l.check.mode == mode {
			l.t.Fatalf("the mode is %s before all nodes ask for it\n%s", mode, l.Tail())
		}
		l.nodes[i].kill()
		l.after(l.between(time.Millisecond, 3*time.Second), l.nodes[i].start)
	}
	for end := l.now + time.Minute; !l.changing(); { // it may be pending for only a few milliseconds
		if err := l.Run(100 * time.Microsecond); err != nil || l.now > end {
			l.t.Fatalf("seed %d: no change to %s: %v\n%s", l.opt.Seed, mode, err, l.Tail())
		}
	}
}

func (l modeLab) awaitMode(mode cluster.Mode) {
	l.t.Helper()
	l.await(string(mode), func() bool { return l.check.newest.D.Mode == mode && l.Healthy() == "" })
	if got := l.serving().life.pg.async; got != (mode == cluster.ModeAsync) {
		l.t.Fatalf("seed %d: in %s mode, the primary commits alone: %v\n%s", l.opt.Seed, mode, got, l.Tail())
	}
}

// TestModeSeeds changes the mode there and back. The faults of a seed begin while the second change is pending.
func TestModeSeeds(t *testing.T) {
	first, modes := cmp.Or(*flagStart, seed.First()), []cluster.Mode{cluster.ModeQuorum, cluster.ModeAsync}
	for n := first; n <= first+uint64(*flagSeeds/10); n++ {
		opt := Options{Seed: n, Data: []int{3, 5, 2}[n%3], Witnesses: int(n % 3 / 2), Clients: 3, Mode: modes[n%2]}
		l := startModeLab(t, opt)
		l.begin(modes[1-n%2])
		l.awaitMode(modes[1-n%2])
		l.begin(opt.Mode)
		plan, m := DrawPlan(opt), &nemesis{w: l.World}
		plan.Faults[0].At, l.faults = 0, plan.Noise
		m.begin(plan)
		l.pass(plan.Length)
		m.heal()
		l.pass(11 * time.Second)
		l.awaitMode(opt.Mode)
	}
}

// TestModeChangeLosesStandby loses the only standby before the barrier. The cluster must go on in async mode, and let a
// replacement join.
func TestModeChangeLosesStandby(t *testing.T) {
	l := startModeLab(t, Options{Seed: 1, Data: 2, Witnesses: 1, Clients: 3, Mode: cluster.ModeAsync})
	l.begin(cluster.ModeQuorum)
	standby := l.nodes[1-l.serving().idx]
	standby.wipe()
	l.await("the revert", func() bool { return !l.changing() })
	if l.check.mode != cluster.ModeAsync {
		t.Fatalf("quorum mode without a standby\n%s", l.Tail())
	}
	at := l.now + time.Second
	l.await("a commit", func() bool { return l.check.lastAck > at })
	standby.start()
	l.awaitMode(cluster.ModeQuorum)
}
