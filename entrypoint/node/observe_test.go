// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
)

// Unacknowledged commits count as stalled since the last progress, even if the WAL senders exit one at a time.
func TestCommitStall(t *testing.T) {
	at := func(flushes ...cluster.LSN) (list []cluster.Sender) {
		for _, f := range flushes {
			list = append(list, cluster.Sender{Flush: f, Sync: "quorum"})
		}
		return append(list, cluster.Sender{Flush: 1000 + cluster.LSN(len(flushes)), Sync: "async"}) // in no list
	}
	var k pollState
	for _, tt := range []struct {
		now     time.Duration
		waiting int
		senders []cluster.Sender
		want    time.Duration
	}{
		{1 * time.Second, 0, at(100, 90), 0},
		{2 * time.Second, 3, at(100, 90), time.Second},
		{3 * time.Second, 3, at(120, 90), 0}, // progress
		{7 * time.Second, 3, at(90), 4 * time.Second},
		{8 * time.Second, 3, at(), 5 * time.Second},
		{9 * time.Second, 3, at(120), 6 * time.Second}, // back, with what it had
		{10 * time.Second, 3, at(121), 0},
		{14 * time.Second, 0, at(121), 0}, // no client has waited for a while
		{15 * time.Second, 1, at(121), time.Second},
		{18 * time.Second, 1, at(121), 4 * time.Second},
		{20 * time.Second, 0, at(121), 6 * time.Second}, // they have only given up
		{22 * time.Second, 1, at(121), 8 * time.Second},
		{23 * time.Second, 1, at(500), 0},
		{30 * time.Second, 1, at(500), 0}, // the standbys have flushed everything, so clients wait for something else
	} {
		if got := k.commitStall(tt.now, tt.waiting, 1, tt.senders, 500); got != tt.want {
			t.Errorf("at %s: stuck for %s, want %s", tt.now, got, tt.want)
		}
	}
}

// If two standbys must acknowledge a commit, a flush by only one of them is not progress.
func TestCommitStallWithTooFewStandbys(t *testing.T) {
	at := func(flushes ...cluster.LSN) (list []cluster.Sender) {
		for _, f := range flushes {
			list = append(list, cluster.Sender{Flush: f, Sync: "quorum"})
		}
		return list
	}
	var k pollState
	for i, tt := range []struct {
		senders []cluster.Sender
		want    time.Duration
	}{
		{at(100, 100, 90), 0},
		{at(110, 100), 1 * time.Second},
		{at(120), 2 * time.Second},
		{at(130), 3 * time.Second},
		{at(130, 130), 0},
	} {
		if got := k.commitStall(time.Duration(i+1)*time.Second, 3, 2, tt.senders, 500); got != tt.want {
			t.Errorf("step %d: stuck for %s, want %s", i, got, tt.want)
		}
	}
}

// fullPG has no connection left.
type fullPG struct{ fakePG }

func (*fullPG) Observe(context.Context) (pgctl.Status, error) { return pgctl.Status{}, pgctl.ErrFull }

// TestTooManyConnectionsIsAResponse: a Postgres that has run out of connections is not unresponsive (PROTOCOL 5.1.e).
func TestTooManyConnectionsIsAResponse(t *testing.T) {
	n := &node{}
	n.server = &localServer{n: n, pg: &fullPG{}}
	n.loop = agent.NewLoop(agent.LoopOptions{Machine: agent.Options{Self: 1}, Clock: Now})
	k := pollState{unresponsive: 9 * time.Second}
	if n.server.observeOnce(t.Context(), &k); k.unresponsive != 0 {
		t.Errorf("mute for %s", k.unresponsive)
	}
}

// foreignPostmasterPG answers as if nothing were wrong, though another server runs on its data.
type foreignPostmasterPG struct{ fakePG }

func (*foreignPostmasterPG) Observe(context.Context) (pgctl.Status, error) {
	return pgctl.Status{InRecovery: true}, nil
}

func (*foreignPostmasterPG) Majors() (image, data int) { return 18, 18 }
func (p *foreignPostmasterPG) KillIfForeignPostmaster() bool {
	return p.record("end if usurped") == nil
}

// TestDetectsForeignPostmaster: a node checks for a foreign postmaster every second. Postgres does so only once a minute,
// and both would write meanwhile.
func TestDetectsForeignPostmaster(t *testing.T) {
	p := &foreignPostmasterPG{}
	n := newTestShell(t, &p.fakePG).n
	n.server.pg = p
	n.server.observeOnce(t.Context(), &pollState{lastPIDCheck: Now() - time.Second - time.Millisecond})
	if !slices.Contains(p.calls, "end if usurped") {
		t.Error("a second after the last check, postgres still runs beside another server")
	}
}

// TestPollTimeoutAdapts: a Postgres that needs 3 s to answer is heard, and one that hangs is reported in time.
func TestPollTimeoutAdapts(t *testing.T) {
	var k pollState
	var silent time.Duration
	for range 4 {
		silent += pollTimeout + k.extra
		k.adapt(pollTimeout+k.extra, true)
	}
	if silent != cluster.StuckDeadline {
		t.Errorf("four polls time out in %s", silent)
	}
	if k.adapt(3*time.Second, false); pollTimeout+k.extra <= 3*time.Second {
		t.Errorf("after a slow answer the timeout is %s", pollTimeout+k.extra)
	}
	if k.adapt(time.Millisecond, false); k.extra != 0 {
		t.Errorf("after a fast answer it is %s longer", k.extra)
	}
}
