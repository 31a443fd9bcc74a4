// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"errors"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

const someTransaction = "0/1517210-725-ab5d9044-1bdf-4202-896f-75e68e777938"

// TestTransaction: a definite answer has the code 200, and no other has it.
func TestTransaction(t *testing.T) {
	n := &fakeNode{view: onStandby()}
	h := NewHTTP(Options{Node: n})
	for _, c := range []struct {
		id   string
		res  cluster.Response
		err  error
		code int
		want string
	}{
		{id: someTransaction, res: cluster.Response{OK: true, Msg: "committed"}, code: http.StatusOK, want: `{ "transaction": "committed" }`},
		{id: someTransaction, res: cluster.Response{OK: true, Msg: "not committed"}, code: http.StatusOK, want: `{ "transaction": "not committed" }`},
		{id: someTransaction, res: cluster.Response{Msg: "why"}, code: http.StatusServiceUnavailable, want: `{ "transaction": "unknown", "reason": "why" }`},
		{id: someTransaction, err: errors.New("secret"), code: http.StatusServiceUnavailable, want: `{ "transaction": "unknown", "reason": "the primary does not answer: try again" }`},
		{id: "725", res: cluster.Response{OK: true, Msg: "committed"}, code: http.StatusBadRequest, want: `is not the id of a transaction`},
	} {
		var asked cluster.Request
		n.request = func(_ context.Context, r cluster.Request) (cluster.Response, error) {
			asked = r
			return c.res, c.err
		}
		w := serveRequest(h, http.MethodGet, "/transaction/"+c.id)
		if got := strings.Join(strings.Fields(w.Body.String()), " "); w.Code != c.code || !strings.Contains(got, c.want) {
			t.Errorf("%s, %+v: %d %s", c.id, c.res, w.Code, got)
		}
		if known := c.id == someTransaction; known != (asked == cluster.Request{Op: cluster.OpTransaction, Transaction: c.id}) {
			t.Errorf("%s: the node was asked %+v", c.id, asked)
		}
	}
}

// TestTransactionLimit: unauthenticated clients cannot keep the primary busy. Lookups run one at a time.
func TestTransactionLimit(t *testing.T) {
	var asking, most atomic.Int32
	n := &fakeNode{view: onStandby(), request: func(context.Context, cluster.Request) (cluster.Response, error) {
		most.Store(max(most.Load(), asking.Add(1)))
		runtime.Gosched()
		asking.Add(-1)
		return cluster.Response{OK: true, Msg: "committed"}, nil
	}}
	h := NewHTTP(Options{Node: n})
	var all sync.WaitGroup
	for range 30 {
		all.Go(func() {
			if code := serveRequest(h, http.MethodGet, "/transaction/"+someTransaction).Code; code != http.StatusOK {
				t.Errorf("%d", code)
			}
		})
	}
	if all.Wait(); most.Load() != 1 {
		t.Errorf("the node is asked %d questions at a time", most.Load())
	}
}
