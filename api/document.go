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

// Status is the document behind `pgquorum status --json`.
func Status(v *view.View) status.Doc {
	d := status.Doc{
		Node: string(v.Name), Version: v.Version, Phase: status.PhaseForming, Forming: v.Forming,
		Decision: v.Decision, Rule: string(v.Rule), Members: members(v), Gateways: gateways(v), History: []status.Event{}, Changes: []status.Change{},
		Durability: status.Durability{Set: []string{}},
	}
	s := v.State
	if v.Removed != "" { // what it knows of the cluster is out of date
		d.Phase, d.Forming = status.PhaseRemoved, v.Removed
		d.Members = slices.DeleteFunc(d.Members, func(m status.Member) bool { return m.Name != d.Node })
		return d
	}
	if s == nil {
		if v.Aside {
			d.Phase = status.PhaseWaiting
		}
		return d
	}
	e := s.Epoch()
	d.Cluster, d.Phase, d.Paused = s.ClusterID, string(s.Phase), s.Paused
	d.Epoch, d.Timeline = uint64(e.Epoch), uint32(e.Timeline)
	if server := v.Server(); server != 0 {
		d.Primary = string(s.NameOf(server))
	}
	if v.Leader != 0 {
		d.Leader = string(s.NameOf(v.Leader))
	}
	d.Lacking, d.WayOut = v.Lacking(), wayOut(v)
	if v.Making() && d.Lacking == "" {
		d.Forming = making(v)
	}
	d.Durability = durability(s, s.D)
	if s.Pending != nil {
		p := durability(s, *s.Pending)
		d.Durability.Pending = &p
	}
	d.Backups = backups(v)
	d.Redundant, d.OneCopy, d.Update, d.Upgrade, d.Waits = redundant(v), v.OneCopy(), update(s), upgrade(v), waits(v)
	d.History, d.Changes, d.Refuses = history(s), changes(s), refuses(v)
	return d
}

// making says how far the first start is.
func making(v *view.View) string {
	s := v.State
	if founder, _ := v.StatusOf(s.Founder); s.Phase == cluster.PhaseBlank && founder != nil && founder.Trouble != "" {
		return "there is no database: " + string(s.NameOf(s.Founder)) + " has to make it, and is in trouble"
	}
	if s.Phase == cluster.PhaseBlank {
		return "the database is being made on " + string(s.NameOf(s.Founder)) + "; the others copy it afterwards"
	}
	return "the database is on " + string(s.NameOf(s.Founder)) + "; clients are let in when a second node has copied it"
}

// public is the document for everybody who reaches the port. The output of users' scripts is left out: it may quote secrets. So are
// the addresses of gateways: most gateways are on the machines of applications.
func public(d status.Doc) status.Doc {
	for i := range d.Members {
		d.Members[i].Said, d.Members[i].Differs, d.Members[i].NotCopied, d.Members[i].Advice = "", nil, nil, nil
	}
	for i := range d.Gateways {
		d.Gateways[i].Address = ""
	}
	return d
}

// backups is what the primary says of them, and who has not heard of them.
func backups(v *view.View) *status.Backups {
	p, _ := v.PrimaryStatus()
	if p == nil || !p.Serving {
		return nil
	}
	b := &status.Backups{}
	var lacking []string
	known := false
	for i := range v.State.Members {
		m := &v.State.Members[i]
		s, _ := v.StatusOf(m.Inc)
		switch {
		case s == nil || m.Witness:
		case s.Archive == nil:
			lacking = append(lacking, string(m.Name))
		default:
			known = true
			if s.Archive.Doing != "" {
				b.Doing = string(m.Name) + ": " + s.Archive.Doing
			}
		}
	}
	if !known {
		return nil
	}
	if len(lacking) > 0 {
		b.Lacking = "PGQUORUM_BACKUP is missing on " + strings.Join(lacking, ", ") + ": no backups are made while such a node is the primary"
	}
	if a := p.Archive; a != nil {
		b.BehindS, b.Since, b.Tried, b.TriedS = a.AgeS, clock(a.Since*1000), clock(a.Tried*1000), a.TriedS
		if a.Answers && a.Asked > 0 {
			b.Requests = &status.BackupRequests{Asked: a.Asked, Answered: a.Answered, Failure: a.Failure, Blocked: a.Blocked}
		}
		if a.Last != nil {
			b.Last, b.By, b.Bytes = clock(a.Last.At*1000), string(a.Last.Node), a.Last.Bytes
		}
	}
	return b
}

