// SPDX-License-Identifier: Apache-2.0

package statuslog

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// An operator who reads the container's log wants a few sentences, and not every decision. A Tracker gets a Snapshot
// after each step of the node, compares it with what it has logged, and words what has changed: the node's role, the
// members, which nodes have a commit, and what the node has long been waiting for. An epoch is one primary's time in
// office, and an incarnation the identity of a node's volume.

// waitLogDelay is how long a node must have waited for the same reason before the log reports that.
const waitLogDelay = 3 * time.Second

// Snapshot is what a node knows at one moment.
type Snapshot struct {
	Now     time.Duration
	Self    cluster.Incarnation
	State   *cluster.State
	Current bool // the state is the cluster's present one, and not read again from the log after a start

	Serves  bool // this node is the primary and lets clients in
	Follows bool // this node streams from the primary
	Waits   string
}

// Tracker remembers what was logged.
type Tracker struct {
	role role // as logged last

	cause           cluster.Cause // of the last election
	previousPrimary cluster.NodeName

	durability  cluster.Durability
	members     []cluster.Incarnation
	unreachable map[cluster.NodeName]bool

	waitReason string
	since      time.Duration
	waitLogged bool
}

// role is what a node is in an epoch.
type role struct {
	epoch           cluster.Epoch
	serves, follows bool
}

// Update returns the messages for what has changed.
func (s *Tracker) Update(v Snapshot) []string {
	st := v.State
	if st.Phase == cluster.PhaseElecting && v.Current {
		s.cause, s.previousPrimary = st.Election.Cause, st.NameOf(st.Primary())
	}
	if !v.Current {
		return s.waitMessages(v)
	}
	var out []string
	if now := (role{st.Epoch().Epoch, v.Serves, v.Follows}); now != s.role && (v.Serves || v.Follows) {
		out = append(out, s.roleMessage(v))
		s.role = now
	}
	if v.Serves {
		out = append(out, s.joinMessages(st)...)
		// D is the durability: the nodes in Set, of which K standbys must have each commit. Pending is a change of it.
		if st.Pending == nil && !s.durability.Equal(st.D) {
			s.durability = st.D
			out = append(out, durabilityMessage(st))
		}
	}
	return append(out, s.waitMessages(v)...)
}

func (s *Tracker) roleMessage(v Snapshot) string {
	name, epoch := string(v.State.NameOf(v.Self)), v.State.Epoch().Epoch
	switch {
	case v.Follows:
		return name + " follows " + string(v.State.NameOf(v.State.Primary()))
	case epoch == 1 || epoch == s.role.epoch || s.cause == "":
		return name + " is the primary"
	}
	return name + " is the new primary: " + v.State.WhyElected(epoch, s.cause, s.previousPrimary)
}

// joinMessages reports members that have joined since the last time.
func (s *Tracker) joinMessages(st *cluster.State) []string {
	if slices.EqualFunc(st.Members, s.members, func(m cluster.Member, i cluster.Incarnation) bool { return m.Inc == i }) {
		return nil
	}
	var now []cluster.Incarnation
	var out []string
	for _, m := range st.Members {
		now = append(now, m.Inc)
		if s.members != nil && !slices.Contains(s.members, m.Inc) {
			out = append(out, string(m.Name)+" joins the cluster")
		}
	}
	s.members = now
	return out
}

// durabilityMessage reports which nodes have a commit before it returns.
func durabilityMessage(st *cluster.State) string {
	primary := string(st.NameOf(st.Primary()))
	var others []string
	for _, i := range st.D.Set {
		if i != st.Primary() {
			others = append(others, string(st.NameOf(i)))
		}
	}
	switch {
	case st.D.Mode == cluster.ModeAsync || st.D.K == 0:
		return "each commit is on " + primary + " before it returns, and not necessarily on any other node"
	case len(others) == st.D.K:
		return "each commit is on " + primary + " and " + strings.Join(others, " and ") + " before it returns"
	}
	return fmt.Sprintf("each commit is on %s and on %d of %s before it returns", primary, st.D.K, strings.Join(others, ", "))
}

// waitMessages reports what a node has been waiting for, after waitLogDelay, and only once.
func (s *Tracker) waitMessages(v Snapshot) []string {
	if v.Serves || v.Follows || v.Waits != s.waitReason {
		s.waitReason, s.since, s.waitLogged = v.Waits, v.Now, false
		return nil
	}
	if s.waitLogged || v.Waits == "" || v.Now < s.since+waitLogDelay {
		return nil
	}
	s.waitLogged, s.role = true, role{} // the next role is logged again
	return []string{v.Waits}
}

// PeerDown reports that the last link to a node ended, and how: "'s container died".
func (s *Tracker) PeerDown(name cluster.NodeName, how string) []string {
	if name == "" || s.unreachable[name] {
		return nil
	}
	if s.unreachable == nil {
		s.unreachable = map[cluster.NodeName]bool{}
	}
	s.unreachable[name] = true
	return []string{string(name) + how}
}

// PeerUp reports that a node is reachable again.
func (s *Tracker) PeerUp(name cluster.NodeName) []string {
	if !s.unreachable[name] {
		return nil
	}
	delete(s.unreachable, name)
	return []string{string(name) + " is reachable again"}
}
