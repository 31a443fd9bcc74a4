// SPDX-License-Identifier: Apache-2.0

package view

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// View is one node and what it knows of the others. Nothing in it, and nothing that it points to, is changed afterwards.
type View struct {
	Name    cluster.NodeName
	Self    cluster.Incarnation
	Version string

	Forming string // what the node waits for before it is part of a cluster
	Aside   bool   // a cluster is not being formed with it: somebody has to decide about its volume first

	Removed string // why the cluster has no place for it any more

	Apart map[cluster.NodeName]cluster.Mismatch // the nodes that answer, and do not belong to this one

	State      *cluster.State // nil: it is not part of a cluster yet
	Applied    uint64         // the last entry of the log that this node has applied
	Term       uint64
	Leader     cluster.Incarnation // of raft; zero: none known
	Registered bool                // the cluster knows this boot of the node
	HasData    bool                // the node's data directory is complete
	Shut       bool                // this standby keeps readers out (PROTOCOL 12.12)

	Local     cluster.Status              // what the node says of itself
	Peers     []Peer                      // the other nodes, members or not
	Unreached map[cluster.NodeName]string // why there is no link to a node
	Gateways  []Gateway                   // those that are linked to this node
	Decision  string                      // the last one, in a sentence
	Rule      cluster.RuleID              // that made it
	Now       time.Duration               // the node's clock at the last step of its loop; zero: the loop did not answer
}

// Peer is what a node knows of another one.
type Peer struct {
	Name      cluster.NodeName
	Inc       cluster.Incarnation // zero: it was never heard
	Linked    bool
	LinkAge   time.Duration   // since the link came up or went down
	Status    *cluster.Status // the last one heard; nil: none
	StatusAge time.Duration
	Version   string // of the program at the other end of the link
	Host      string // at which this node reaches it; empty: unknown
}

// Gateway is a gateway that is linked to this node, as it describes itself.
type Gateway struct {
	Name    string        `json:"name"` // its container's hostname
	Address string        `json:"-"`    // from which it is linked, as the node sees it
	Ports   []GatewayPort `json:"ports"`
	Open    int           `json:"open,omitempty"` // kept sessions in a transaction
}

// GatewayPort is one port of a gateway. The numbers after Waiting count since the gateway began.
type GatewayPort struct {
	Leads    string            `json:"leads"` // to: primary or standby
	Clients  int               `json:"clients"`
	Waiting  int               `json:"waiting"`
	Waited   uint64            `json:"waited"`            // clients that had to wait for a server, and got one
	WaitedMS uint64            `json:"waited_ms"`         // all of them together
	Refused  map[string]uint64 `json:"refused,omitempty"` // by reason: a short word
}

// Service is what a node does for clients. Gateways are told.
type Service struct {
	Cluster  string        `json:"cluster"`             // to which this node belongs
	Former   string        `json:"former,omitempty"`    // the clusters from which that one was recovered
	Epoch    cluster.Epoch `json:"epoch"`               // the newest that this node knows; an open election has begun one
	Writes   bool          `json:"writes,omitempty"`    // it is the primary and lets clients in, under a lease that still runs
	Reads    bool          `json:"reads,omitempty"`     // it is a standby that streams, and readers find all rows
	Holds    bool          `json:"holds,omitempty"`     // it is the primary and about to hand over: open transactions go on, and nothing new begins
	KeptFrom cluster.Epoch `json:"kept_from,omitempty"` // no acknowledged commit was lost since that epoch, so sessions that began in it, or later, may go on here
	Port     int           `json:"port,omitempty"`      // of its Postgres
}

// Peer is what is known of another node; nil: nothing.
func (v *View) Peer(inc cluster.Incarnation) *Peer {
	if i := slices.IndexFunc(v.Peers, func(p Peer) bool { return p.Inc == inc }); i >= 0 {
		return &v.Peers[i]
	}
	return nil
}

// Linked reports whether a node can be talked to.
func (v *View) Linked(inc cluster.Incarnation) bool {
	p := v.Peer(inc)
	return inc == v.Self || p != nil && p.Linked
}

