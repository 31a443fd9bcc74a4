// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"crypto/tls"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/lookup"
)

// TestSmallerCluster: a gateway may list nodes that the cluster does not have yet. It does not wait for them.
func TestSmallerCluster(t *testing.T) {
	l, opt := labNodes(t, testTimeout)
	l.a.nodes.Store(&[]Node{opt.Nodes[0]})
	l.a.setService(view.Service{Cluster: "one", Epoch: 1, Writes: true})
	l.run(opt)
	c := l.client()
	l.send(c, firstPacket)
	l.expect(c, "a"+firstPacket)
}

// TestNoLoopback: if pg_hba.conf trusts loopback addresses, every client of the gateway could be a superuser.
func TestNoLoopback(t *testing.T) {
	_, n := startNode(t, "a", []byte("key"))
	if _, err := New(Options{}).dialNode(t.Context(), &lookup.Dialer{}, n); !errors.Is(err, errLoopback) {
		t.Errorf("a link to a node at %s: %v", n.Address, err)
	}
}

// TestNodesComeAndGo: a gateway discovers nodes from other nodes, and drops those that the primary no longer lists.
func TestNodesComeAndGo(t *testing.T) {
	l := newLab(t, testTimeout)
	c, third := startNode(t, "c", []byte("a key that is stretched elsewhere"))
	a, b := l.g.opt.Nodes[0], l.g.opt.Nodes[1]
	c.nodes.Store(&[]Node{a, third})
	l.a.nodes.Store(&[]Node{a, b, third})
	c.publish(view.Service{Epoch: 2, Writes: true})
	client := l.client()
	l.send(client, firstPacket)
	l.expect(client, "c"+firstPacket)
	for end := time.Now().Add(testTimeout); ; time.Sleep(time.Millisecond) {
		l.g.mu.Lock()
		linked := slices.Sorted(maps.Keys(l.g.m.nodes))
		l.g.mu.Unlock()
		if slices.Equal(linked, []cluster.NodeName{"a", "c"}) {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("linked to %v", linked)
		}
	}
}

// TestMovedNode: a node that restarts at another address is found there.
func TestMovedNode(t *testing.T) {
	l, opt := labNodes(t, testTimeout)
	a, b := opt.Nodes[0], opt.Nodes[1]
	opt.Nodes = opt.Nodes[:1]
	closed := listen(t)
	_ = closed.Close()
	l.a.nodes.Store(&[]Node{a, {Name: b.Name, Address: closed.Addr().String()}})
	l.run(opt)
	for end := time.Now().Add(testTimeout); !strings.Contains(l.g.LinkErrors(), "no link to b"); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("b is not dialled at its old address")
		}
	}
	l.a.nodes.Store(&[]Node{a, b})
	l.b.publish(view.Service{Epoch: 2, Writes: true})
	l.waitPrimary("b")
}

// TestSessionSurvivesRelink: a link that breaks and reconnects does not harm a kept session, since the primary and
// its epoch are unchanged.
func TestSessionSurvivesRelink(t *testing.T) {
	l := newSessionLab(t, 2*time.Second, answerQueries, answerQueries)
	c := l.login()
	query(c, "select 1")
	if code := readUntilReady(t, c); code != "" {
		t.Fatal(code)
	}
	l.g.mu.Lock()
	before := l.g.m.nodes["a"].link
	_ = l.g.links[before].conn.(*tls.Conn).NetConn().Close()
	l.g.mu.Unlock()
	for end := time.Now().Add(testTimeout); !l.g.withTable(func(t *routingTable) bool {
		e := t.nodes["a"]
		return e != nil && e.link != before && e.service.Writes
	}); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("no new link")
		}
	}
	began := time.Now()
	query(c, "select 1")
	if code := firstErrorCode(t, c); code != "" {
		t.Fatalf("after %v the client receives %s", time.Since(began), code)
	}
}
