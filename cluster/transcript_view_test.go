// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/datadriven"
)

func (l *transcript) peer(d *datadriven.TestData) string {
	name := d.CmdArgs[0].Key
	st := &Status{Role: RoleFollowing, Epoch: l.s.Epoch().Epoch, Known: true, Eligible: true, Position: Position{2, 0x3000}, Streaming: true}
	p := PeerView{Inc: inc(name), Linked: true, LinkAge: 60e9, Status: st}
	if p.Inc == l.s.Primary() {
		st.Role, st.Serving = RoleServing, true
	}
	for _, a := range d.CmdArgs[1:] {
		switch a.Key {
		case "linked":
			p.Linked = boolValue(a)
		case "link_age":
			p.LinkAge = l.dur(a)
		case "status":
			if !boolValue(a) {
				p.Status = nil
			}
		case "starved":
			p.StarvedFor = l.dur(a)
		case "status_age":
			p.StatusAge = l.dur(a)
		case "evidence":
			p.Evidence = l.evidence(a)
		case "join": // under this name
			p.Join = &Member{Inc: p.Inc, Name: NodeName(firstValue(a)), Boot: boot(p.Inc), Program: program(Level)}
		case "runs": // after join
			p.Join.Program = program(int(l.num(a)))
		case "granted":
			st.GrantAgeMS = -1
			if boolValue(a) {
				st.GrantAgeMS = l.dur(a).Milliseconds()
			}
		case "guarded":
			st.Guarded = true
		case "missing":
			st.Missing = incs(a.Vals)
		case "unsteady":
			st.Unsteady = incs(a.Vals)
		case "checkpoint":
			st.Checkpoint = true
		case "no_grant_yet":
			st.NoGrantYet = true
		case "epoch":
			st.Epoch = Epoch(l.num(a))
		case "serving", "streaming":
			*map[string]*bool{"serving": &st.Serving, "streaming": &st.Streaming}[a.Key] = boolValue(a)
		case "backlog":
			st.Backlog = uint64(l.num(a))
		case "mode":
			st.Mode = Mode(firstValue(a))
		case "lease":
			st.LeaseMS = l.num(a)
		case "eligible":
			st.Eligible = boolValue(a)
		case "differs", "unready":
			*map[string]*[]string{"differs": &st.Differs, "unready": &st.Unready}[a.Key] = make([]string, l.num(a))
		case "leaving", "lacks", "barred", "copying", "was_primary":
			*map[string]*bool{"leaving": &st.Leaving, "lacks": &st.Lacks, "barred": &st.Barred, "copying": &st.Copying, "was_primary": &st.WasPrimary}[a.Key] = true
		case "stuck", "shut", "refuses":
			st.stuckFor(a.Key, l.dur(a))
		case "senders": // of these nodes, at their own end
			for _, n := range a.Vals {
				n, lsn, behind := strings.Cut(n, "@")
				s := Sender{App: SyncName(NodeName(n), inc(n), l.s.Epoch().Epoch), State: "streaming", Flush: st.Position.LSN}
				if behind {
					s.Flush, _ = ParseLSN(lsn)
				}
				st.Senders = append(st.Senders, s)
			}
		case "holds":
			st.Holds, st.Known = Holding(firstValue(a)), false
		case "pos":
			st.Position = l.pos(firstValue(a))
		case "started", "down", "pending", "held", "invalid", "version", "limit":
			l.restartStatus(st, a)
		default:
			l.unknownArg(d, a)
		}
	}
	i, found := slices.BinarySearchFunc(l.v.Peers, p.Inc, func(p PeerView, i Incarnation) int { return int(p.Inc) - int(i) })
	if found {
		l.v.Peers[i] = p
	} else {
		l.v.Peers = slices.Insert(l.v.Peers, i, p)
	}
	return ""
}

// evidence reads a, or a/2 for boot number 2 of a.
func (l *transcript) evidence(a datadriven.CmdArg) *Evidence {
	if firstValue(a) == "no" {
		return nil
	}
	name, n, other := strings.Cut(firstValue(a), "/")
	e := &Evidence{Inc: inc(name), Boot: boot(inc(name)), HeldTwice: true}
	if other {
		e.Boot.Number = uint64(n[0] - '0')
	}
	return e
}

