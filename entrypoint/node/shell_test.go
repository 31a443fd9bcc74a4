// SPDX-License-Identifier: Apache-2.0

package node

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestLateAnswer: a response to a request from an earlier boot completes no request of this one.
func TestLateAnswer(t *testing.T) {
	n := newTestShell(t, &fakePG{}).n
	n.opt.Agent.Boot.ID = 0x5eed
	n.links = newLinks(n)
	n.links.attach(n.loop)
	s := newShell(n)
	got := make(chan cluster.Response, 1)
	go func() {
		r, _ := s.request(t.Context(), cluster.Request{Op: cluster.OpPause})
		got <- r
	}()
	var waits []uint64
	for end := time.Now().Add(10 * time.Second); len(waits) == 0; {
		if time.Now().After(end) {
			t.Fatal("no request waits for its response")
		}
		s.mu.Lock()
		for id := range s.requests {
			waits = append(waits, id)
		}
		s.mu.Unlock()
	}
	s.Answer(cluster.Response{ID: 1, Msg: "of the first request of the last boot"})
	s.Answer(cluster.Response{ID: waits[0], OK: true})
	if r := <-got; !r.OK {
		t.Errorf("%+v", r)
	}
}
