// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"testing"
	"time"
)

// undisturbed plays a fault in which nothing breaks. The same Postgres must serve afterwards, in the same epoch.
func undisturbed(t *testing.T, opt Options, fault func(m *nemesis, primary *node) time.Duration) (suspensions int) {
	t.Helper()
	w := newWorld(t, opt)
	w.startAll()
	healthy(t, w, 30*time.Second)
	w.mustRun(t, w.between(2*time.Second, 3*time.Second))
	p, epoch := w.serving(), w.check.newest.Epoch().Epoch
	pg := p.life.pg
	w.mustRun(t, fault(&nemesis{w: w, rng: w.rng}, p))
	if err := w.awaitHealthy(10 * time.Second); err != nil || pg.dead || w.check.newest.Epoch().Epoch != epoch {
		t.Fatalf("seed %d: postgres killed: %v, %d elections: %v\n%s", opt.Seed, pg.dead, w.check.newest.Epoch().Epoch-epoch, err, w.Summary())
	}
	return p.life.suspensions
}

// TestSlowIsNotDead: stalls and starvation cause no election and end no session (PROTOCOL 4.5, 5.10).
func TestSlowIsNotDead(t *testing.T) {
	for name, fault := range map[string]func(*nemesis, *node) time.Duration{
		"all stall":      func(m *nemesis, p *node) time.Duration { m.stallAll(p); return 9 * time.Second },
		"standbys stall": func(m *nemesis, p *node) time.Duration { m.stallOthers(p); return 9 * time.Second },
		"all sleep":      func(m *nemesis, _ *node) time.Duration { m.stall(nil, time.Minute); return 61 * time.Second },
		"starvation":     func(m *nemesis, p *node) time.Duration { m.starveAll(p); return 34 * time.Second },
		"no network": func(m *nemesis, _ *node) time.Duration {
			for i := range m.w.nodes {
				for j := range m.w.nodes {
					m.w.net.cut[i][j], m.w.net.cutPG[i][j] = i != j, i != j
				}
			}
			m.w.after(m.between(2*time.Second, 8*time.Second), m.w.net.heal)
			return 9 * time.Second
		},
	} {
		t.Run(name, func(t *testing.T) {
			suspensions := 0
			for seed := range uint64(*flagRuns) {
				suspensions += undisturbed(t, Options{Seed: seed + 1, Data: 3 + 2*int(seed%3/2), Clients: 3}, fault)
			}
			if suspensions == 0 {
				t.Error("no lease has lapsed")
			}
		})
	}
}

// TestKillUnderStarvation: one election replaces the primary (PROTOCOL 5.1.f, 5.11).
func TestKillUnderStarvation(t *testing.T) {
	for seed := range uint64(*flagRuns) {
		w := busyWorld(t, seed+1, 5)
		m := &nemesis{w: w, rng: w.rng}
		p, epoch := w.serving(), w.check.newest.Epoch().Epoch
		for _, n := range w.nodes {
			m.starve(n, time.Hour, time.Second)
		}
		w.mustRun(t, 10*time.Second)
		at := w.now
		p.kill()
		ok, err := w.Until(2*time.Minute, func() bool { return w.check.lastAck > at })
		if elections := w.check.newest.Epoch().Epoch - epoch; err != nil || !ok || elections != 1 {
			t.Fatalf("seed %d: %d elections in %s: %v\n%s", w.opt.Seed, elections, w.now-at, err, w.Summary())
		}
		t.Logf("seed %d: the first write after %s", w.opt.Seed, w.now-at)
	}
}

// TestQuietFailoverIsNotLater: on a quiet machine, nothing delays the replacement of a frozen or cut-off primary. The
// latter is killed within the limit of its suspension.
func TestQuietFailoverIsNotLater(t *testing.T) {
	for seed := range uint64(*flagRuns) {
		w := busyWorld(t, seed+1, 0)
		w.mustRun(t, w.between(5*time.Second, 6*time.Second))
		p, at := w.serving(), w.now
		if seed%2 == 0 {
			p.freeze()
		} else {
			for i := range w.nodes {
				w.net.cut[p.idx][i], w.net.cut[i][p.idx] = true, true
			}
		}
		ok, err := w.Until(2100*time.Millisecond, func() bool { return w.check.newest.Primary() != p.vol.inc || w.check.newest.Election.Index != 0 })
		if err != nil || !ok {
			t.Fatalf("seed %d: no election after %s: %v\n%s", w.opt.Seed, w.now-at, err, w.Summary())
		}
		if w.mustRun(t, 11*time.Second); !p.life.frozen && p.life.pg != nil && p.life.pg.rw {
			t.Fatalf("seed %d: the old primary is not killed", w.opt.Seed)
		}
	}
}
