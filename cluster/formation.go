// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// How nodes with empty state directories become one cluster.
//
// There is no raft yet through which they could agree. So each node sends all others an Offer, and computes the first
// state, the "genesis", from the same offers by the same function. That takes every listed node, and not only a
// majority: the missing one might be the one with the user's data. The node whose data the cluster begins with is the
// "founder".

// Offer is what a node contributes to the bootstrap of its cluster (PROTOCOL 9.2). It is durable before it is sent.
type Offer struct {
	Name     NodeName          `json:"name"`
	Inc      Incarnation       `json:"inc"`
	Witness  bool              `json:"witness,omitempty"`
	Learner  bool              `json:"learner,omitempty"`
	Priority int               `json:"priority"`
	HasData  bool              `json:"has_data"`
	System   SystemID          `json:"system,string"`
	Settings FormationSettings `json:"settings"`
	Seed     string            `json:"seed,omitempty"` // random and secret: this node's part of State.Seed
	Program

	Waits string `json:"waits,omitempty"` // why the sender cannot take part yet; while set, it blocks the bootstrap

	Follow *FollowStatus `json:"follow,omitempty"` // only in a standby cluster

	Seen []Incarnation `json:"seen,omitempty"` // whose offers the sender has, sorted; not a part of the genesis
}

// FormationSettings holds the settings that must be the same on all nodes at bootstrap.
type FormationSettings struct {
	Cluster string     `json:"cluster"`
	Peers   []NodeName `json:"peers"` // sorted
	LeaseMS int64      `json:"lease_ms"`
	Mode    Mode       `json:"mode"`
	FastOff bool       `json:"fast_off,omitempty"`
	MaxLag  uint64     `json:"max_lag"`
	Paused  bool       `json:"paused,omitempty"` // PGQUORUM_FAILOVER=manual
	Restore string     `json:"restore,omitempty"`
}

// Setting is one of these settings as it is written in the environment.
type Setting struct{ Variable, Value string }

// Settings returns all of them, in a fixed order.
func (f FormationSettings) Settings() []Setting {
	return []Setting{
		{"PGQUORUM_PEERS", JoinNames(f.Peers, ",")},
		{"PGQUORUM_CLUSTER", f.Cluster},
		{"PGQUORUM_DURABILITY", string(f.Mode)},
		{"PGQUORUM_LEASE", (time.Duration(f.LeaseMS) * time.Millisecond).String()},
		{"PGQUORUM_FAST_FAILOVER", ifElse(f.FastOff, "off", "on")},
		{"PGQUORUM_FAILOVER", ifElse(f.Paused, "manual", "auto")},
		{"PGQUORUM_MAX_LAG", exactSize(f.MaxLag)},
		{"PGQUORUM_RESTORE", cmp.Or(f.Restore, "not set")},
	}
}

// exactSize formats a number of bytes in the largest Postgres unit that needs no fraction.
func exactSize(n uint64) string {
	units := []string{"B", "kB", "MB", "GB", "TB"}
	i := 0
	for n != 0 && n%1024 == 0 && i < len(units)-1 {
		n, i = n/1024, i+1
	}
	return strconv.FormatUint(n, 10) + units[i]
}

func ifElse(b bool, yes, no string) string {
	if b {
		return yes
	}
	return no
}

// JoinNames joins names with a separator.
func JoinNames(names []NodeName, sep string) string {
	words := make([]string, len(names))
	for i, n := range names {
		words[i] = string(n)
	}
	return strings.Join(words, sep)
}

// settingsDiff describes how the settings of two nodes differ, or returns "".
func settingsDiff(a, b Offer) string {
	var parts []string
	theirs := b.Settings.Settings()
	for i, s := range a.Settings.Settings() {
		if s != theirs[i] {
			parts = append(parts, fmt.Sprintf("%s is %s on %s and %s on %s", s.Variable, s.Value, a.Name, theirs[i].Value, b.Name))
		}
	}
	return strings.Join(parts, "; ")
}

// Missing returns the peers that have made none of these offers.
func (f FormationSettings) Missing(offers []Offer) []NodeName {
	var missing []NodeName
	for _, n := range f.Peers {
		if !slices.ContainsFunc(offers, func(o Offer) bool { return o.Name == n }) {
			missing = append(missing, n)
		}
	}
	return missing
}

// WaitingError means that some peers have made no offer yet. Nothing else is wrong.
type WaitingError struct{ For []NodeName }

func (e *WaitingError) Error() string { return e.Because(nil) }

// Because is Error with the reason for each missing peer, where known.
func (e *WaitingError) Because(why map[NodeName]string) string {
	parts := make([]string, len(e.For))
	for i, n := range e.For {
		parts[i] = string(n)
		if why[n] != "" {
			parts[i] += " (" + why[n] + ")"
		}
	}
	return "form a cluster: waiting for " + strings.Join(parts, ", ")
}