// wayOut says what an operator can do when the cluster waits for an order; empty: it does not.
func wayOut(v *view.View) string {
	if v.State == nil || !v.State.Paused || v.State.Phase == cluster.PhaseElecting || v.State.Phase == cluster.PhaseBlank || v.Server() != 0 ||
		v.Lacking() != "" { // no order can be carried out
		return ""
	}
	return "automatic failover is off, and the primary " + string(v.State.NameOf(v.State.Primary())) + " does not serve. If it is not to come back, or its machine was rebooted: " +
		cluster.WayOutOfPause
}

func durability(s *cluster.State, d cluster.Durability) status.Durability {
	out := status.Durability{Mode: string(d.Mode), K: d.K, Set: []string{}}
	for _, inc := range d.Set {
		out.Set = append(out.Set, string(s.NameOf(inc)))
	}
	slices.Sort(out.Set)
	return out
}

// upgrade says how far an upgrade to another major version is, and who still keeps the data from before the last one (PROTOCOL 20); empty: nobody.
func upgrade(v *view.View) string {
	s := v.State
	p, _ := v.PrimaryStatus()
	switch {
	case s.Phase == cluster.PhaseElecting && s.Election.Cause == cluster.CauseUpgrade:
		return "under way: the database is stopped for it. Leave the nodes alone"
	case p != nil && p.Upgrading != "":
		return "under way: " + p.Upgrading
	case s.WayBack != nil:
		return fmt.Sprintf("%s keeps the data from before Postgres %d: `pgquorum upgrade --finish` lets them go, and `--undo` goes back to them",
			s.NameOf(s.WayBack.Keeper), s.WayBack.Major)
	}
	return ""
}

// update says which nodes run an older version, so that the newest rules do not count yet (PROTOCOL 2.5.b); empty: none.
func update(s *cluster.State) string {
	newest := s.Level
	for _, m := range s.Members {
		newest = max(newest, m.Level)
	}
	var older []string
	for _, m := range s.Members {
		if max(m.Level, 1) < newest && !m.Quarantined {
			older = append(older, fmt.Sprintf("%s runs %s", m.Name, cmp.Or(m.Version, "an older version")))
		}
	}
	if len(older) == 0 {
		return ""
	}
	slices.Sort(older)
	return "not finished: " + strings.Join(older, ", ")
}

func history(s *cluster.State) []status.Event {
	out := make([]status.Event, 0, len(s.History))
	for _, h := range s.History {
		e := status.Event{Index: h.Index, Epoch: uint64(h.Epoch), What: h.What, Rule: string(h.Rule), Detail: h.Detail, At: clock(h.At), Reports: h.Reports}
		for _, t := range h.Timings {
			e.Timings = append(e.Timings, status.Timing{Name: t.Name, MS: t.MS})
		}
		out = append(out, e)
	}
	return out
}

// changes lists the primaries that there were.
func changes(s *cluster.State) []status.Change {
	out := make([]status.Change, 0, len(s.Epochs))
	for i, e := range s.Epochs {
		c := status.Change{Epoch: uint64(e.Epoch), Primary: string(s.PrimaryOf(e)), Down: clock(e.Down), Served: clock(e.Served), MayLack: e.Lossy}
		if i > 0 {
			before := s.PrimaryOf(s.Epochs[i-1])
			c.Before, c.Why = string(before), s.WhyElected(e.Epoch, e.Cause, before)
		}
		if e.Down > 0 && e.Served != 0 {
			ms := max(0, e.Served-e.Down)
			c.OutageMS = &ms
		}
		out = append(out, c)
	}
	return out
}

// clock writes a time of the replicated state, in ms since 1970.
func clock(ms int64) string {
	if ms <= 0 {
		return ""
	}
	return time.UnixMilli(ms).UTC().Format("2006-01-02T15:04:05.000Z")
}

// redundant reports whether any one node may be lost now without losing a commit or the service. That is so when three
// nodes vote, every data node votes, is in the durability set, streams and could be followed, no change of these is under way,
// and no node waits to join.
func redundant(v *view.View) bool {
	s := v.State
	if v.Server() == 0 || s.Phase != cluster.PhasePromoted || s.Pending != nil || !s.VotersConfirmed() || len(s.Voters()) < 3 || len(s.D.Set) < 2 {
		return false
	}
	for i := range s.Members {
		m := &s.Members[i]
		said, _ := v.StatusOf(m.Inc)
		if m.Witness && said == nil {
			return false
		}
		if m.Witness || m.Learner {
			continue
		}
		if said != nil && said.Barred || !s.IsVoter(m.Inc) || !slices.Contains(s.D.Set, m.Inc) || m.Inc != s.Primary() && !v.Streaming(m.Inc) {
			return false
		}
	}
	return !slices.ContainsFunc(v.Peers, func(p view.Peer) bool { return p.Linked && s.Member(p.Inc) == nil })
}

