// SPDX-License-Identifier: Apache-2.0

package form

// New nodes have to agree on a first state before raft can run, and must never found a second cluster beside one that
// has data. So every listed node takes part. Each sends an offer, which says who it is and what data it has. From the
// same offers every node computes the same first state, the genesis, without a leader or a vote (PROTOCOL 9.2).
//
// It is not enough that a node holds an offer of every other one:
//
//  1. Node a gets the offers of b and c, and forms a cluster.
//  2. The volume of c is emptied. It starts again, and makes a new offer.
//  3. Node b, which has missed the first one, gets that, and forms another cluster.
//
// So each offer also lists the offers that its sender holds, and a node forms a cluster only when all those lists are
// the same as its own. A node that comes after the genesis gets a copy of it from a member, or is told to join.

import (
	"errors"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Former exchanges offers with the other nodes until they can form a cluster. Its own offer must be durable before it
// is sent: a peer may form a cluster with it, which this node must recognise after a crash.
type Former struct {
	// Unreachable means that no other node can link to this one, so none has to be waited for.
	Unreachable bool

	own   cluster.Offer
	peers []peerOffer // the newest offer of each incarnation, until it expires or its link ends

	sent     time.Duration         // when the own offer was last sent; zero: it is due at once
	sentSeen []cluster.Incarnation // the offers that this node held then

	began time.Duration
	now   time.Duration // as of the last call of Offer
	until time.Duration // when it gives up; zero: never

	result       *Formation // nil: there is none yet
	genesisError string     // why an existing genesis could not be used
}

// peerOffer is the offer of another node.
type peerOffer struct {
	offer cluster.Offer
	seen  []cluster.Incarnation // the offers that its sender holds, sorted
	at    time.Duration         // when it last arrived
}

// Formation is the result: the genesis that this node is part of or, without a state, the id of the cluster to join.
type Formation struct {
	ClusterID string
	State     *cluster.State
	System    cluster.SystemID // of the data of the cluster to join, if it has any
}

// Genesis is what the node stores to be part of that cluster, and what it sends to nodes whose offers come later.
func (f *Formation) Genesis() cluster.GenesisCopy {
	g := cluster.GenesisCopy{ClusterID: f.ClusterID}
	if f.State != nil {
		g.State = f.State.Encode()
	}
	return g
}

const (
	offerInterval = 300 * time.Millisecond
	// offerTTL is how long an offer counts after it was last repeated: only nodes that are present form a cluster.
	offerTTL = 10 * offerInterval
	// SingleNodeWait is how long a node that lists nobody else waits for others. The members of a cluster that has
	// grown dial this node within that time, if it is one of them and has lost its volume. It must not
	// found a second cluster then.
	SingleNodeWait = 3 * time.Second
)

// New begins with this node's durable offer. The Former gives up after limit, unless that is zero.
func New(own cluster.Offer, now, limit time.Duration) *Former {
	f := &Former{own: own, began: now, now: now}
	if limit > 0 {
		f.until = now + limit
	}
	return f
}

// ReplaceOffer replaces the offer of a node that did not take part so far. The new offer must be durable.
func (f *Former) ReplaceOffer(own cluster.Offer) {
	f.own = own
	f.sent = 0
}

// TimedOut reports that the limit has passed and no cluster was formed. The program may then end as if it had crashed:
// the offer is on disk, and if others did form a cluster with it, the next start finds that cluster.
func (f *Former) TimedOut(now time.Duration) bool {
	return f.until != 0 && now >= f.until && f.Result() == nil
}

// WaitReason reports what the formation waits for. unreached holds why a peer cannot be reached, where that is known.
func (f *Former) WaitReason(unreached map[cluster.NodeName]string) string {
	var waiting *cluster.WaitingError
	_, err := cluster.Genesis(f.Offers())
	switch {
	case f.genesisError != "":
		return f.genesisError
	case errors.As(err, &waiting):
		return waiting.Because(unreached)
	case err != nil:
		return err.Error()
	case f.waitingForUnlisted():
		return "form a cluster: waiting briefly, in case this node belongs to an existing one"
	}
	return f.disagreement()
}

// waitingForUnlisted reports whether this node lists nobody else, and has not waited for long enough yet.
func (f *Former) waitingForUnlisted() bool {
	// The list of peers includes this node.
	return len(f.own.Settings.Peers) == 1 && !f.Unreachable && f.now < f.began+SingleNodeWait
}

// seen lists the nodes whose offers this node holds, itself among them, sorted.
func (f *Former) seen() []cluster.Incarnation {
	all := []cluster.Incarnation{f.own.Inc}
	for _, p := range f.peers {
		all = append(all, p.offer.Inc)
	}
	slices.Sort(all)
	return all
}

// HasOffer reports whether this node holds the offer of another.
func (f *Former) HasOffer(inc cluster.Incarnation) bool { return slices.Contains(f.seen(), inc) }

// disagreement reports which node holds other offers than this one. It is empty when all hold the same.
func (f *Former) disagreement() string {
	seen := f.seen()
	for _, p := range f.peers {
		if slices.Equal(p.seen, seen) {
			continue
		}
		var lacks []cluster.NodeName
		for _, o := range f.Offers() {
			if !slices.Contains(p.seen, o.Inc) {
				lacks = append(lacks, o.Name)
			}
		}
		if len(lacks) == 0 {
			return "form a cluster: waiting until " + string(p.offer.Name) + " has forgotten a node that is gone"
		}
		slices.Sort(lacks)
		return "form a cluster: waiting until " + string(p.offer.Name) + " hears " + cluster.JoinNames(lacks, " and ")
	}
	return ""
}

// Offer is the message for every listed peer, for every other node that made an offer, and for those that are linked: a
// node that lists this one has to hear which peers this one lists, and a member of a cluster answers. due reports
// whether it is time to send it again, and then it counts as sent.
//
// The caller calls this regularly. That is how the Former learns the time, and drops the offers that have expired.
func (f *Former) Offer(now time.Duration, linked ...cluster.NodeName) (e cluster.Envelope, to []cluster.NodeName, due bool) {
	f.now = now
	f.peers = slices.DeleteFunc(f.peers, func(p peerOffer) bool { return now > p.at+offerTTL })
	seen := f.seen()
	sentLately := f.sent != 0 && now < f.sent+offerInterval
	if sentLately && slices.Equal(seen, f.sentSeen) {
		return e, nil, false
	}
	f.sent = max(now, 1) // zero would mean that it is due
	f.sentSeen = seen
	o := f.own
	o.Seen = seen
	if o.Waits != "" {
		// This node does not want a cluster yet. An older version does not know Waits, but it forms no cluster with a node
		// that hears nobody.
		o.Seen = nil
	}
	return cluster.Envelope{From: f.own.Inc, Offer: &o}, f.recipients(linked), true
}

// recipients names each node that is listed, linked or has made an offer once, except this one.
func (f *Former) recipients(linked []cluster.NodeName) []cluster.NodeName {
	names := slices.Concat(f.own.Settings.Peers, linked)
	for _, p := range f.peers {
		names = append(names, p.offer.Name)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(n cluster.NodeName) bool { return n == f.own.Name })
}

// Received takes a peer's offer or its copy of an existing genesis.
func (f *Former) Received(e cluster.Envelope) {
	switch {
	case e.Offer != nil && e.Offer.Inc != f.own.Inc:
		f.RemovePeer(e.Offer.Inc)
		o := *e.Offer
		o.Seen = nil // it is not part of the genesis
		f.peers = append(f.peers, peerOffer{offer: o, seen: e.Offer.Seen, at: f.now})
	case e.Genesis != nil:
		f.adoptGenesis(*e.Genesis)
	}
}

// adoptGenesis takes the answer of a cluster that exists. It has a state only if this node is part of its genesis.
// Otherwise the node has to join.
func (f *Former) adoptGenesis(g cluster.GenesisCopy) {
	if len(g.State) == 0 {
		f.result = &Formation{ClusterID: g.ClusterID, System: g.System}
		return
	}
	s, err := cluster.DecodeState(g.State)
	if err != nil || s.Member(f.own.Inc) == nil {
		f.genesisError = "a peer sent a genesis that this node cannot use"
		return
	}
	f.result = &Formation{ClusterID: s.ClusterID, State: s}
}

// RemovePeer forgets a peer's offer when its link ends: a peer must be present when the cluster is formed.
func (f *Former) RemovePeer(inc cluster.Incarnation) {
	f.peers = slices.DeleteFunc(f.peers, func(p peerOffer) bool { return p.offer.Inc == inc })
}

// Offers returns the offers that this node holds, its own first.
func (f *Former) Offers() []cluster.Offer {
	all := []cluster.Offer{f.own}
	for _, p := range f.peers {
		all = append(all, p.offer)
	}
	return all
}

// Result is the formation, or nil until it can be made. Every listed peer has to be present and to hold the same
// offers. Once it has been made, it stays, even if those offers expire.
func (f *Former) Result() *Formation {
	if f.result != nil {
		return f.result
	}
	s, err := cluster.Genesis(f.Offers())
	if err != nil || f.disagreement() != "" || f.waitingForUnlisted() {
		return nil
	}
	f.result = &Formation{ClusterID: s.ClusterID, State: s}
	return f.result
}
