// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLongestWaitResumesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var order resumeOrder
		var done func()
		for range concurrentResumes {
			done = order.await(time.Now())
		}
		began, served := time.Now(), make(chan time.Duration)
		for _, waited := range []time.Duration{1, 3, 2} {
			go func() {
				order.await(began.Add(-waited))
				served <- waited
			}()
			synctest.Wait()
		}
		if done(); <-served != 3 || time.Since(began) != 0 {
			t.Error("the free turn did not go to the longest wait at once")
		}
		if <-served+<-served != 3 || time.Since(began) != resumeTurn {
			t.Errorf("sessions that hang have held up the others for %s", time.Since(began))
		}
	})
}

func TestMoreResumesAtADistance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var order resumeOrder
		order.noteRoundTrip(2 * resumeStep)
		order.noteRoundTrip(time.Second)
		began, atOnce := time.Now(), 0
		for order.await(began); time.Since(began) == 0; order.await(began) {
			atOnce++
		}
		if atOnce != 3*concurrentResumes {
			t.Errorf("%d sessions resume at once", atOnce)
		}
	})
}
