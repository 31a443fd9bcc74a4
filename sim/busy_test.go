// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"testing"
	"time"
)

// busyWorld is a healthy cluster in which everything takes so many times as long from now on.
func busyWorld(t *testing.T, seed uint64, times float64) *World {
	t.Helper()
	w := newWorld(t, Options{Seed: seed, Data: 3, Clients: 3})
	w.startAll()
	healthy(t, w, 30*time.Second)
	w.busy = times
	return w
}

// TestBusyMachine: where everything takes sixty times as long, a failover takes some seconds. Neither a new primary
// that is still promoting nor a standby that is still connecting times out, since a retry would be just as slow
// (PROTOCOL 5.1.f, 5.5.c). In one run of 200 the random latencies are so long that the promotion alone takes 10 s. Then
// it times out, as it should.
func TestBusyMachine(t *testing.T) {
	const runs, unlucky = 40, 2
	late := 0
	for seed := range uint64(runs) {
		w := busyWorld(t, seed+1, 60)
		w.mustRun(t, 10*time.Second)
		at := w.now
		w.serving().kill()
		ok, err := w.Until(15*time.Second, func() bool { return w.serving() != nil && w.check.lastAck > at })
		if err != nil || !ok {
			if late++; late > unlucky || err != nil {
				t.Fatalf("seed %d: nobody serves after %s, as in %d runs before: %v\n%s", w.opt.Seed, w.now-at, late-1, err, w.Summary())
			}
			continue
		}
		t.Logf("seed %d: the first write after %s", w.opt.Seed, w.check.lastAck-at)
	}
}

// TestOverload: on machines that are slower still, clients are served in about six of seven runs. Nothing is lost, and
// the cluster is healthy again when the load is gone.
func TestOverload(t *testing.T) {
	const runs, unlucky = 100, 22
	unserved := 0
	for seed := range uint64(runs) {
		w := busyWorld(t, seed+1, 1000)
		w.mustRun(t, 2*time.Minute)
		if w.now-w.check.lastAck > 30*time.Second {
			unserved++
		}
		w.busy = 0
		healthy(t, w, 11*time.Minute) // a simulated checkpoint that began under load stays slow, until its limit of ten minutes
	}
	if unserved > unlucky {
		t.Errorf("the load stopped the service in %d of %d runs", unserved, runs)
	}
}