// VersionOf is the version that a node runs, or ran when it was last there.
func (v *View) VersionOf(inc cluster.Incarnation) string {
	if inc == v.Self {
		return v.Version
	}
	if p := v.Peer(inc); p != nil && p.Linked && p.Version != "" {
		return p.Version
	}
	if v.State != nil && v.State.Member(inc) != nil {
		return v.State.Member(inc).Version
	}
	return ""
}

// Replaced reports whether another volume runs under the name of a member, and has not taken its place in the cluster yet.
func (v *View) Replaced(m *cluster.Member) bool {
	return !v.Linked(m.Inc) && (m.Name == v.Name || slices.ContainsFunc(v.Peers, func(p Peer) bool {
		return p.Linked && p.Name == m.Name && v.State.Member(p.Inc) == nil
	}))
}

// Lacking says what an operator can do when too few nodes are in reach: for a majority, or for a primary whose commits return. Empty:
// there are enough, or this node has no vote to bring along.
func (v *View) Lacking() string {
	if v.State == nil || v.Removed != "" || v.Server() != 0 {
		return ""
	}
	if why := v.Misplaced(); why != "" {
		return why
	}
	if !v.State.IsVoter(v.Self) {
		return ""
	}
	if me := v.State.Member(v.Self); me == nil || me.Quarantined { // it takes no part, whoever else is there
		return ""
	}
	voters := v.State.Voters()
	needed := cluster.Majority(len(voters))
	missing := needed
	var away, emptied []string
	stale := v.apart(cluster.StalePeer)
	for _, inc := range voters {
		switch m := v.State.Member(inc); {
		case v.Linked(inc):
			missing--
		case m != nil && (v.Replaced(m) || slices.Contains(stale, string(m.Name))):
			emptied = append(emptied, string(m.Name))
		default:
			away = append(away, string(v.State.NameOf(inc)))
		}
	}
	if missing <= 0 {
		return v.lackingCopies()
	}
	text := fmt.Sprintf("%d of %d nodes are needed; ", needed, len(voters))
	if len(stale) > 0 {
		text += strings.Join(stale, " and ") + " cannot help with a volume that was rolled back or copied; "
	}
	switch {
	case missing > len(away) && len(stale) > 0:
		text += "bring the last volumes of " + strings.Join(emptied, " and ") + " back"
	case missing > len(away):
		text += "the volumes of " + strings.Join(emptied, " and ") + " are new: bring the old ones back"
	case missing == len(away):
		text += "start " + strings.Join(away, " and ") + ", or mend the network"
	case missing == 1:
		text += "start " + strings.Join(away, " or ") + ", or mend the network"
	default:
		text += fmt.Sprintf("start %d of %s, or mend the network", missing, strings.Join(away, ", "))
	}
	if me := v.State.Member(v.Self); v.HasData && len(stale) == 0 && (me == nil || !me.Learner) { // a learner cannot go on alone
		text += ". The data of " + string(v.Name) + " are here. Ask the others for their status: they may serve. Are they lost for ever? " + cluster.BackupsFirst + ". Otherwise: pgquorum recover"
	}
	return text
}

// apart lists the nodes with a mismatch.
func (v *View) apart(as cluster.Mismatch) (names []string) {
	for name, m := range v.Apart {
		if m == as {
			names = append(names, string(name))
		}
	}
	slices.Sort(names)
	return names
}

