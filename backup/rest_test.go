// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// servedNode is a running Archiver, with what its agent would do.
type servedNode struct {
	*Archiver
	kill func()
}

// serve runs an Archiver on a state, and commits its claims.
func serve(t *testing.T, a *Archiver, state ClusterState) servedNode {
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	a.SetState(state)
	all.Go(func() { a.Serve(ctx)() })
	n := servedNode{a, func() { cancel(); all.Wait() }}
	all.Go(func() {
		for ; ctx.Err() == nil; wait(ctx, nil, pollInterval) {
			if token := n.report().Claim.Token; token != "" && !slices.Contains(state.Claims, token) {
				state.Claims = append(slices.Clone(state.Claims), token)
				a.SetState(state)
			}
		}
	})
	t.Cleanup(n.kill)
	return n
}

func (n servedNode) report() cluster.Archive {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.published
}

// timeToWrite returns how long a node takes to become the writer.
func (n servedNode) timeToWrite(t *testing.T) time.Duration {
	t.Helper()
	began := time.Now()
	for n.report().Writes == "" {
		if time.Sleep(time.Second); time.Since(began) > time.Hour {
			t.Fatalf("it does not write: %+v", n.report())
		}
	}
	return time.Since(began)
}

// restingWriter returns a writer some time after it has begun to rest, and a snapshot of its state.
func restingWriter(t *testing.T, after time.Duration) (servedNode, ClusterState) {
	t.Helper()
	n := serve(t, newIdleArchiver(t), ClusterState{Cluster: "0123456789abcdef", Primary: true, Timeline: 1, Claiming: true})
	n.timeToWrite(t)
	if time.Sleep(restAfter + 2*probePollInterval + after); !n.isResting() {
		t.Fatal("the idle writer does not rest")
	}
	state, _ := n.currentState()
	return n, state
}

// TestCopyOfRestingCluster: whenever a snapshot with the latest token starts, the resting original objects in time, and
// remains the writer (PROTOCOL 19.10).
func TestCopyOfRestingCluster(t *testing.T) {
	for after := time.Duration(0); after < restPollInterval+probeWait; after += 3 * time.Second {
		synctest.Test(t, func(t *testing.T) {
			original, snapshot := restingWriter(t, after)
			copied := serve(t, siblingOf(t, original.Archiver), snapshot)
			for range 2 * restPollInterval / time.Second {
				if time.Sleep(time.Second); copied.report().Writes != "" {
					t.Fatalf("a copy that starts %s into the rest writes", after)
				}
			}
			if !copied.report().Doubt || original.writerFor(snapshot) == nil {
				t.Errorf("%s into the rest: the copy reports %+v, the original %+v", after, copied.report(), original.report())
			}
		})
	}
}

// TestAfterRestingWriter: only a cluster whose nodes have all crashed waits for its own resting writer.
func TestAfterRestingWriter(t *testing.T) {
	const usual = 3*probePollInterval + 2*pollInterval
	for _, c := range []struct {
		name            string
		sawIt, stopped  bool
		atLeast, atMost time.Duration
	}{
		{"a failover", true, false, 0, usual},
		{"a planned stop", false, true, 0, usual},
		{"a crash of all nodes", false, false, restPollInterval, restPollInterval + usual},
	} {
		synctest.Test(t, func(t *testing.T) {
			old, state := restingWriter(t, 0)
			if c.sawIt {
				state.SawWriter = old.report().Writes
			}
			if old.kill(); c.stopped {
				last := state
				last.Stopped, last.Elected, last.End = true, true, 1
				old.SetState(last)
				writeFirstSegment(t, old.DataDir)
				if err := old.ArchiveFinalWAL(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			next := serve(t, siblingOf(t, old.Archiver), state)
			if took := next.timeToWrite(t); took < c.atLeast || took > c.atMost {
				t.Errorf("after %s the next primary waits %s", c.name, took)
			}
			time.Sleep(2 * probePollInterval)
			if found, err := next.writerFor(state).repo.readObjection(t.Context()); err != nil || found.PollS != 0 {
				t.Errorf("after %s the old announcement stays: %+v, %v", c.name, found, err)
			}
		})
	}
}

// TestCopyStopsBesideRestingWriter: a stopping copy has no time to wait for the objection, so it archives nothing.
func TestCopyStopsBesideRestingWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		original, snapshot := restingWriter(t, 0)
		writeFirstSegment(t, original.DataDir)
		copied := siblingOf(t, original.Archiver)
		snapshot.Stopped, snapshot.Elected, snapshot.End = true, true, 1
		copied.SetState(snapshot)
		if err := copied.ArchiveFinalWAL(t.Context()); !errors.Is(err, errUnanswered) {
			t.Errorf("it uploads: %v", err)
		}
	})
}

// TestRestAndRelease: release 0.1.0 reads objection.json as a string, and writes nothing if that fails. It must fail
// during a rest, and never while a node of the cluster may run that release, or while the writer has WAL to send.
func TestRestAndRelease(t *testing.T) {
	for _, claiming := range []bool{false, true} {
		a, state := newIdleArchiver(t), ClusterState{Cluster: "0123456789abcdef", Primary: true, Timeline: 1, Claiming: claiming}
		if err := probeUntilDecided(t, a, state); err != nil {
			t.Fatal(err)
		}
		var w probeWatch
		check := func(at time.Duration, want bool) {
			t.Helper()
			a.watchProbes(t.Context(), &w, noon.Add(at))
			if _, err := a.writer.repo.readToken(t.Context(), "objection.json"); (err != nil) != want || a.isResting() != want {
				t.Errorf("claims: %t, after %s: resting: %t, and the release reads: %v", claiming, at, a.isResting(), err)
			}
		}
		check(0, false)
		check(restAfter, claiming)
		state.End++
		a.SetState(state)
		check(restAfter+probePollInterval, false)
	}
}
