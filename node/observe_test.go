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