// Misplaced says why this node does not belong to the nodes that answer, and what to do. Empty: it does, or a majority of its own cluster is
// there.
func (v *View) Misplaced() string {
	if v.State == nil || v.State.HasMajority(v.Reached()) {
		return ""
	}
	self, voters := string(v.Name), len(v.State.Voters())
	if know := v.apart(cluster.StaleSelf); len(know) > 0 {
		verb := " know"
		if len(know) == 1 {
			verb += "s"
		}
		return "this volume was rolled back or copied: " + strings.Join(know, " and ") + verb + " of a later start of " + self +
			". Give " + self + " an empty volume: it copies the data"
	}
	if others := v.apart(cluster.OtherSecret); len(others) > 0 {
		return self + " has another PGQUORUM_SECRET than " + strings.Join(others, " and ") + ": give every node the same"
	}
	switch others := v.apart(cluster.OtherCluster); {
	case len(others) == 0:
		return ""
	case len(others) < cluster.Majority(voters): // nobody can tell which one is wrong
		return "the volumes of " + self + " and " + strings.Join(others, " and ") + " are from different clusters. Give the node with the wrong one its own " +
			"volume back, or an empty one"
	default:
		return "this volume is from another cluster than those of " + strings.Join(others, " and ") + ". Give " + self + " its own volume back, or an empty one"
	}
}

// Reached lists this node and those to which it has a link.
func (v *View) Reached() []cluster.Incarnation {
	all := []cluster.Incarnation{v.Self}
	for _, p := range v.Peers {
		if p.Linked {
			all = append(all, p.Inc)
		}
	}
	return all
}

// lackingCopies says which copy of the data is missing though a majority is there, as can be where witnesses vote.
func (v *View) lackingCopies() string {
	d := v.State.D
	if d.Mode != cluster.ModeQuorum {
		return ""
	}
	var away []string
	for _, inc := range d.Set {
		if !v.Linked(inc) {
			away = append(away, string(v.State.NameOf(inc)))
		}
	}
	start := "start " + strings.Join(away, " or ") + ", or mend the network"
	switch here := len(d.Set) - len(away); {
	case v.State.Phase == cluster.PhaseElecting && here < len(d.Set)-d.K:
		return "the last commits may be on no other node than " + strings.Join(away, " and ") + ": " + start + ". Is that lost for ever? " +
			cluster.BackupsFirst + ". Otherwise: pgquorum failover"
	case v.State.Phase == cluster.PhasePromoted && v.Linked(v.State.Primary()) && here < d.K+1:
		return fmt.Sprintf("each commit has to be on %d nodes with data, and %d can be reached: %s", d.K+1, here, start)
	}
	return ""
}

// Making reports whether the first data are being made or copied, and no client was let in yet.
func (v *View) Making() bool {
	s := v.State
	return s != nil && v.Linked(s.Founder) && v.Server() == 0 && (s.Phase == cluster.PhaseBlank || s.Phase == cluster.PhasePromoted && s.NeedsCopy)
}

// OneCopy reports whether a commit may be on a single node when it returns, although more nodes have data (PROTOCOL 3.4).
// After a recovery (9.10) that is so until a second node has data.
func (v *View) OneCopy() bool {
	s := v.State
	if s == nil || s.Phase == cluster.PhaseBlank || s.NeedsCopy {
		return false
	}
	data := 0
	for _, m := range s.Members {
		if !m.Witness && !m.Learner {
			data++
		}
	}
	if data == 1 {
		return len(s.Former) > 0
	}
	return data > 1 && !s.Async() && (s.D.K == 0 || s.Pending != nil && s.Pending.K == 0)
}

// StatusOf is what a node says of itself, and how long ago it said so; nil: nothing that is recent enough.
func (v *View) StatusOf(inc cluster.Incarnation) (*cluster.Status, time.Duration) {
	if inc == v.Self {
		return &v.Local, 0
	}
	if p := v.Peer(inc); p != nil && p.Status != nil && p.StatusAge <= cluster.StatusFresh {
		return p.Status, p.StatusAge
	}
	return nil, 0
}

// Epoch is the current epoch; before the first one it is empty.
func (v *View) Epoch() cluster.EpochRecord {
	if v.State == nil {
		return cluster.EpochRecord{}
	}
	return v.State.Epoch()
}

// Primary is the node that the cluster names as its primary; zero: an election is open, or there has been none.
func (v *View) Primary() cluster.Incarnation {
	if v.State == nil || v.State.Phase == cluster.PhaseElecting {
		return 0
	}
	return v.State.Primary()
}

