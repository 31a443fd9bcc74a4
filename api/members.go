// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// One row of the status for each node: its role, its state, and why it could not take over. The role comes from the
// state that raft replicates, and the rest mostly from the node's own last status, which is nil if none is fresh.
//
// A member is a volume, identified by its incarnation: a node that gets an empty one keeps its name, and replaces the
// old member. Incarnation 0 is a configured peer that was never heard. A node is linked if this one has a connection to
// it. The durability set is the primary with its synchronous standbys. A member is quarantined if its volume is not
// trusted, for example because it was rolled back.

// members lists the members, this node, and all other visible nodes.
func members(v *view.View) []status.Member {
	var out []status.Member
	seen := []cluster.Incarnation{}
	add := func(name cluster.NodeName, inc cluster.Incarnation) {
		if !slices.Contains(seen, inc) {
			seen = append(seen, inc)
			out = append(out, member(v, name, inc))
		}
	}
	if v.State != nil {
		for i := range v.State.Members {
			if m := &v.State.Members[i]; !v.Replaced(m) {
				add(m.Name, m.Inc)
			}
		}
	}
	add(v.Name, v.Self)
	for _, p := range v.Peers {
		switch {
		case p.Inc == 0:
			out = append(out, member(v, p.Name, 0))
		// A node that has not joined yet gets no status from members.
		case v.State == nil && p.Linked && p.Status == nil:
		case v.State == nil || p.Linked: // after the bootstrap, omit unlinked non-members
			add(p.Name, p.Inc)
		}
	}
	slices.SortStableFunc(out, func(a, b status.Member) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Incarnation, b.Incarnation))
	})
	return out
}

func member(v *view.View, name cluster.NodeName, inc cluster.Incarnation) status.Member {
	m := status.Member{Name: string(name), Role: role(v, inc), State: stateOf(v, inc), Linked: v.Linked(inc), Version: v.VersionOf(inc)}
	if inc != 0 {
		m.Incarnation = inc.String()
	}
	m.Machine, m.Joining = v.Machines[inc], isFutureVoter(v, inc)
	m.Streaming = v.Streaming(inc)
	m.Sync = m.Streaming && v.Sync(inc)
	if bytes, known := v.Lag(inc); known {
		m.LagBytes = &bytes
	}
	s, _ := v.StatusOf(inc)
	if s != nil && inc != 0 {
		m.Epoch, m.Differs, m.NotCopied, m.Advice, m.NotCompared = uint64(s.Epoch), s.Differs, s.NotCopied, s.Advice, s.NotCompared
		if m.Linked {
			m.LagSeconds = s.LagS
		}
		m.Image, m.Data, m.DiskLeft, m.DiskFree = s.Image, s.Data, s.DiskLeft, s.DiskFree
		// A node that is down and does not know the end of its WAL reports a position from before the last run of
		// Postgres.
		if s.Position.LSN != 0 && (s.Known || s.Role != cluster.RoleDown) {
			m.Timeline, m.LSN = uint32(s.Position.Timeline), s.Position.LSN.String()
		}
		m.Task, m.TaskNote = strings.TrimSuffix(s.Task+": "+s.TaskNote, ": "), s.TaskNote
		m.Config = memberConfig(s.Config, inc == v.Primary())
		if m.Config != nil {
			m.Config.Stale = s.Stale.Config || s.Role == cluster.RoleDown
		}
		if inc == v.Primary() {
			m.LeaseMS = v.LeaseLeft().Milliseconds()
		}
	}
	m.WhyNot = whyNot(v, name, inc, s, m)
	if s != nil {
		// A scrub is a search of the node's data files for damaged pages.
		m.Said, m.Scrub, m.DataCopy = s.Said, scrubStatus(s.Scrub), s.DataCopy
	}
	if p := v.Peer(inc); m.State == status.StateUnreachable && p != nil && p.Status != nil {
		m.UnreachableS, m.Stopped = int64(p.StatusAge.Seconds()), p.Leaving
	}
	m.LinkRefused = m.State == status.StateUnreachable && slices.Contains(v.Refusals, name)
	m.WALKept = retainedWAL(v, inc, m)
	m.Host, m.Port = postgresAddress(v, inc)
	return m
}

