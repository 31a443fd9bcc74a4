// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestLongestWaitGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q turnQueue
		var last *turn
		for range concurrentTurns {
			last = q.await(time.Now(), "app")
			last.mayLapse()
		}
		began, served := time.Now(), make(chan time.Duration)
		for _, waited := range []time.Duration{1, 3, 2} {
			go func() {
				q.await(began.Add(-waited), "app")
				served <- waited
			}()
			synctest.Wait()
		}
		if last.end(); <-served != 3 || time.Since(began) != 0 {
			t.Error("the free turn did not go to the longest wait at once")
		}
		if <-served+<-served != 3 || time.Since(began) != shortestTurn {
			t.Errorf("sessions that hang have held up the others for %s", time.Since(began))
		}
	})
}

func TestMoreTurnsAtADistance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var queues serverQueues
		queues.noteRoundTrip(2 * turnStep)
		queues.noteRoundTrip(time.Second)
		began, atOnce := time.Now(), 0
		for queues.resumes.await(began, "app").mayLapse(); time.Since(began) == 0; queues.resumes.await(began, "app").mayLapse() {
			atOnce++
		}
		if atOnce != 3*concurrentTurns {
			t.Errorf("%d sessions resume at once", atOnce)
		}
	})
}

// sharedCPU is a server whose work slows down all other work.
type sharedCPU struct{ users atomic.Int64 }

// work returns how long something has taken that costs so much by itself.
func (c *sharedCPU) work(cost time.Duration) time.Duration {
	const slice = 10 * time.Millisecond
	c.users.Add(1)
	defer c.users.Add(-1)
	began := time.Now()
	for ; cost > 0; cost -= slice / time.Duration(c.users.Load()) {
		time.Sleep(slice)
	}
	return time.Since(began)
}

// TestStarvedServerGetsFewTurns: turns that lapse do not pile up until their work times out (PROTOCOL 16.35).
func TestStarvedServerGetsFewTurns(t *testing.T) {
	for _, cost := range []time.Duration{10 * time.Millisecond, 100 * time.Millisecond, 400 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			var q turnQueue
			var cpu sharedCPU
			var late atomic.Int64
			var all sync.WaitGroup
			for i := range 200 {
				all.Go(func() {
					turn := q.await(time.Now(), fmt.Sprint(i))
					defer turn.end()
					if turn.mayLapse(); cpu.work(cost) > reauthTimeout {
						late.Add(1)
					}
				})
			}
			if all.Wait(); late.Load() > 0 {
				t.Errorf("at %s each, %d sessions have timed out", cost, late.Load())
			}
		})
	}
}

// TestLockHoldsUpOneDatabase: sessions that wait for a lock delay those of other databases by one turn.
func TestLockHoldsUpOneDatabase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q turnQueue
		var all sync.WaitGroup
		defer all.Wait()
		for range 100 {
			all.Go(func() { q.await(time.Now(), "locked").mayLapse() })
		}
		time.Sleep(10 * time.Second)
		began := time.Now()
		q.await(began, "other").end()
		if took := time.Since(began); took > longestTurn {
			t.Errorf("the other database has waited for %s", took)
		}
	})
}
