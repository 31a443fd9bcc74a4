// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// asOperator serves a request, such as "POST /pause", that has TLS and the token.
func asOperator(t *testing.T, h http.Handler, call, body string) *httptest.ResponseRecorder {
	t.Helper()
	method, path, _ := strings.Cut(call, " ")
	r := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body))
	r.TLS = &tls.ConnectionState{}
	r.Header.Set("Authorization", "Bearer "+apiToken)
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// TestRestartCanBeCancelled: clients that wait for a restart do not block its cancellation.
func TestRestartCanBeCancelled(t *testing.T) {
	begun, cancelled := make(chan struct{}), make(chan struct{})
	h := NewHTTP(Options{Node: &fakeNode{view: onPrimary(), request: func(ctx context.Context, r cluster.Request) (cluster.Response, error) {
		if r.Cancel {
			close(cancelled)
			return cluster.Response{OK: true}, nil
		}
		if deadline, _ := ctx.Deadline(); time.Until(deadline) < time.Hour {
			t.Errorf("a rolling restart may take only %s", time.Until(deadline))
		}
		begun <- struct{}{}
		<-cancelled
		return cluster.Response{Msg: "cancelled"}, nil
	}}, Token: apiToken})
	var waiting sync.WaitGroup
	for range maxConcurrentCommands {
		waiting.Go(func() { asOperator(t, h, "POST /restart", `{"all":true}`) })
		<-begun
	}
	if w := asOperator(t, h, "DELETE /restart", ""); w.Code != http.StatusOK {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	waiting.Wait()
}

// TestPatroniCommands: the requests that Patroni documents, and our additions. pg1 is the primary.
func TestPatroniCommands(t *testing.T) {
	undone := cluster.Response{Msg: "pg3 cannot take over", Outcome: cluster.OutcomeRefused}
	done := cluster.Response{OK: true}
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
		{"POST /switchover", `{"leader":"pg1","scheduled_at":"2027-01-31T03:00+01"}`, done, 202, "", cluster.Request{Op: "switchover", At: 1801360800000}},
		{"POST /switchover", `{"leader":"pg2","scheduled_at":"2027-01-31T03:00+01"}`, done, 412, "not pg2", cluster.Request{}},
		{"POST /switchover", `{"leader":"pg1","scheduled_at":"2027-01-31T03:00"}`, done, 400, "time zone", cluster.Request{}},
		{"POST /switchover", `{"leader":"pg1","scheduled_at":"1970-01-01T00:00Z"}`, done, 400, "in the past", cluster.Request{}},
		{"POST /failover", `{"candidate":"pg2","scheduled_at":"2027-01-31T03:00Z"}`, done, 400, "only /switchover", cluster.Request{}},
		{"POST /switchover", `{"leader":"pg1","canidate":"pg2"}`, failed, 400, "canidate", cluster.Request{}},
		{"POST /switchover", `{"leader":"` + strings.Repeat("x", maxRequestBytes) + `"}`, failed, 400, "too large", cluster.Request{}},
		{"POST /switchover", ``, failed, 400, "name the current primary", cluster.Request{}},
		{"DELETE /switchover", ``, done, 200, "", cluster.Request{Op: "switchover", Cancel: true}},
		{"DELETE /switchover", ``, undone, 404, "", cluster.Request{Op: "switchover", Cancel: true}},
		{"DELETE /pause", ``, done, 400, "unknown command", cluster.Request{}},
		{"POST /failover", `{"candidate":"pg2"}`, cluster.Response{OK: true}, 200, "", cluster.Request{Op: "switchover", Target: "pg2"}},
		{"POST /failover", `{"leader":"pg3","candidate":"pg2"}`, failed, 412, "not pg3", cluster.Request{}},
		{"POST /failover", `{}`, failed, 400, "name the candidate", cluster.Request{}},
		{"POST /failover", `{"may_lose_commits":true}`, cluster.Response{OK: true}, 200, "", cluster.Request{Op: "failover", MayLose: true}},
		{"POST /failover", `{"candidate":"pg2","may_lose_commits":true}`, failed, 400, "invalid combination", cluster.Request{}},
		{"POST /switchover", `{"leader":"pg1","node":"pg2"}`, failed, 400, "invalid combination", cluster.Request{}},
		{"POST /pause", `{"candidate":"pg2"}`, failed, 400, "invalid combination", cluster.Request{}},
		{"POST /pause", ``, cluster.Response{OK: true}, 200, "", cluster.Request{Op: "pause"}},
		{"POST /pause", `{"Leader":"pg1","candidate":"","may_lose_slots":false,"may_lose_commits":null}`, done, 200, "", cluster.Request{Op: "pause"}},
		{"POST /pause", `{"leader":"pg2"}`, done, 412, "not pg2", cluster.Request{}},
		{"POST /pause", `{"timeout":"1s"}`, done, 400, "timeout", cluster.Request{}},
		{"POST /failover", `{"may_lose_commits":1}`, done, 400, "may_lose_commits: must be of type boolean", cluster.Request{}},
		{"POST /member/add", `{"node":4}`, done, 400, "node: must be of type string", cluster.Request{}},
		{"POST /config/reset", `{"names":"jit"}`, done, 400, "names: must be an array", cluster.Request{}},
		{"POST /config/reset", `{"names":"","node":"pg2"}`, done, 400, "names: must be an array", cluster.Request{}},
		{"POST /config/rollback", `{"version":""}`, done, 400, "must be of type integer", cluster.Request{}},
		{"POST /resume", `{}`, cluster.Response{OK: true}, 200, "", cluster.Request{Op: "resume"}},
		{"POST /member/add", `{"node":"pg4"}`, cluster.Response{OK: true}, 200, "", cluster.Request{Op: "member add", Target: "pg4"}},
		{"POST /member/remove", ``, failed, 400, "name the node", cluster.Request{}},
		{"POST /restart", ``, done, 200, "", cluster.Request{Op: "restart", Target: "pg1"}},
		{"POST /restart", `{"node":"PG2","role":"replica"}`, done, 200, "", cluster.Request{Op: "restart", Target: "pg2"}},
		{"POST /restart", `{"all":true}`, done, 200, "", cluster.Request{Op: "restart"}},
		{"POST /restart", `{"all":true,"restart_pending":true}`, done, 200, "", cluster.Request{Op: "restart"}},
		{"POST /restart", `{"restart_pending":true,"role":"master"}`, done, 200, "", cluster.Request{Op: "restart", Target: "pg1"}},
		{"POST /restart", `{"restart_pending":true,"node":"pg2"}`, done, 412, "no restart is pending on pg2", cluster.Request{}},
		{"POST /restart", `{"role":"replica"}`, done, 412, "does not have the role", cluster.Request{}},
		{"POST /restart", `{"role":"boss"}`, done, 400, "primary or replica", cluster.Request{}},
		{"POST /restart", `{"all":true,"node":"pg2"}`, done, 400, "excludes", cluster.Request{}},
		{"POST /restart", `{"schedule":"2027-01-31T03:00Z"}`, done, 400, "schedule is not supported", cluster.Request{}},
		{"DELETE /restart", ``, done, 200, "", cluster.Request{Op: "restart", Cancel: true}},
		{"POST /reload", ``, done, 200, "", cluster.Request{Op: "reload", Target: "pg1"}},
		{"POST /reload", `{"all":true}`, done, 200, "", cluster.Request{Op: "reload"}},
		{"POST /reload", `{"all":true,"node":"pg2"}`, done, 400, "excludes", cluster.Request{}},
		{"POST /reinitialize", `{"force":true}`, undone, 412, "", cluster.Request{Op: "reinit", Target: "pg1"}},
		{"POST /reinitialize", `{"node":"pg3","may_lose_commits":true}`, done, 200, "", cluster.Request{Op: "reinit", Target: "pg3", MayLose: true}},
		{"POST /rotate-keys", `{"finish":true}`, done, 200, "", cluster.Request{Op: "rotate-keys", Finish: true}},
		{"POST /config/reset", `{"names":["jit"],"node":"pg2"}`, done, 200, "", cluster.Request{Op: "config reset", Target: "pg2", Config: &cluster.ConfigRequest{Reset: []string{"jit"}}}},
		{"POST /config/reset", `{}`, done, 400, "name the settings", cluster.Request{}},
		{"POST /config/rollback", ``, done, 200, "", cluster.Request{Op: "config rollback", Config: &cluster.ConfigRequest{}}},
		{"POST /config/rollback", `{"version":3}`, done, 200, "", cluster.Request{Op: "config rollback", Config: &cluster.ConfigRequest{Version: 3}}},
		{"POST /config/rollback", `{"version":0}`, done, 400, "begin with 1", cluster.Request{}},
		{"POST /hba/add", `{"rule":"local all all peer","number":2}`, done, 200, "", cluster.Request{Op: "hba add", Config: &cluster.ConfigRequest{Rule: "local all all peer", Number: 2}}},
		{"POST /hba/add", `{}`, done, 400, "give the rule", cluster.Request{}},
		{"POST /hba/remove", `{"number":2}`, done, 200, "", cluster.Request{Op: "hba remove", Config: &cluster.ConfigRequest{Number: 2}}},
		{"POST /hba/remove", `{"number":0}`, done, 400, "from 1", cluster.Request{}},
		{"POST /hba/remove", `{"rule":"local all all peer","number":2}`, done, 400, "either", cluster.Request{}},
		{"POST /reinit", ``, done, 400, "use POST /reinitialize", cluster.Request{}},
		{"POST /config/set", ``, done, 400, "use PATCH /config", cluster.Request{}},
		{"PUT /config", `{}`, done, 400, "use PATCH", cluster.Request{}},
		{"POST /recover", `{}`, failed, 400, "unknown command POST /recover", cluster.Request{}},
		{"POST /transaction/ID", ``, failed, 400, "unknown command", cluster.Request{}},
	} {
		var did cluster.Request
		v := configured()
		v.State.Scheduled = nil
		h := NewHTTP(Options{Node: &fakeNode{view: v, request: func(_ context.Context, r cluster.Request) (cluster.Response, error) {
			did = r
			return c.answer, nil
		}}, Token: apiToken})
		w := asOperator(t, h, c.call, c.body)
		if w.Code != c.code || !strings.Contains(w.Body.String(), c.wantText) || !reflect.DeepEqual(did, c.does) {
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
