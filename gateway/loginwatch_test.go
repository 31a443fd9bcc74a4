// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"testing"
	"time"
)

func TestLoginWatch(t *testing.T) {
	start := time.Now()
	at := func(second int) time.Time { return start.Add(time.Duration(second) * time.Second) }
	lose := func(w *loginWatch, from, to int) {
		cs := &clientSession{port: ToPrimary}
		w.awaitCluster(cs, at(from))
		w.fail(cs, at(to))
	}
	// Each case is judged at second 40.
	for name, c := range map[string]struct {
		play  func(w *loginWatch, cs *clientSession)
		since int
	}{
		"a login waits":            {func(w *loginWatch, cs *clientSession) { w.awaitCluster(cs, at(5)) }, 5},
		"its client is asked":      {func(w *loginWatch, cs *clientSession) { w.awaitCluster(cs, at(5)); w.ignore(cs) }, 40},
		"another login completes":  {func(w *loginWatch, cs *clientSession) { w.awaitCluster(cs, at(5)); w.complete(ToPrimary) }, 40},
		"a reader's login is over": {func(w *loginWatch, cs *clientSession) { w.awaitCluster(cs, at(5)); w.complete(ToStandby) }, 5},
		"a reader waits":           {func(w *loginWatch, _ *clientSession) { w.awaitCluster(&clientSession{port: ToStandby}, at(5)) }, 40},
		"logins are lost in a row": {func(w *loginWatch, _ *clientSession) { lose(w, 5, 15); lose(w, 16, 26); lose(w, 27, 37) }, 5},
		"the series has a gap":     {func(w *loginWatch, _ *clientSession) { lose(w, 0, 10); lose(w, 27, 37) }, 27},
		"the series has ended":     {func(w *loginWatch, _ *clientSession) { lose(w, 5, 15) }, 40},
		"logins fail at once":      {func(w *loginWatch, _ *clientSession) { lose(w, 25, 26); lose(w, 35, 36) }, 40},
		"it waited during an outage": {func(w *loginWatch, cs *clientSession) {
			w.awaitCluster(cs, at(5))
			w.forget()
			w.fail(cs, at(39))
		}, 40},
	} {
		var w loginWatch
		c.play(&w, &clientSession{port: ToPrimary})
		if got := w.hangsSince(at(40)); !got.Equal(at(c.since)) {
			t.Errorf("%s: logins hang since %s, want second %d", name, got.Sub(start), c.since)
		}
	}
}
