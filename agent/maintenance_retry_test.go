// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

func attachRequest(lsn cluster.LSN) cluster.Envelope {
	return cluster.Envelope{Attach: &cluster.Attach{Epoch: 2, Claim: cluster.Position{Timeline: 2, LSN: lsn}}}
}

// failRepeatedly fails every task of a kind for a second, while poke is called every few milliseconds. It returns the
// number of attempts.
func (l *harness) failRepeatedly(k TaskKind, poke func()) (attempts int) {
	var last uint64
	for end := l.now + time.Second; l.now < end; l.now += 5 * time.Millisecond {
		poke()
		if t := l.latestTask(k); t != nil && t.ID != last {
			last = t.ID
			attempts++
			l.step(Done{ID: t.ID, Err: errors.New("too slow")})
		}
	}
	return attempts
}

// TestFailingCheckpointBacksOff: a background task that keeps failing is retried, but ever more slowly.
func TestFailingCheckpointBacksOff(t *testing.T) {
	l := newPrimary(t)
	l.m.node.hasCheckpoint = false
	if n := l.failRepeatedly(TaskFirstCheckpoint, func() { l.step(Tick{}) }); n <= freeRetries+1 || n > freeRetries+5 {
		t.Errorf("%d attempts in a second", n)
	}
}

// TestAttachChecksBackOff: failing checks become rare, but only for that standby (PROTOCOL 5.5.c).
func TestAttachChecksBackOff(t *testing.T) {
	l := newPrimary(t)
	if n := l.failRepeatedly(TaskCheckAttach, func() { l.receive(2, attachRequest(0x3000)) }); n <= freeRetries+1 || n > freeRetries+5 {
		t.Errorf("%d checks in a second", n)
	}
	if c := l.latestTask(TaskCheckAttach); c.Limit != attachCheckTimeout { // only a check that timed out needs more time
		t.Errorf("the last check had %s", c.Limit)
	}
	l.receive(3, attachRequest(0x3000))
	if c := l.latestTask(TaskCheckAttach); c.Peer != 3 || c.Limit != attachCheckTimeout {
		t.Errorf("another standby gets %+v", c)
	}
}

// TestOneAttachCheckAtATime: a request that is repeated during its check starts no second one, which would end the
// stream that the first allows. Another claim is checked at once.
func TestOneAttachCheckAtATime(t *testing.T) {
	l := newPrimary(t)
	l.receive(2, attachRequest(0x3000))
	first := l.latestTask(TaskCheckAttach).ID
	l.receive(2, attachRequest(0x3000))
	if l.latestTask(TaskCheckAttach).ID != first {
		t.Fatal("checked twice")
	}
	l.receive(2, attachRequest(0x3080))
	if l.latestTask(TaskCheckAttach).ID == first {
		t.Fatal("another claim is not checked")
	}
}