// members lists the members, this node and every other node in sight.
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
		case v.State == nil && p.Linked && p.Status == nil: // a node that is not let in yet hears nothing of the members
		case v.State == nil || p.Linked: // once there is a cluster, nobody waits for a node that is neither a member nor there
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
	m.Streaming = v.Streaming(inc)
	m.Sync = m.Streaming && v.Sync(inc)
	if bytes, known := v.Lag(inc); known {
		m.LagBytes = &bytes
	}
	s, _ := v.StatusOf(inc)
	if s != nil && inc != 0 {
		m.Epoch, m.Trouble, m.Differs, m.NotCopied, m.Advice = uint64(s.Epoch), s.Trouble, s.Differs, s.NotCopied, s.Advice
		m.Image, m.Data, m.DiskLeft = s.Image, s.Data, s.DiskLeft
		if s.Position.LSN != 0 && (s.Known || s.Role != cluster.RoleDown) { // else it was read before Postgres ran last
			m.Timeline, m.LSN = uint32(s.Position.Timeline), s.Position.LSN.String()
		}
		m.Task = strings.TrimSuffix(s.Task+": "+s.TaskNote, ": ")
		if inc == v.Primary() {
			m.LeaseMS, m.Advice = v.LeaseLeft().Milliseconds(), slices.Concat(m.Advice, altered(v, s))
		}
	}
	m.WhyNot = whyNot(v, name, inc, s, m)
	if s != nil {
		m.Said = s.Said
	}
	m.WALKept = kept(v, inc, m)
	m.Host, m.Port = reached(v, inc)
	return m
}

// altered names the settings that ALTER SYSTEM has set otherwise on the primary than on a standby. Postgres does not replicate them.
func altered(v *view.View, primary *cluster.Status) []string {
	var names []string
	for _, m := range v.State.Members {
		s, _ := v.StatusOf(m.Inc)
		if s == nil || s.Altered == nil || primary.Altered == nil || !v.Streaming(m.Inc) {
			continue
		}
		for _, a := range slices.Concat(s.Altered, primary.Altered) {
			if !slices.Contains(s.Altered, a) || !slices.Contains(primary.Altered, a) {
				name, _, _ := strings.Cut(a, "=")
				names = append(names, name)
			}
		}
	}
	if slices.Sort(names); names == nil {
		return nil
	}
	return []string{"ALTER SYSTEM changes one node only, so the next primary may have another " + strings.Join(slices.Compact(names), ", ") +
		". Type the same on each node, or RESET it and use the compose file (docs/configuration.md). `pgquorum doctor` shows the values"}
}

// reached is where this node reaches a node's Postgres.
func reached(v *view.View, inc cluster.Incarnation) (host string, port int) {
	if inc == v.Self {
		return string(v.Name), v.Local.Port
	}
	if p := v.Peer(inc); inc != 0 && p != nil && p.Linked && p.Status != nil {
		return p.Host, p.Status.Port
	}
	return "", 0
}

// kept is the WAL that the primary keeps for a node that is away; nil: not worth a word. That is so for less than a segment, and
// for WAL that is not kept when the node is linked and well, or when its data are being copied.
func kept(v *view.View, inc cluster.Incarnation, m status.Member) *status.Kept {
	p, _ := v.PrimaryStatus()
	if p == nil {
		return nil
	}
	i := slices.IndexFunc(p.Kept, func(k cluster.Kept) bool { return k.Inc == inc })
	if m.State == status.StateCloning || i < 0 || p.Kept[i].Gone && m.Linked && m.Trouble == "" || !p.Kept[i].Gone && p.Kept[i].Bytes < cluster.SegmentBytes {
		return nil
	}
	k := p.Kept[i]
	return &status.Kept{Bytes: k.Bytes, Most: k.Most, Gone: k.Gone}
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
	case otherSystem(v, inc):
		return status.RoleNone
	case inc == v.Primary():
		return status.RolePrimary
	case !v.State.IsVoter(inc):
		return status.RoleLearner
	}
	return status.RoleStandby
}

// working is the state that an operator sees while a node does one of these tasks.
var working = map[cluster.Task]string{
	cluster.TaskInit: status.StateFounding, cluster.TaskPrepare: status.StateFounding,
	cluster.TaskClone: status.StateCloning, cluster.TaskRewind: status.StateRewinding,
	cluster.TaskStartStandby: status.StateStarting, cluster.TaskStartPrimary: status.StateStarting,
}