func (l *transcript) report(d *datadriven.TestData) string {
	i := inc(d.CmdArgs[0].Key)
	r := TimedReport{
		Inc: i, Boot: boot(i), Election: l.s.Election.Index, Promise: l.s.Election.Epoch, Known: true,
		Position: Position{2, 0x3000}, HighestTL: 2, GrantAgeMS: 500, GrantLeaseMS: l.s.LeaseMS, Eligible: true, Priority: 100, Running: true}
	for _, a := range d.CmdArgs[1:] {
		switch a.Key {
		case "pos":
			r.Position = l.pos(firstValue(a))
			r.HighestTL = max(r.HighestTL, r.Position.Timeline)
		case "unknown":
			r.Known, r.Position = false, Position{}
		case "uncounted": // it names a position, but does not vouch for it
			r.Known = false
		case "granted":
			if r.GrantLeaseMS = 0; boolValue(a) {
				r.GrantAgeMS, r.GrantLeaseMS = l.dur(a).Milliseconds(), l.s.LeaseMS
			}
		case "lease":
			r.GrantLeaseMS = l.dur(a).Milliseconds()
		case "age":
			r.Age = l.dur(a)
		case "killed":
			r.Killed = true
		case "evidence":
			r.Evidence = l.evidence(a)
		case "ineligible":
			r.Eligible, r.WhyNot = false, strings.ReplaceAll(firstValue(a), "_", " ")
		case "priority":
			r.Priority = int(l.num(a))
		case "backlog":
			r.Backlog = uint64(l.num(a))
		case "stopped":
			r.Running = false
		case "boot":
			r.Boot.Number = uint64(l.num(a))
		case "election":
			r.Election = uint64(l.num(a))
		case "promise":
			r.Promise = Epoch(l.num(a))
		case "end": // the last position that was heard from the primary
			r.PrimaryEnd = l.pos(firstValue(a))
		case "highest":
			r.HighestTL = Timeline(l.num(a))
		case "upgraded": // to this system, on timeline 5
			r.Upgraded = &Upgraded{System: SystemID(l.num(a)), Major: 18, End: Position{5, 0x4000}}
		case "restored":
			r.Upgraded = &Upgraded{System: SystemID(l.num(a)), Major: 18, End: Position{4, 0x1000}, RestoredTo: "0/1000"}
		case "not_upgraded":
			r.NotUpgraded = firstValue(a)
		case "back":
			r.Back = true
		default:
			l.unknownArg(d, a)
		}
	}
	at, found := slices.BinarySearchFunc(l.v.Reports, i, func(r TimedReport, i Incarnation) int { return int(r.Inc) - int(i) })
	if found {
		l.v.Reports[at] = r
	} else {
		l.v.Reports = slices.Insert(l.v.Reports, at, r)
	}
	return ""
}

func nodeFlags(n *NodeView) map[string]*bool {
	return map[string]*bool{
		"registered": &n.Registered, "running": &n.Running, "rw": &n.ReadWrite, "known": &n.PositionKnown, "initialized": &n.Initialized, "init_failed": &n.InitFailed,
		"broken": &n.Broken, "attach_ok": &n.AttachOK, "cloned": &n.Cloned, "foreign": &n.ForeignWAL, "discontinued": &n.Discontinued, "unreadable": &n.Unreadable, "diverged": &n.Diverged, "no_rewind": &n.NoRewind, "source": &n.Source, "clone_from": &n.CloneFrom,
		"catch_up": &n.CatchUp, "donor": &n.Donor, "catch_up_ok": &n.CatchUpOK, "catching_up": &n.CatchingUp, "lease": &n.LeaseValid, "promoted_here": &n.PromotedHere,
		"tried": &n.PromoteTried, "serving": &n.Serving, "flushed": &n.FlushQuorum, "margin": &n.MarginOver, "settled": &n.Settled,
		"same_kernel": &n.SameKernel, "crashed": &n.Crashed, "nobody_may_win": &n.NobodyMayWin, "could_failover": &n.CouldFailover, "spare": &n.Spare, "fresh": &n.NeverRan, "gave_up": &n.GaveUp,
		"restart_due": &n.RestartDue, "in_place": &n.StoppedInPlace, "upgrade_ordered": &n.UpgradeOrdered, "bar_rewind": &n.Rejoin.NoRewind, "bar_clone": &n.Rejoin.NoClone,
	}
}