// PrimaryStatus is StatusOf the primary.
func (v *View) PrimaryStatus() (*cluster.Status, time.Duration) {
	p := v.Primary()
	if p == 0 {
		return nil, 0
	}
	return v.StatusOf(p)
}

// LeaseLeft is what remains of the primary's lease; zero: nothing, as far as this node knows.
func (v *View) LeaseLeft() time.Duration {
	s, age := v.PrimaryStatus()
	if s == nil {
		return 0
	}
	return max(0, time.Duration(s.LeaseLeftMS)*time.Millisecond-age)
}

// Server is the node on which clients may write now, under a lease that still runs; zero: none, as far as this node knows.
func (v *View) Server() cluster.Incarnation {
	if s, _ := v.PrimaryStatus(); s == nil || !s.Serving || v.LeaseLeft() == 0 {
		return 0
	}
	return v.Primary()
}

// Serving reports whether this node is the Server.
func (v *View) Serving() bool { return v.Self != 0 && v.Server() == v.Self }

// PostgresUp reports whether the Postgres of this node answers.
func (v *View) PostgresUp() bool {
	switch v.Local.Role {
	case cluster.RoleServing, cluster.RoleFollowing, cluster.RoleFenced:
		return true
	case cluster.RoleDown, cluster.RolePromoting:
	}
	return false
}

// sender is the primary's WAL sender for a node; nil: the primary lists none now.
func (v *View) sender(inc cluster.Incarnation) *cluster.Sender {
	p, _ := v.PrimaryStatus()
	if p == nil {
		return nil
	}
	app := cluster.SyncName(v.State.NameOf(inc), inc, v.State.Epoch().Epoch)
	if i := slices.IndexFunc(p.Senders, func(s cluster.Sender) bool { return s.App == app }); i >= 0 {
		return &p.Senders[i]
	}
	return nil
}

// Streaming reports whether a standby keeps up with the primary. It must say so itself, because a WAL sender outlives a frozen
// receiver by many seconds. While the primary's own list is known, the node must also be in that list.
func (v *View) Streaming(inc cluster.Incarnation) bool {
	st, _ := v.StatusOf(inc)
	if inc == v.Primary() || st == nil || st.Role != cluster.RoleFollowing || !v.Linked(inc) {
		return false
	}
	if p, _ := v.PrimaryStatus(); p != nil && p.Serving {
		s := v.sender(inc)
		return s != nil && s.State == "streaming"
	}
	return st.Streaming
}

// Stalled reports whether a change of durability waits for a standby, and none streams. Until one does, no member comes or goes (PROTOCOL 9.8).
func (v *View) Stalled() bool {
	p := v.State.Pending
	return p != nil && p.K > 0 && !slices.ContainsFunc(p.Set, v.Streaming)
}

// Sync reports whether a node's acknowledgement counts now, as the primary's Postgres sees it.
func (v *View) Sync(inc cluster.Incarnation) bool {
	if v.State == nil || !slices.Contains(v.State.D.Set, inc) {
		return false
	}
	s := v.sender(inc)
	return s != nil && s.State == "streaming" && (s.Sync == "quorum" || s.Sync == "sync")
}

// Lag is how far the WAL on a node's disk is behind the primary's.
func (v *View) Lag(inc cluster.Incarnation) (bytes uint64, known bool) {
	p, _ := v.PrimaryStatus()
	if p == nil || inc == v.Primary() {
		return 0, false
	}
	if s := v.sender(inc); s != nil && s.Flush != 0 {
		return Behind(p.Position.LSN, s.Flush), true
	}
	s, _ := v.StatusOf(inc)
	if s == nil || s.Position.LSN == 0 {
		return 0, false
	}
	return Behind(p.Position.LSN, s.Position.LSN), true
}

// Behind is how many bytes are missing at a position; zero: none, or at is further.
func Behind(ahead, at cluster.LSN) uint64 {
	if at >= ahead {
		return 0
	}
	return uint64(ahead - at)
}