// otherSystem reports whether a node's data belong to another cluster. The state may still call it a member.
func otherSystem(v *view.View, inc cluster.Incarnation) bool {
	s, _ := v.StatusOf(inc)
	return s != nil && s.OtherSystem
}

// newcomer reports whether a node is linked, and says nothing of itself because it is not a member yet.
func newcomer(v *view.View, inc cluster.Incarnation) bool {
	p := v.Peer(inc)
	return p != nil && p.Linked && p.Status == nil && v.State != nil && v.State.Member(inc) == nil
}

func stateOf(v *view.View, inc cluster.Incarnation) string {
	s, _ := v.StatusOf(inc)
	switch {
	case newcomer(v, inc):
		return status.StateWaiting
	case inc == 0 || s == nil || !v.Linked(inc):
		return status.StateUnreachable
	case s.Leaving:
		return status.StateStopping
	case role(v, inc) == status.RoleWitness:
		return status.StateVoting
	case working[cluster.Task(s.Task)] != "":
		return working[cluster.Task(s.Task)]
	case v.State == nil || v.State.Member(inc) == nil || v.Making() && s.Role == cluster.RoleDown:
		return status.StateWaiting
	case s.Serving:
		return status.StateServing
	case s.Role == cluster.RolePromoting && v.State.Phase == cluster.PhasePromoted:
		return status.StateAdmitting
	case s.Role == cluster.RolePromoting:
		return status.StatePromoting
	case s.Role == cluster.RoleFollowing && v.Streaming(inc):
		return status.StateStreaming
	case s.Role == cluster.RoleFollowing:
		return status.StateCatchingUp
	case s.Role == cluster.RoleFenced:
		return status.StateFenced
	}
	return status.StateDown
}

// whyNot says why a node could not take over, or does not stream.
func whyNot(v *view.View, name cluster.NodeName, inc cluster.Incarnation, s *cluster.Status, m status.Member) string {
	if inc == 0 {
		return strings.TrimSuffix("never heard of: "+v.Unreached[name], ": ")
	}
	if newcomer(v, inc) && v.Stalled() {
		return "new, and can join only when another standby streams: mend that one first (docs/runbook.md)"
	}
	if newcomer(v, inc) {
		return "new, and waits to be let in"
	}
	if s == nil || !v.Linked(inc) {
		return silence(v, name, inc)
	}
	if m.Role == status.RolePrimary || m.Role == status.RoleWitness || m.Role == status.RoleNone || v.State == nil {
		return "" // RoleNone is explained by the member's Trouble
	}
	mb := v.State.Member(inc)
	if mb == nil {
		return strings.Trim("not a member yet; "+s.TaskNote, "; ")
	}
	if v.Making() {
		return s.TaskNote // nobody else has data yet
	}
	var why []string
	say := func(when bool, text string) {
		if when {
			why = append(why, text)
		}
	}
	say(mb.Quarantined, "quarantined")
	say(v.State.Dismissed(mb.Name), "is being removed")
	say(!mb.Learner && !s.Eligible, cmp.Or(s.WhyNot, "not eligible"))
	say(!mb.Learner && !v.State.IsVoter(inc), "does not vote yet")
	say(!mb.Learner && !v.State.InSets(inc), "not in the durability set")
	if p := v.Primary(); p != 0 && !m.Streaming {
		say(true, cmp.Or(s.TaskNote, m.Task, "not streaming"))
	}
	return strings.Join(slices.Compact(why), "; ")
}

func silence(v *view.View, name cluster.NodeName, inc cluster.Incarnation) string {
	switch p := v.Peer(inc); {
	case p != nil && p.Linked && p.Status == nil:
		return "linked, nothing heard yet"
	case p != nil && p.Linked:
		return fmt.Sprintf("linked, silent for %s", roughly(p.StatusAge))
	case p != nil && p.LinkAge > 0:
		return strings.TrimSuffix(fmt.Sprintf("no link for %s: %s", roughly(p.LinkAge), v.Unreached[name]), ": ")
	}
	return strings.TrimSuffix("no link: "+v.Unreached[name], ": ")
}

// roughly rounds a duration for people.
func roughly(d time.Duration) string {
	switch {
	case d < 10*time.Second:
		return d.Round(100 * time.Millisecond).String()
	case d < time.Hour:
		return d.Round(time.Second).String()
	}
	return d.Round(time.Minute).String()
}
