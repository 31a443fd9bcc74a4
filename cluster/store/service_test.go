// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// singleNode is the service of a single-node cluster. It applies a command after a delay; while partitioned, never.
type singleNode struct {
	*Service
	index        atomic.Uint64
	partitioned  atomic.Bool
	peakInFlight atomic.Int64 // that were under way at once
	inFlight     atomic.Int64
	mu           sync.Mutex
}

func newSingleNode() *singleNode {
	a := &singleNode{Service: NewService(&Store{}, 5)}
	a.Closed, a.Leads = func() string { return "" }, func() bool { return true }
	a.Propose = func(c cluster.StoreCommand) error {
		if a.partitioned.Load() {
			return nil
		}
		if n := a.inFlight.Add(1); n > a.peakInFlight.Load() {
			a.peakInFlight.Store(n)
		}
		go func() {
			time.Sleep(time.Millisecond) // of the test's own clock
			a.mu.Lock()
			defer a.mu.Unlock()
			e, err := a.Apply(a.index.Add(1), c)
			a.inFlight.Add(-1)
			a.Applied(c, e, err)
		}()
		return nil
	}
	return a
}

func TestService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, ctx := newSingleNode(), t.Context()
		if e, err := a.Do(ctx, put("k", "v")); err != nil || e.Value != "v" || e.Version == 0 {
			t.Errorf("put: %+v, %v", e, err)
		}
		if _, err := a.Do(ctx, ifVersion(0, put("k", "w"))); !errors.Is(err, VersionError(1)) {
			t.Errorf("put of a key that is there: %v", err)
		}
		if err := a.ReadBarrier(ctx); err != nil {
			t.Error(err)
		}
		for what, c := range map[string]cluster.StoreCommand{
			"no key": put("", "v"), "long key": put(strings.Repeat("k", MaxKey+1), ""), "long value": put("k", strings.Repeat("v", MaxValue+1)),
			"no text": put("k", "\xff"), "zero byte": put("k\x00", ""), "negative time": {Key: "k", TTLMS: -1},
		} {
			var invalid InvalidError
			if _, err := a.Do(ctx, c); !errors.As(err, &invalid) {
				t.Errorf("%s: %v", what, err)
			}
		}
		a.partitioned.Store(true)
		began := time.Now()
		if _, err := a.Do(ctx, put("k", "x")); !errors.Is(err, ErrInDoubt) || time.Since(began) != requestTimeout {
			t.Errorf("without an outcome: %v after %s", err, time.Since(began))
		}
		if err := a.ReadBarrier(ctx); !errors.Is(err, ErrInDoubt) {
			t.Errorf("a linearizable read, without the others: %v", err)
		}
		a.Closed = func() string { return "closed" }
		if _, err := a.Do(ctx, put("k", "x")); !errors.Is(err, ErrRefused) {
			t.Errorf("closed: %v", err)
		}
	})
}

// TestFlood: whatever is asked, few commands are with raft at a time, and not too many in a second.
func TestFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newSingleNode()
		var all sync.WaitGroup
		var done, refused atomic.Int64
		for i := range 2 * maxWaiters {
			all.Go(func() {
				switch _, err := a.Do(t.Context(), put(fmt.Sprint(i), "")); {
				case err == nil:
					done.Add(1)
				case errors.Is(err, ErrBusy):
					refused.Add(1)
				default:
					t.Error(err)
				}
			})
		}
		began := time.Now()
		all.Wait()
		if took := time.Since(began); took < time.Duration(done.Load()/maxInFlight-1)*minSlotTime {
			t.Errorf("%d are done after %s", done.Load(), took)
		}
		if a.peakInFlight.Load() != maxInFlight || done.Load() < maxWaiters || refused.Load() == 0 {
			t.Errorf("%d at a time, %d done, %d refused", a.peakInFlight.Load(), done.Load(), refused.Load())
		}
	})
}

// TestWatch: a watcher receives existing keys, changes and expirations, but only for its prefix.
func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newSingleNode()
		ctx, stop := context.WithCancel(t.Context())
		received := make(chan string, 10)
		next := func(want string) {
			t.Helper()
			if got := <-received; got != want {
				t.Errorf("heard %q, not %q", got, want)
			}
		}
		do := func(c cluster.StoreCommand) {
			t.Helper()
			if _, err := a.Do(ctx, c); err != nil {
				t.Error(err)
			}
		}
		do(put("a/1", "first"))
		do(put("b", ""))
		go a.Run(ctx)
		go func() {
			if err := a.Watch(ctx, "a/", func(e Entry) error { received <- fmt.Sprint(e.Key, e.Value, e.Version); return nil }); err != nil {
				t.Error(err)
			}
			close(received)
		}()
		next("a/1first1")
		do(put("b", ""))
		do(cluster.StoreCommand{Key: "a/2", Value: "short", TTLMS: 3000})
		began := time.Now()
		next("a/2short4")
		next("a/20")
		if took := time.Since(began); took < 2900*time.Millisecond || took > 3300*time.Millisecond {
			t.Errorf("it expired after %s", took)
		}
		do(cluster.StoreCommand{Key: "a/1", Delete: true})
		next("a/10")
		stop()
		if e, open := <-received; open {
			t.Errorf("received %q at the end", e)
		}
	})
}
