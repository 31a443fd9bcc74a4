// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestKitSaver: the binaries are saved as early as possible, but not during a failover, and never delay an exit (PROTOCOL 20.1).
func TestKitSaver(t *testing.T) {
	const second, never = time.Second, 1000 * time.Hour
	for name, c := range map[string]struct {
		runs, serves, exits time.Duration // since the start of the node
		delay, takes        time.Duration
		failures            int
		saved               []time.Duration
		returns             time.Duration
	}{
		"a primary serves":       {runs: second, serves: 3 * second, exits: never, takes: second, saved: []time.Duration{4 * second}, returns: 4 * second},
		"no primary serves":      {serves: never, exits: never, saved: []time.Duration{kitPatience}, returns: kitPatience},
		"a fence kills the copy": {exits: never, failures: 2, saved: []time.Duration{3 * kitFirstRetry}, returns: 3 * kitFirstRetry},
		"exit during the copy":   {exits: second, takes: 3 * second, returns: second},
		"exit before the copy":   {serves: never, exits: second, takes: second, returns: second},
		"exit before the retry":  {exits: second, failures: 1, returns: second},
		"exit during a clone":    {runs: never, exits: second, returns: second},
		"a restart with a kit":   {delay: kitRecheck, exits: never, saved: []time.Duration{kitRecheck}, returns: kitRecheck},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			var saved []time.Duration
			k := kitSaver{
				running: func() bool { return time.Since(began) >= c.runs },
				settled: func() bool { return time.Since(began) >= c.serves },
				log:     slog.New(slog.DiscardHandler),
				delay:   c.delay,
			}
			k.save = func(ctx context.Context) error {
				if c.failures > 0 {
					c.failures--
					return errFake
				}
				select {
				case <-ctx.Done():
					return ctx.Err()
				case <-time.After(c.takes):
				}
				saved = append(saved, time.Since(began))
				return nil
			}
			ctx, cancel := context.WithTimeout(t.Context(), c.exits)
			defer cancel()
			k.run(ctx)
			if took := time.Since(began); !slices.Equal(saved, c.saved) || took != c.returns {
				t.Errorf("%s: saved at %v, and returned at %s", name, saved, took)
			}
		})
	}
}

// TestKitYieldsToNewcomers: redundancy comes before the copy, but a node that will not enter the set does not delay it.
func TestKitYieldsToNewcomers(t *testing.T) {
	for name, c := range map[string]struct {
		member cluster.Member
		linked bool
		want   bool
	}{
		"a newcomer":     {linked: true},
		"an absent node": {want: true},
		"a read replica": {member: cluster.Member{Learner: true}, linked: true, want: true},
		"a witness":      {member: cluster.Member{Witness: true}, linked: true, want: true},
	} {
		c.member.Inc = 2
		v := &view.View{Self: 1, Peers: []view.Peer{{Inc: 2, Linked: c.linked}}, State: &cluster.State{
			Members: []cluster.Member{{Inc: 1}, c.member}, D: cluster.Durability{Set: []cluster.Incarnation{1}},
		}}
		if got := !hasNewcomer(v); got != c.want {
			t.Errorf("%s: the copy may begin: %t", name, got)
		}
	}
}
