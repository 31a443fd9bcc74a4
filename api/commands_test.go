// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestPatroniCommands: the requests that Patroni documents, and our additions. pg1 is the primary.
func TestPatroniCommands(t *testing.T) {
	undone := cluster.Response{Msg: "pg3 cannot take over" + cluster.NothingDoneSuffix}
	failed := cluster.Response{Msg: "pg2 did not take over"}
	for _, c := range []struct {
		call, body string
		answer     cluster.Response // the node's
		code       int
		wantText   string
		does       cluster.Request
	}{
		{"POST /switchover", `{"leader":"pg1"}`, cluster.Response{OK: true, Msg: "pg2 is primary"}, 200, "pg2 is primary", cluster.Request{Op: "switchover"}},
		{"POST /switchover", `{"leader":"pg1","candidate":"pg2","scheduled_at":null}`, cluster.Response{OK: true}, 200, "", cluster.Request{Op: "switchover", Target: "pg2"}},
		{"POST /switchover", `{"leader":"pg1","candidate":"pg3"}`, undone, 412, "cannot take over", cluster.Request{Op: "switchover", Target: "pg3"}},
		{"POST /switchover", `{"leader":"pg1","candidate":"pg2"}`, failed, 503, "did not", cluster.Request{Op: "switchover", Target: "pg2"}},
		{"POST /switchover", `{"leader":"pg2"}`, failed, 412, "the primary is pg1, not pg2", cluster.Request{}},
		{"POST /switchover", `{"leader":"pg1","candidate":"pg1"}`, failed, 400, "itself", cluster.Request{}},
		{"POST /switchover", `{"leader":"pg1","scheduled_at":"2026-12-24T00:00+00:00"}`, failed, 400, "not supported", cluster.Request{}},
		{"POST /switchover", `{"leader":"pg1","canidate":"pg2"}`, failed, 400, "canidate", cluster.Request{}},
		{"POST /switchover", `{"leader":"` + strings.Repeat("x", maxRequestBytes) + `"}`, failed, 400, "too large", cluster.Request{}},
		{"POST /switchover", ``, failed, 400, "name the current primary", cluster.Request{}},
		{"DELETE /switchover", ``, failed, 400, "none to cancel", cluster.Request{}},
		{"POST /failover", `{"candidate":"pg2"}`, cluster.Response{OK: true}, 200, "", cluster.Request{Op: "switchover", Target: "pg2"}},
		{"POST /failover", `{"leader":"pg3","candidate":"pg2"}`, failed, 412, "not pg3", cluster.Request{}},
		{"POST /failover", `{}`, failed, 400, "name the candidate", cluster.Request{}},
		{"POST /failover", `{"may_lose_commits":true}`, cluster.Response{OK: true}, 200, "", cluster.Request{Op: "failover", MayLose: true}},
		{"POST /failover", `{"candidate":"pg2","may_lose_commits":true}`, failed, 400, "invalid combination", cluster.Request{}},
		{"POST /switchover", `{"leader":"pg1","node":"pg2"}`, failed, 400, "invalid combination", cluster.Request{}},
		{"POST /pause", `{"candidate":"pg2"}`, failed, 400, "invalid combination", cluster.Request{}},
		{"POST /pause", ``, cluster.Response{OK: true}, 200, "", cluster.Request{Op: "pause"}},
		{"POST /resume", `{}`, cluster.Response{OK: true}, 200, "", cluster.Request{Op: "resume"}},
		{"POST /member/add", `{"node":"pg4"}`, cluster.Response{OK: true}, 200, "", cluster.Request{Op: "member add", Target: "pg4"}},
		{"POST /member/remove", ``, failed, 400, "name the node", cluster.Request{}},
		{"POST /restart", `{}`, failed, 400, "restart the container", cluster.Request{}},
		{"PATCH /config", `{"ttl":30}`, failed, 400, "ALTER SYSTEM", cluster.Request{}},
		{"POST /recover", `{}`, failed, 400, "unknown command POST /recover", cluster.Request{}},
		{"POST /transaction/ID", ``, failed, 400, "unknown command", cluster.Request{}},
	} {
		var did cluster.Request
		h := NewHTTP(Options{Node: &fakeNode{view: onPrimary(), request: func(_ context.Context, r cluster.Request) (cluster.Response, error) {
			did = r
			return c.answer, nil
		}}, Token: apiToken})
		method, path, _ := strings.Cut(c.call, " ")
		r := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(c.body))
		r.TLS = &tls.ConnectionState{}
		r.Header.Set("Authorization", "Bearer "+apiToken)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != c.code || !strings.Contains(w.Body.String(), c.wantText) || did != c.does {
			t.Errorf("%s %.80s: code %d, want %d: %s requested %+v, want %+v", c.call, c.body, w.Code, c.code, w.Body, did, c.does)
		}
	}
}

// TestCommandLimit: a flood of commands does not become a flood of waiting goroutines.
func TestCommandLimit(t *testing.T) {
	begun, end := make(chan struct{}), make(chan struct{})
	h := NewHTTP(Options{Node: &fakeNode{view: onPrimary(), request: func(context.Context, cluster.Request) (cluster.Response, error) {
		begun <- struct{}{}
		<-end
		return cluster.Response{OK: true}, nil
	}}, Token: apiToken})
	codes := make(chan int, maxConcurrentCommands)
	pause := func() int {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/pause", nil)
		r.TLS = &tls.ConnectionState{}
		r.SetBasicAuth("", apiToken)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w.Code
	}
	for range maxConcurrentCommands {
		go func() { codes <- pause() }()
		<-begun
	}
	if code := pause(); code != http.StatusServiceUnavailable {
		t.Errorf("one more: code %d", code)
	}
	close(end)
	for range maxConcurrentCommands {
		if code := <-codes; code != http.StatusOK {
			t.Errorf("code %d", code)
		}
	}
}
