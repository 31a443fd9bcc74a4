// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// A tick reaches all subscribers, and one that does not read blocks nobody.
func TestSharedTicker(t *testing.T) {
	began := time.Now() // the timer runs from its creation
	b, err := newSharedTicker(new(poll.Pulse))
	if err != nil {
		t.Fatal(err)
	}
	reader, nonReader := b.subscribe(), b.subscribe()
	each := make(chan struct{}, 100)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- b.run(ctx, func() { each <- struct{}{} }) }()
	const numTicks = 4
	for range numTicks {
		select {
		case <-reader:
		case <-time.After(10 * time.Second):
			t.Fatal("no tick within 10 s")
		}
	}
	if took := time.Since(began); took < (numTicks-1)*agent.Beat {
		t.Fatalf("%d beats in %s", numTicks, took)
	}
	if len(each) < numTicks-1 || len(nonReader) != 1 {
		t.Fatalf("called at %d ticks; %d queued for the subscriber that does not read", len(each), len(nonReader))
	}
	cancel()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
}

// A node gets one CPU after a second of idling, and all of them as soon as it is busy.
func TestProcLimiter(t *testing.T) { synctest.Test(t, checkProcLimiter) }

func checkProcLimiter(t *testing.T) {
	const all = 8
	used := make(chan int, 10)
	p := newProcLimiter()
	p.setMaxProcs = func(n int) int {
		if n > 0 {
			used <- n
		}
		return all
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { p.run(ctx); close(done) }()
	next := func(want int) time.Duration {
		t.Helper()
		began := time.Now()
		select {
		case n := <-used:
			if n != want {
				t.Fatalf("%d processors, want %d", n, want)
			}
		case <-time.After(10 * time.Second):
			t.Fatalf("not given %d CPUs within 10 s", want)
		}
		return time.Since(began)
	}
	p.setIdle(true)
	if took := next(1); took < idleDelay/2 {
		t.Fatalf("one CPU after %s of idling", took)
	}
	p.setIdle(false)
	next(all)
	p.setIdle(true)
	p.setIdle(false) // within the second
	next(all)
	cancel()
	<-done
	for len(used) > 0 {
		next(all)
	}
}

// TestMemoryReleases: a rest at the start does not use up the release that the later work needs, and an old node releases seldom.
func TestMemoryReleases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var releases atomic.Int64
		p := newProcLimiter()
		p.setMaxProcs = func(int) int { return 2 }
		p.releaseMemory = func() { releases.Add(1) }
		go p.run(t.Context())
		during := func(isIdle bool, d time.Duration) int64 {
			before := releases.Load()
			p.setIdle(isIdle)
			time.Sleep(d)
			synctest.Wait()
			return releases.Load() - before
		}
		first, busy, second := during(true, 2*idleDelay), during(false, time.Minute), during(true, 2*idleDelay)
		during(true, time.Hour)
		if late := during(true, time.Hour); first != 1 || busy != 0 || second != 1 || late < 5 || late > 6 {
			t.Errorf("%d releases at the first rest, %d at work, %d at the next rest, and %d in the second hour", first, busy, second, late)
		}
	})
}