func scrubStatus(s cluster.Scrub) *status.Scrub {
	if !s.Running && s.Ended == 0 && s.Failure == "" && len(s.Damage) == 0 {
		return nil
	}
	out := &status.Scrub{
		Running: s.Running, Progress: s.Progress, Failure: s.Failure, HeadersOnly: s.HeadersOnly, Ended: formatTime(s.Ended), Repaired: formatTime(s.Repaired),
	}
	if s.Suspects {
		out.Progress = "waiting for a checkpoint, to examine an invalid page"
	}
	for _, p := range s.Damage {
		out.Damage = append(out.Damage, p.String())
	}
	return out
}

// postgresAddress returns where this node reaches a node's Postgres.
func postgresAddress(v *view.View, inc cluster.Incarnation) (host string, port int) {
	if inc == v.Self {
		return string(v.Name), v.Local.Port
	}
	if p := v.Peer(inc); inc != 0 && p != nil && p.Linked && p.Status != nil {
		return p.Host, p.Status.Port
	}
	return "", 0
}

// retainedWAL returns the WAL that the primary retains for an absent node. It returns nil if that is less than a
// segment, if the node is cloning, or if none is retained for a linked, healthy node.
func retainedWAL(v *view.View, inc cluster.Incarnation, m status.Member) *status.Kept {
	p, _ := v.PrimaryStatus()
	if p == nil {
		return nil
	}
	// Kept has an entry for each absent member's slot. Gone means that its WAL is no longer retained.
	i := slices.IndexFunc(p.Kept, func(k cluster.RetainedWAL) bool { return k.Inc == inc })
	if m.State == status.StateCloning || i < 0 {
		return nil
	}
	k := p.Kept[i]
	isHealthy := m.Linked && !ownProblems(v, inc).Serious()
	if (k.Gone && isHealthy) || (!k.Gone && k.Bytes < cluster.SegmentBytes) {
		return nil
	}
	return &status.Kept{Bytes: k.Bytes, Most: k.Most, Gone: k.Gone}
}

// ownProblems returns the problems that a node has found itself.
func ownProblems(v *view.View, inc cluster.Incarnation) cluster.Problems {
	if s, _ := v.StatusOf(inc); s != nil {
		return s.Problems
	}
	return nil
}

func role(v *view.View, inc cluster.Incarnation) string {
	if v.State == nil {
		return status.RoleUnknown
	}
	m := v.State.Member(inc)
	switch {
	case m == nil:
		return status.RoleUnknown
	case m.Witness:
		return status.RoleWitness
	case hasForeignData(v, inc):
		return status.RoleNone
	case inc == v.Primary():
		return status.RolePrimary
	case !v.State.IsVoter(inc):
		return status.RoleLearner
	}
	return status.RoleStandby
}

// isFutureVoter reports whether a node is a learner only until it has caught up. Member.Learner marks a read replica,
// which never votes.
func isFutureVoter(v *view.View, inc cluster.Incarnation) bool {
	if role(v, inc) != status.RoleLearner {
		return false
	}
	m := v.State.Member(inc)
	return !m.Learner && !m.Quarantined && !v.State.Dismissed(m.Name)
}

// taskStates maps a running task to the member state shown for it.
var taskStates = map[cluster.Task]string{
	cluster.TaskInit: status.StateFounding, cluster.TaskPrepare: status.StateFounding,
	cluster.TaskClone: status.StateCloning, cluster.TaskRewind: status.StateRewinding,
	cluster.TaskStartStandby: status.StateStarting, cluster.TaskStartPrimary: status.StateStarting,
}

// hasForeignData reports whether a node's data belongs to another cluster. It may still be listed as a member.
func hasForeignData(v *view.View, inc cluster.Incarnation) bool {
	s, _ := v.StatusOf(inc)
	return s != nil && s.OtherSystem
}

// isJoining reports whether a node is linked, but sends no status because it is not a member yet.
func isJoining(v *view.View, inc cluster.Incarnation) bool {
	p := v.Peer(inc)
	return p != nil && p.Linked && p.Status == nil && v.State != nil && v.State.Member(inc) == nil
}