// Genesis computes the first state of a cluster from the offers of all its nodes. Every node computes the same state.
func Genesis(offers []Offer) (*State, error) {
	offers = slices.Clone(offers)
	slices.SortFunc(offers, func(a, b Offer) int { return cmp.Compare(a.Name, b.Name) })
	if len(offers) == 0 {
		return nil, fmt.Errorf("form a cluster: no offers")
	}
	for _, o := range offers {
		if o.Waits != "" { // an operator must first decide about the data that this node has found
			return nil, fmt.Errorf("form a cluster: waiting for %s: %s", o.Name, o.Waits)
		}
	}
	founder, err := onlyOfferWithData(offers)
	if err != nil {
		return nil, err
	}
	f := offers[0].Settings // all have the same
	if m := f.Missing(offers); len(m) > 0 || len(offers) != len(f.Peers) {
		return nil, &WaitingError{For: m}
	}

	// The nodes of a standby cluster that is promoted all have copies of the same data.
	promoted, copies, err := promotedFounder(offers)
	switch {
	case err != nil:
		return nil, err
	case promoted != nil && founder != nil:
		return nil, fmt.Errorf("form a cluster: %s has other data than the promoted %s: move its volume aside", founder.Name, promoted.Name)
	case promoted != nil:
		s := genesisState(offers, promoted, f)
		// With NeedsCopy, the primary admits no client until it has a synchronous standby.
		s.NeedsCopy = copies > 1 // a second copy attaches in a moment, but a clone would prolong the outage
		return s, nil
	}

	if founder == nil { // nobody has data: take the first data node by name
		i := slices.IndexFunc(offers, func(o Offer) bool { return !o.Witness && !o.Learner })
		if i < 0 {
			return nil, fmt.Errorf("form a cluster: every node is a witness or a learner")
		}
		founder = &offers[i]
	}
	return genesisState(offers, founder, f), nil
}

// onlyOfferWithData checks that the offers fit together, and returns the one that brings data, or nil. All other nodes
// will be cloned from it, so data anywhere else is an error: only an operator can tell which matters.
func onlyOfferWithData(offers []Offer) (founder *Offer, err error) {
	for i := range offers {
		o := &offers[i]
		if err := o.checkCompatible(offers[:i]); err != nil {
			return nil, err
		}
		if !o.HasData {
			continue
		}
		if o.Witness || o.Learner {
			return nil, fmt.Errorf("form a cluster: %s is a %s and has data (system identifier %d); run it as a data node or move its volume aside",
				o.Name, ifElse(o.Witness, "witness", "learner"), o.System)
		}
		if founder != nil {
			return nil, fmt.Errorf("form a cluster: %s (system identifier %d) and %s (%d) both have data; keep the volume of one and move the others aside",
				founder.Name, founder.System, o.Name, o.System)
		}
		founder = o
	}
	return founder, nil
}

// checkCompatible returns an error if an offer conflicts with those before it, which are sorted by name.
func (o *Offer) checkCompatible(before []Offer) error {
	if o.Inc == 0 || slices.ContainsFunc(before, func(p Offer) bool { return p.Inc == o.Inc }) {
		return fmt.Errorf("form a cluster: %s has incarnation %s, which is not unique; its volume was copied: move it aside", o.Name, o.Inc)
	}
	if len(before) == 0 {
		return nil
	}
	first := before[0]
	if o.Level != first.Level { // a program that does not know every field of an offer would compute another genesis
		return fmt.Errorf("form a cluster: %s runs version %s and %s version %s: start every node with the same image",
			first.Name, first.Version, o.Name, o.Version)
	}
	if d := settingsDiff(first, *o); d != "" {
		return fmt.Errorf("form a cluster: %s: make it the same on every node", d)
	}
	if o.Name == before[len(before)-1].Name {
		return fmt.Errorf("form a cluster: two nodes are called %s: give each container its own hostname (or PGQUORUM_NODE)", o.Name)
	}
	return nil
}

// genesisState makes all nodes but read replicas voters. Only the founder has data, so it alone is the durability set.
// The cluster's ID and its secret seed are hashes of all offers, each of which has a random part.
func genesisState(offers []Offer, founder *Offer, f FormationSettings) *State {
	all := mustJSON(offers)
	id := sha256.Sum256(all)
	seed := sha256.Sum256(append([]byte("seed:"), all...))
	s := &State{
		Level:     offers[0].Level,
		ClusterID: hex.EncodeToString(id[:16]),
		Seed:      hex.EncodeToString(seed[:]),
		Founder:   founder.Inc,
		Phase:     PhaseBlank,
		D:         Durability{Set: []Incarnation{founder.Inc}, K: 0, Mode: f.Mode},
		LeaseMS:   f.LeaseMS,
		FastOff:   f.FastOff,
		MaxLag:    f.MaxLag,
		Paused:    f.Paused,
	}
	var voters []Incarnation
	data := 0
	for _, o := range offers {
		if o.Learner { // it joins when there is a cluster
			continue
		}
		if !o.Witness {
			data++
		}
		s.Members = append(s.Members, Member{Inc: o.Inc, Name: o.Name, Witness: o.Witness, Voter: true, Priority: o.Priority, Program: o.Program})
		voters = append(voters, o.Inc)
	}
	slices.SortFunc(s.Members, func(a, b Member) int { return cmp.Compare(a.Inc, b.Inc) })
	slices.Sort(voters)
	s.NeedsCopy = !founder.HasData && data > 1 // adopted data is served at once, as it was before the migration
	s.Configs = []VoterConfig{{Index: 1, Voters: voters}}
	return s
}
