// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestConfig changes settings and restarts Postgres during failovers, rolling updates and the other faults of a seed. In
// the end every node has the cluster's configuration with its own values, and no restart is left half done.
func TestConfig(t *testing.T) {
	seen := map[string]int{"ALTER SYSTEM": 0, "the rolling restart is complete": 0, "stopping Postgres for a rolling restart": 0, "restarting in the same epoch": 0}
	versions := uint64(0)
	start := firstSeed()
	for seed := start; seed < start+uint64(3**flagRuns); seed++ {
		opt := seedOptions(seed)
		opt.With = []string{alterSystem, "restart", []string{"kill", "update", "reinit"}[seed%3]}
		w, o := runSeed(t, opt)
		if o.Err != nil {
			explain(t, opt)
			continue
		}
		versions += w.check.newest.Config().Version - 1
		for what := range seen {
			seen[what] += strings.Count(w.Summary(), what)
		}
	}
	for what, n := range seen {
		if n == 0 || versions == 0 {
			t.Errorf("%d changes of the configuration, and %d times %q", versions, n, what)
		}
	}
	t.Logf("%d changes of the configuration; %v", versions, seen)
}

// TestRollingRestart: each Postgres restarts once. The primary switches over, unless it has a limit to lower.
func TestRollingRestart(t *testing.T) {
	for name, c := range map[string]struct {
		lower, kill bool
		epochs      cluster.Epoch
	}{"switchover": {epochs: 1}, "in place": {lower: true}, "the primary dies": {kill: true, epochs: 1}} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, Options{Seed: 1, Data: 3, Clients: 4, With: []string{alterSystem}})
			w.startAll()
			if err := w.awaitHealthy(recoveryTimeout); err != nil {
				t.Fatal(err)
			}
			primary, epoch, starts := w.serving(), w.check.newest.Epoch().Epoch, map[*node]uint64{}
			for _, n := range w.nodes {
				starts[n] = n.life.pgGen
			}
			if files := &primary.vol.config; c.lower {
				files.values = files.values.With(cluster.ConfigEdits{cluster.FileAuto.Key(limitName): new("60")})
				primary.life.syncConfig() // or the first standby may restart before the change, and again for it
			}
			(&nemesis{w: w}).request(primary, cluster.Request{Op: cluster.OpRestart})
			until := func(what string, done func(*cluster.State) bool) {
				t.Helper()
				if ok, err := w.Until(2*time.Minute, func() bool { return done(w.check.newest) }); !ok || err != nil {
					t.Fatalf("not %s: %v\n%s", what, err, w.Summary())
				}
			}
			until("begun", func(s *cluster.State) bool { return s.RestartTurn().Node != 0 })
			if c.kill {
				primary.kill()
				delete(starts, primary)
				w.after(5*time.Second, primary.start)
			}
			until("ended", func(s *cluster.State) bool { return !s.Restarting() })
			if err := w.awaitHealthy(recoveryTimeout); err != nil {
				t.Fatal(err)
			}
			s := w.check.newest
			if got := s.Epoch().Epoch - epoch; s.Restart.Failure != "" || got < c.epochs || got > c.epochs && !c.kill {
				t.Errorf("%d changes of primary, want %d; failure %q\n%s", got, c.epochs, s.Restart.Failure, w.Summary())
			}
			for n, before := range starts {
				if got := n.life.pgGen - before; got != 1 && !c.kill || got == 0 || len(n.life.config.status.Pending) > 0 {
					t.Errorf("%s started Postgres %d times, and has pending %v\n%s", n.name, got, n.life.config.status.Pending, w.Summary())
				}
			}
		})
	}
}
