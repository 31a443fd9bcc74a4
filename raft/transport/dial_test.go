// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestStaleAddresses: an address that refuses, or leads to another node, is passed over and proves nothing (PROTOCOL 9.16).
func TestStaleAddresses(t *testing.T) {
	ca := testAuthority(t)
	gone, stranger, moved := startNode(t, ca, "b", nil), startNode(t, ca, "c", nil), startNode(t, ca, "b", nil)
	var rounds atomic.Int32
	reason := make(chan string, 1)
	var a *testNode
	a = startNode(t, ca, "a", func(o *Options) {
		o.OtherAddresses = func(cluster.NodeName) (string, []string) {
			if rounds.Add(1) == 2 {
				reason <- a.Unreached()["b"]
			}
			if rounds.Load() < 3 {
				return stranger.Addr().String(), nil
			}
			return stranger.Addr().String(), []string{moved.Addr().String()}
		}
	})
	_ = gone.Close(false)
	a.setPeers(gone.peer("b"))
	if up := await(t, a.inbox, "link", func(LinkUp) bool { return true }); up.RemoteAddress != moved.Addr().String() {
		t.Errorf("linked to %+v", up)
	}
	if down, found := find(a.inbox, func(LinkDown) bool { return true }); found {
		t.Errorf("a stale address gave %+v", down)
	}
	if why := <-reason; !strings.Contains(why, "nothing listens on "+gone.Addr().String()) || !strings.Contains(why, stranger.Addr().String()) {
		t.Errorf("meanwhile: %s", why)
	}
}
