// SPDX-License-Identifier: Apache-2.0

package form

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

func offer(name cluster.NodeName, inc cluster.Incarnation, peers ...cluster.NodeName) cluster.Envelope {
	f := cluster.FormationSettings{Cluster: "t", Peers: peers, LeaseMS: 2000, Mode: cluster.ModeQuorum}
	return cluster.Envelope{From: inc, Offer: &cluster.Offer{Name: name, Inc: inc, Settings: f, Level: cluster.Level, Version: "test"}}
}

// holding is a message whose sender holds these offers.
func holding(e cluster.Envelope, seen ...cluster.Incarnation) cluster.Envelope {
	e.Offer.Seen = seen
	return e
}

func former(peers ...cluster.NodeName) *Former {
	f := New(*offer(peers[0], 1, peers...).Offer, time.Second, 0)
	f.Offer(time.Second)
	return f
}

func expectWait(t *testing.T, f *Former, want string) {
	t.Helper()
	if r := f.Result(); r != nil {
		t.Fatalf("a cluster was formed: %+v", r)
	}
	if got := f.WaitReason(map[cluster.NodeName]string{"pg3": "it sleeps"}); got != want {
		t.Fatalf("%q, want %q", got, want)
	}
}

func TestFormerWaitsForEachPeer(t *testing.T) {
	f := former("pg1", "pg2", "pg3")
	expectWait(t, f, "form a cluster: waiting for pg2, pg3 (it sleeps)")
	f.Received(offer("pg2", 2, "pg1", "pg2", "pg3"))
	expectWait(t, f, "form a cluster: waiting for pg3 (it sleeps)")
	f.RemovePeer(2)
	expectWait(t, f, "form a cluster: waiting for pg2, pg3 (it sleeps)")
	all := []cluster.Incarnation{1, 2, 3}
	f.Received(holding(offer("pg2", 2, "pg1", "pg2", "pg3"), all...))
	f.Received(holding(offer("pg3", 3, "pg1", "pg2", "pg3"), all...))
	if f.Result() == nil {
		t.Fatalf("all peers are present: %s", f.WaitReason(nil))
	}
}

// TestAlone: a node that lists only itself may be a member of a cluster that has grown, and have lost its volume. So it
// waits for a moment, and sends its offer to every node that connects (I7).
func TestAlone(t *testing.T) {
	f := former("pg1")
	expectWait(t, f, "form a cluster: waiting briefly, in case this node belongs to an existing one")
	if _, to, due := f.Offer(time.Second+offerInterval, "pg3", "pg2"); !due || !slices.Equal(to, []cluster.NodeName{"pg2", "pg3"}) {
		t.Errorf("it sends to %v, due %v", to, due)
	}
	f.Received(cluster.Envelope{Genesis: &cluster.GenesisCopy{ClusterID: "theirs"}})
	if r := f.Result(); r == nil || r.State != nil || r.ClusterID != "theirs" {
		t.Errorf("it joins %+v", r)
	}
	f = former("pg1")
	f.Offer(time.Second + SingleNodeWait)
	if r := f.Result(); r == nil || r.State == nil {
		t.Error("it never founds a cluster of its own: " + f.WaitReason(nil))
	}
}

// TestFormerWaitsUntilAllAgree: a cluster is formed only when all nodes hold the same offers. A peer may have formed
// one without this node, or with another one in the place of a node that was emptied, and this node may not have heard
// of it yet (I7).
func TestFormerWaitsUntilAllAgree(t *testing.T) {
	peers := []cluster.NodeName{"pg1", "pg2", "pg3"}
	f := former(peers...)
	f.Received(holding(offer("pg2", 2, peers...), 1, 2, 4)) // 4 is pg3 before it was emptied
	f.Received(holding(offer("pg3", 3, peers...), 1, 2, 3))
	expectWait(t, f, "form a cluster: waiting until pg2 hears pg3")
	f.Received(holding(offer("pg2", 2, peers...), 1, 2, 3, 4))
	expectWait(t, f, "form a cluster: waiting until pg2 has forgotten a node that is gone")
	f.Received(holding(offer("pg2", 2, peers...), 1, 2, 3))
	r := f.Result()
	if r == nil {
		t.Fatal(f.WaitReason(nil))
	}
	other := New(*offer("pg2", 2, peers...).Offer, time.Second, 0)
	other.Received(holding(offer("pg1", 1, peers...), 1, 2, 3))
	other.Received(holding(offer("pg3", 3, peers...), 1, 2, 3))
	if o := other.Result(); o == nil || o.ClusterID != r.ClusterID {
		t.Fatalf("another cluster: %+v and %+v", o, r)
	}
}

// TestFormerAnnouncesHeldOffers: a node announces at once which offers it holds, so that the formation takes no longer
// than it has to.
func TestFormerAnnouncesHeldOffers(t *testing.T) {
	f := former("pg1", "pg2")
	f.Received(offer("pg2", 2, "pg1", "pg2"))
	e, _, due := f.Offer(time.Second + 1)
	if !due || !slices.Equal(e.Offer.Seen, []cluster.Incarnation{1, 2}) {
		t.Fatalf("due %v, %+v", due, e.Offer)
	}
}

// TestFormerForgetsStaleOffers: an offer that is not repeated expires, even if nobody has reported the end of its link.
func TestFormerForgetsStaleOffers(t *testing.T) {
	f := former("pg1", "pg2")
	f.Received(offer("pg2", 2, "pg1", "pg2"))
	f.Offer(time.Second + offerTTL + 1)
	expectWait(t, f, "form a cluster: waiting for pg2")
}

func TestFormerDetectsDuplicateNames(t *testing.T) {
	f := former("pg1", "pg2", "pg3")
	f.Received(offer("pg2", 2, "pg1", "pg2", "pg3"))
	f.Received(offer("pg2", 4, "pg1", "pg2", "pg3"))
	expectWait(t, f, "form a cluster: two nodes are called pg2: give each container its own hostname (or PGQUORUM_NODE)")
	f.RemovePeer(4)
	expectWait(t, f, "form a cluster: waiting for pg3 (it sleeps)")
}

// TestFormerAnswersEveryOffer: a node that sends an offer is told which peers this node lists, even if it is not one
// of them. Otherwise it would wait without knowing why.
func TestFormerAnswersEveryOffer(t *testing.T) {
	f := former("pg1", "pg2")
	f.Received(offer("pg9", 9, "pg1", "pg9"))
	_, to, due := f.Offer(time.Second + offerInterval)
	if !due || !slices.Equal(to, []cluster.NodeName{"pg2", "pg9"}) {
		t.Fatalf("offer to %v, due %v", to, due)
	}
	if got := f.WaitReason(nil); !strings.Contains(got, "PGQUORUM_PEERS is pg1,pg2 on pg1 and pg1,pg9 on pg9") {
		t.Fatal(got)
	}
}

func TestFormerTimesOut(t *testing.T) {
	f := New(*offer("pg1", 1, "pg1", "pg2").Offer, time.Second, time.Minute)
	if f.TimedOut(time.Second+time.Minute-1) || !f.TimedOut(time.Second+time.Minute) {
		t.Error("the timeout is not respected")
	}
	f.Received(holding(offer("pg2", 2, "pg1", "pg2"), 1, 2))
	if f.TimedOut(time.Hour) {
		t.Error("it timed out although all peers are present")
	}
	if former("pg1", "pg2").TimedOut(1 << 60) {
		t.Error("it timed out without a limit")
	}
}