// node begins with a registered node that has complete data of this cluster. Its Postgres is down, and its position
// unknown.
func (l *transcript) node(d *datadriven.TestData) string {
	l.n = NodeView{
		State: l.s, Self: inc(d.CmdArgs[0].Key), Registered: true, Disk: DiskPresent, DiskSystem: l.s.System,
		DiskTL: 2, HighestTL: 2, SameKernel: true, Promise: l.s.Epoch().Epoch, FencedFor: l.s.Epoch().Epoch,
		Removed: l.s.ExclusionReason(NodeName(d.CmdArgs[0].Key), inc(d.CmdArgs[0].Key)),
	}
	flags := nodeFlags(&l.n)
	for _, a := range d.CmdArgs[1:] {
		if f := flags[a.Key]; f != nil {
			*f = boolValue(a)
			continue
		}
		switch a.Key {
		case "told_removed": // by a node that has applied it
			l.n.Removed = l.s.ExclusionReason(NodeName(d.CmdArgs[0].Key), 99)
		case "disk":
			l.n.Disk = DiskKind(firstValue(a))
		case "system":
			l.n.DiskSystem = SystemID(l.num(a))
		case "beside":
			l.n.Beside = SystemID(l.num(a))
		case "disk_tl":
			l.n.DiskTL = Timeline(l.num(a))
		case "highest":
			l.n.HighestTL = Timeline(l.num(a))
		case "promise":
			l.n.Promise = Epoch(l.num(a))
		case "fenced":
			l.n.FencedFor = Epoch(l.num(a))
		case "attached":
			l.n.Attached = Epoch(l.num(a))
		case "pos":
			l.n.Position, l.n.PositionKnown = l.pos(firstValue(a)), true
		default:
			l.unknownArg(d, a)
		}
	}
	return l.reconcile(d)
}

func (l *transcript) reconcile(*datadriven.TestData) string {
	l.n.State = l.s
	dec := Decide(NodeTable(), &l.n)
	l.hit[dec.Rule] = true
	l.onDecision(dec.Rule, string(dec.Outcome.Act))
	text := string(dec.Rule) + " " + string(dec.Outcome.Act) + ": " + dec.Outcome.Why + "\n"
	if dec.Outcome.Trouble {
		text += "-> an operator is needed\n"
	}
	return text
}

// stuckFor makes a primary unresponsive: its commits wait, or it reports that it accepts no new connections.
func (s *Status) stuckFor(how string, d time.Duration) {
	if how == "shut" {
		s.ShutMS, s.StuckWhy = d.Milliseconds(), "no new connection is accepted"
		return
	}
	if how == "refuses" { // new writes, since commits found too few standbys
		s.Refuses = how
	}
	s.StuckMS = d.Milliseconds()
}

// writes begins with the primary a, which takes writes and has 5000 of 10,000 MB free. b and c stream, and have as
// much.
func (l *transcript) writes(d *datadriven.TestData) string {
	v := WritesView{Name: "a", K: 1, Space: Space{Known: true, Size: 10000 * mb, Free: 5000 * mb, Segment: 4 * mb}}
	was := PressureNone
	others := map[string]*OtherMember{}
	for _, n := range []string{"b", "c"} {
		others[n] = &OtherMember{Inc: inc(n), Name: NodeName(n), Free: 5000 * mb, Streams: true, Fit: true}
	}
	for _, a := range d.CmdArgs {
		switch a.Key {
		case "size":
			v.Space.Size = uint64(l.num(a)) * mb
		case "free":
			v.Space.Free = uint64(l.num(a)) * mb
		case "data": // as much is free on a device of its own for the data
			v.Space.DataSize, v.Space.DataFree = 10000*mb, uint64(l.num(a))*mb
		case "refused": // for lack of disk space
			was = PressureReadOnly
		case "k":
			v.K = int(l.num(a))
		case "paused":
			v.Paused = true
		case "stuck":
			v.Stuck = l.dur(a)
		case "limit":
			v.Limit = l.dur(a)
		case "lonely":
			v.Lonely = true
		case "b", "c":
			l.follower(others, a)
		default:
			l.unknownArg(d, a)
		}
	}
	for _, n := range []string{"b", "c"} {
		if o := others[n]; o != nil {
			v.Others = append(v.Others, *o)
		}
	}
	v.Room = v.Space.Pressure(was)
	dec := Decide(WritesTable(), &v)
	o := dec.Outcome
	l.hit[dec.Rule] = true
	var does []string
	if o.HandTo != 0 {
		does = append(does, "switch over")
	}
	if o.Refuse {
		does = append(does, "refuse new writes")
	}
	if o.End != SessionsNone {
		does = append(does, "terminate sessions that are "+string(o.End))
	}
	act := cmp.Or(strings.Join(does, " and "), "nothing")
	l.onDecision(dec.Rule, act)
	text := string(dec.Rule) + " " + act + "\n"
	if o.Why != "" {
		text += o.Why + "\n"
	}
	return text
}

// follower reads how much free space a member of Set has, or what is wrong with it.
func (l *transcript) follower(all map[string]*OtherMember, a datadriven.CmdArg) {
	switch o := all[a.Key]; firstValue(a) {
	case "gone":
		delete(all, a.Key)
	case "full":
		o.Room, o.Free, o.Streams = PressureReadOnly, 0, false
	case "silent":
		o.Streams, o.Fit = false, false
	case "unfit":
		o.Fit = false
	default:
		o.Free = uint64(l.num(a)) * mb
	}
}