func stateOf(v *view.View, inc cluster.Incarnation) string {
	s, _ := v.StatusOf(inc)
	switch {
	case isJoining(v, inc):
		return status.StateWaiting
	case inc == 0 || s == nil || !v.Linked(inc):
		return status.StateUnreachable
	case s.Leaving:
		return status.StateStopping
	case role(v, inc) == status.RoleWitness:
		return status.StateVoting
	case taskStates[cluster.Task(s.Task)] != "":
		return taskStates[cluster.Task(s.Task)]
	case v.State == nil || v.State.Member(inc) == nil || (v.Initializing() && s.Role == cluster.RoleDown):
		return status.StateWaiting
	case s.Serving:
		return status.StateServing
	case s.Role == cluster.RolePromoting && v.State.Phase == cluster.PhasePromoted:
		return status.StateAdmitting // promoted, but clients wait until standbys have the WAL of the promotion
	case s.Role == cluster.RolePromoting:
		return status.StatePromoting
	case s.Role == cluster.RoleFollowing && v.Streaming(inc):
		return status.StateStreaming
	case s.Role == cluster.RoleFollowing:
		return status.StateCatchingUp
	case s.Role == cluster.RoleFenced:
		return status.StateFenced // in recovery, and streaming from no primary
	}
	return status.StateDown
}

// reconnectPatience is how long a new node waits for a standby that reconnects, before the status asks for a repair.
const reconnectPatience = 30 * time.Second

// joinIsBlocked reports whether a joining node cannot join until an operator repairs a standby. No member is added
// while a change of the durability set is pending, and that waits for a standby. From LevelMerge on the cluster
// resolves this by itself (PROTOCOL 3.3.h), but a lost member of an old release keeps that level out of force.
func joinIsBlocked(v *view.View, inc cluster.Incarnation) bool {
	return v.State.Level < cluster.LevelMerge && v.Stalled() && (!slices.ContainsFunc(v.State.Pending.Set, v.Reconnecting) || v.Peer(inc).LinkAge > reconnectPatience)
}

// whyNot explains why a node cannot be promoted or does not stream.
func whyNot(v *view.View, name cluster.NodeName, inc cluster.Incarnation, s *cluster.Status, m status.Member) string {
	if inc == 0 {
		return strings.TrimSuffix("never seen: "+v.Unreached[name], ": ")
	}
	if isJoining(v, inc) && joinIsBlocked(v, inc) {
		return "new, and can join only when another standby streams: fix that one first (docs/guides/troubleshooting.md#no-standby-can-be-repaired)"
	}
	if isJoining(v, inc) {
		return "new, waiting to join"
	}
	if s == nil || !v.Linked(inc) {
		return describeUnreachable(v, name, inc)
	}
	if m.Role == status.RolePrimary || m.Role == status.RoleWitness || m.Role == status.RoleNone || v.State == nil {
		return "" // RoleNone is explained by the member's problems
	}
	mb := v.State.Member(inc)
	if mb == nil {
		return strings.Trim("not a member yet; "+s.TaskNote, "; ")
	}
	if v.Initializing() {
		return s.TaskNote // no other node has data yet
	}
	var why []string
	addIf := func(when bool, text string) {
		if when {
			why = append(why, text)
		}
	}
	addIf(mb.Quarantined, "quarantined")
	addIf(v.State.Dismissed(mb.Name), "is being removed")
	addIf(!mb.Learner && !s.Eligible, cmp.Or(s.WhyNot, "not eligible"))
	addIf(!mb.Learner && !v.State.IsVoter(inc), "does not vote yet")
	addIf(!mb.Learner && !v.State.InSets(inc), "not in the durability set")
	if v.Reconnecting(inc) {
		addIf(true, cmp.Or(s.TaskNote, "reconnects, because the durability set changes"))
	} else if p := v.Primary(); p != 0 && !m.Streaming {
		addIf(true, cmp.Or(s.TaskNote, m.Task, "not streaming"))
	}
	return strings.Join(slices.Compact(why), "; ")
}

func describeUnreachable(v *view.View, name cluster.NodeName, inc cluster.Incarnation) string {
	switch p := v.Peer(inc); {
	case p != nil && p.Linked && p.Status == nil:
		return "linked, no status received yet"
	case p != nil && p.Linked:
		return fmt.Sprintf("linked, silent for %s", roundDuration(p.StatusAge))
	case p != nil && p.LinkAge > 0:
		return strings.TrimSuffix(fmt.Sprintf("no link for %s: %s", roundDuration(p.LinkAge), v.Unreached[name]), ": ")
	}
	return strings.TrimSuffix("no link: "+v.Unreached[name], ": ")
}

// roundDuration rounds a duration for display.
func roundDuration(d time.Duration) string {
	switch {
	case d < 10*time.Second:
		return d.Round(100 * time.Millisecond).String()
	case d < time.Hour:
		return d.Round(time.Second).String()
	}
	return d.Round(time.Minute).String()
}
