// SPDX-License-Identifier: Apache-2.0

package notify

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestHeartbeat(t *testing.T) {
	w := newWorld(t)
	var calls, answer atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && r.RequestURI == "/T0ken?status=up" {
			calls.Add(1)
		}
		out.WriteHeader(int(answer.Load()))
	}))
	defer server.Close()
	check := func(what string, want int32, next time.Duration) {
		t.Helper()
		var wait time.Duration
		for _, n := range w.nodes {
			h := Heartbeat{Webhook: mustWebhook(t, server.URL+"/T0ken?status=up"), View: n.View, Log: n.Log}
			wait = max(wait, h.step(t.Context()))
		}
		if got := calls.Swap(0); got != want || wait != next {
			t.Errorf("%s: %d calls, the next in %s", what, got, wait)
		}
	}
	answer.Store(http.StatusNotFound)
	check("a wrong URL", 1, aliveRetry)
	w.says(w.log.String(), "check PGQUORUM_NOTIFY_ALIVE")
	answer.Store(http.StatusOK)
	w.state.Paused = true
	check("a warning", 1, time.Minute)
	w.status[3].Problems.Add("any", cluster.SeverityError, "it fails", "")
	check("a problem on another node", 0, aliveRetry)
	w.kill(3)
	check("a missing node", 0, aliveRetry)
}
