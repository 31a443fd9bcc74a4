// SPDX-License-Identifier: Apache-2.0

package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

func TestSilentChecksBecomeStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f freshness
		events := make(chan agent.Event)
		go f.watch(t.Context(), time.After, func(e agent.Event) { events <- e })
		began := time.Now()
		expect := func(after time.Duration, want cluster.StaleChecks) {
			t.Helper()
			if got := <-events; got != (agent.StaleSeen{Checks: want}) || time.Since(began) != after+freshnessInterval {
				t.Errorf("%+v after %s, want %+v", got, time.Since(began), want)
			}
		}
		expect(maxPollAge, cluster.StaleChecks{Poll: true})
		expect(maxConfigAge, cluster.StaleChecks{Poll: true, Config: true})
		expect(maxFilesAge, cluster.StaleChecks{Poll: true, Config: true, Files: true})
		f.config.reset()
		expect(maxFilesAge+freshnessInterval, cluster.StaleChecks{Poll: true, Files: true})
	})
}

func TestPauseMakesNoCheckStale(t *testing.T) {
	if got := new(freshness).advance(time.Hour); got != (cluster.StaleChecks{}) {
		t.Errorf("%+v", got)
	}
}
