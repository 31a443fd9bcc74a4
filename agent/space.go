// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// spaceState is the free space for WAL, and what was logged about it.
type spaceState struct {
	cluster.Space
	loggedNoBallast bool // why this node never has a ballast
	loggedShortage  bool // that the disk is tight
	pressure        cluster.Room
	ballastTriedAt  time.Duration // when a ballast was last begun
	switchedOverAt  time.Duration // when this node last switched over to one with more free space
	samples         []spaceSample // those of the last cluster.SpaceWindow
}

type spaceSample struct {
	at time.Duration
	cluster.Space
}

const (
	ballastInterval         = time.Minute
	ballastTimeout          = 10 * time.Minute // a file system without fallocate takes long
	reclaimInterval         = 10 * time.Second
	spaceSwitchoverInterval = 10 * time.Minute // how soon another node is tried that has more room
	readOnlyInterval        = 200 * time.Millisecond
)

func (s *spaceState) shortage() string {
	return fmt.Sprintf("disk: %d MB free for WAL, a promotion may need %d", s.Free>>20, s.Limit()>>20)
}

// onSpaceSeen records the free space. It logs when a shortage begins and ends and, once, why this node has no ballast.
func (m *Machine) onSpaceSeen(seen cluster.Space) {
	s := &m.space
	s.samples = append(slices.DeleteFunc(s.samples, func(l spaceSample) bool { return m.now-l.at > cluster.SpaceWindow }), spaceSample{m.now, seen})
	s.Space = seen.Since(s.samples[0].Space)
	s.pressure = s.Room(s.pressure)
	if why := s.NoBallast(); s.Known && !s.loggedNoBallast {
		s.loggedNoBallast = true
		if why != "" {
			m.logInfo("no ballast: " + why)
		}
	}
	switch {
	case s.Tight() && !s.loggedShortage:
		s.loggedShortage = true
		why := s.shortage() + ": free some, or give the volume more"
		if s.Ballast == 0 {
			why += "; this node cannot become the primary"
		}
		m.log(true, "disk is tight", "", why)
	case s.Roomy() && s.loggedShortage:
		s.loggedShortage = false
		m.logInfo(fmt.Sprintf("the disk has room again: %d MB free for WAL", s.Free>>20))
	}
}

// makeBallast creates the ballast once this node is healthy and idle (PROTOCOL 5.6.a).
func (m *Machine) makeBallast() {
	s, n := &m.space, &m.node
	up := n.serving || m.following() && m.pg.Streaming
	if up && m.task == nil && s.MakeBallast() && !m.sideIs(TaskMakeBallast) && m.dueSince(&s.ballastTriedAt, ballastInterval) {
		m.runTask(Task{Kind: TaskMakeBallast, Limit: ballastTimeout})
	}
}

// reclaimWAL requests a checkpoint while disk space is low, here or on the standbys, so that old WAL can be removed.
func (m *Machine) reclaimWAL() {
	short := m.space.pressure >= cluster.RoomShort || m.readOnly.why != "" && !m.readOnly.lacksStandbys
	if short && !m.sideIs(TaskMakeRoom) && m.due("room", reclaimInterval) {
		m.runTask(Task{Kind: TaskMakeRoom, Limit: 10 * time.Minute})
	}
}

// readOnlyState is whether this primary refuses new writes. Each run of Postgres starts by accepting them.
type readOnlyState struct {
	why             string        // why new writes are refused; empty: they are accepted
	refuses         bool          // Postgres has been set to refuse them
	unsure          bool          // it may do either, because the last task failed
	since           time.Duration // when that setting last changed
	lacksStandbys   bool          // commits found too few synchronous standbys
	stuck           time.Duration // since when
	betterNodeSince time.Duration // since when another node has had clearly more free space; zero: none has
}

// commitsStalledFor is how long commits have made no progress. Refusing them does not count as progress.
func (m *Machine) commitsStalledFor() time.Duration {
	if m.readOnly.lacksStandbys {
		return m.now - m.readOnly.stuck
	}
	return max(m.pg.Stuck, m.pg.Mute, m.pg.Hung)
}

// decideReadOnly has Postgres refuse new writes, or accept them again (PROTOCOL 3.6, 12.11).
func (m *Machine) decideReadOnly() {
	w := &m.readOnly
	if !m.isPrimary() || !m.node.serving {
		if *w != (readOnlyState{}) {
			m.cancelBackground(TaskWrites) // it told a Postgres that has ended
			*w = readOnlyState{}
		}
		return
	}
	if !m.due("weigh", statusInterval) {
		return
	}
	d := cluster.Decide(cluster.WritesTable(), m.writesView())
	o := d.Outcome
	switch {
	case o.HandTo == 0:
		w.betterNodeSince = 0
	case w.betterNodeSince == 0:
		w.betterNodeSince = m.now
	}
	heard := w.betterNodeSince != 0 && m.now > w.betterNodeSince+cluster.StatusFresh // the others may be on the same disk, and not have told yet
	if heard && m.task == nil && !m.stop.begun && m.switchover.phase == switchoverNone && m.dueSince(&m.space.switchedOverAt, spaceSwitchoverInterval) {
		m.logDecision(true, "writes", d.Rule, o.Why)
		m.beginSwitchover(o.HandTo, "its disk was nearly full")
	}
	switch {
	case o.Refuse && w.why == "":
		m.logDecision(true, "new writes are refused", d.Rule, o.Why)
	case !o.Refuse && w.why != "":
		m.logInfo("new writes are taken again")
	}
	if o.Lonely && !w.lacksStandbys {
		w.stuck = m.now - m.pg.Stuck
	}
	w.why, w.lacksStandbys = "", o.Lonely
	if o.Refuse {
		w.why = o.Why
	}
	if (o.Refuse != w.refuses || w.unsure || o.End != "") && !m.sideIs(TaskWrites) && m.due("writes", readOnlyInterval) {
		since := m.now - w.since
		if !w.refuses { // each transaction is from before. A short one gets the time to end by itself
			since = readOnlyInterval
		}
		m.runTask(Task{Kind: TaskWrites, Limit: 10 * time.Second, Refuse: o.Refuse, End: o.End, Since: since})
	}
}

// onTaskDone2 records the new setting, unless the task was for an earlier run of Postgres.
func (m *Machine) onTaskDone2(t *runningTask, e Done) {
	w := &m.readOnly
	if t.canceled {
		return
	}
	if w.unsure = e.Err != nil; !w.unsure && t.Refuse != w.refuses {
		w.refuses, w.since = t.Refuse, m.now
	}
}

func (m *Machine) writesView() *cluster.WritesView {
	d, _ := m.st.ListedD()
	v := &cluster.WritesView{
		Name: m.opt.Name, Space: m.space.Space, Room: m.space.pressure, K: d.K, Paused: m.st.Paused,
		Stuck: m.pg.Stuck, Limit: m.opt.CommitLimit, Lonely: m.readOnly.lacksStandbys,
	}
	if d.Mode == cluster.ModeAsync {
		v.K = 0
	}
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		if mb == nil || !slices.Contains(d.Set, p.inc) || !m.present(p) {
			continue
		}
		why, _ := m.whyNotTarget(p, mb)
		_, streams := m.walSenderOf(mb)
		v.Others = append(v.Others, cluster.OtherMember{
			Inc: p.inc, Name: mb.Name, Room: p.status.Room, Free: p.status.DiskFree, Streams: streams,
			Fit: why == "" && len(p.status.Differs) <= len(m.image.differences()),
		})
	}
	return v
}

// releaseBallast reports whether a promotion or a read-write start has to delete the ballast first. It also cancels the creation of one, which would slow the disk down.
func (m *Machine) releaseBallast() bool {
	m.cancelBackground(TaskMakeBallast)
	return m.space.LetGo()
}

// releaseBallastToFollow reports whether this standby has to delete its ballast before it follows a new timeline. Without room for the first
// segment it acknowledges nothing, and the new primary may wait for it before it admits clients (PROTOCOL 5.7.c).
func (m *Machine) releaseBallastToFollow(t cluster.Timeline) bool {
	return m.space.LetGoToFollow() && m.node.end.pos.Timeline < t && m.st.InSets(m.opt.Self)
}

// onTablespacesSeen kills the Postgres of a standby that writes into another node's files. It never kills a primary (PROTOCOL 8.7).
func (m *Machine) onTablespacesSeen(e TablespacesSeen) {
	if e.Trouble != "" && e.Trouble != m.tablespaces.Trouble {
		m.log(true, "tablespace", "", e.Trouble)
	}
	if e.Trouble == "" && m.tablespaces.Trouble != "" && m.node.disk == cluster.DiskInterrupted && m.task == nil {
		m.node.disk = cluster.DiskUnknown // somebody brought the files back
	}
	m.tablespaces = e
	if e.Unfit && m.st != nil && m.pg.Running && !m.mayWrite() && !m.isPrimary() {
		m.killPostgres()
	}
}

// usableDiskKind classifies the data directory for the node table. With an unavailable tablespace it counts as incomplete, but only after its position has been read: that is the floor of the clone (PROTOCOL 8.4).
func (m *Machine) usableDiskKind() cluster.DiskKind {
	n := &m.node
	read := n.end.quality != endUnknown && n.end.quality != endForeign
	if m.tablespaces.Unfit && n.disk == cluster.DiskPresent && !m.pg.Running && read && !m.otherSystem() {
		return cluster.DiskInterrupted
	}
	return n.disk
}

// slotTargets lists the other data nodes. This node keeps WAL for each of them, so that it has what they need after a failover
// (PROTOCOL 12.4). On a standby, End is the position of the primary and of each member that follows the present epoch. The others
// have none, because they may have to give up their WAL. On the primary, End is empty: the WAL senders advance the slots.
func (m *Machine) slotTargets() []cluster.Place {
	var list []cluster.Place
	for _, mb := range m.st.Members {
		if mb.Inc == m.opt.Self || mb.Witness {
			continue
		}
		at := cluster.Place{Inc: mb.Inc}
		if p := m.peer(mb.Inc); m.present(p) {
			s := p.status
			follows := s.Known && s.Epoch == m.epoch() && (s.Streaming || mb.Inc == m.st.Primary())
			at.Busy = follows || s.Copying
			if follows && !m.isPrimary() {
				at.End = s.Position.LSN
			}
		}
		list = append(list, at)
	}
	if m.opt.Archive {
		list = append(list, cluster.Place{Archive: true, End: m.archivedUpTo()})
	}
	return list
}

// archivedUpTo is the LSN before which the backups have all WAL, or zero if unknown. The primary knows it (PROTOCOL 19.1).
func (m *Machine) archivedUpTo() cluster.LSN {
	if m.isPrimary() {
		return m.archive.Until
	}
	if p := m.peer(m.st.Primary()); m.present(p) && p.status.Archive != nil && p.status.Serving && p.status.Epoch == m.epoch() {
		return p.status.Archive.Until
	}
	return 0
}

// slotState is what this node knows of logical slots (PROTOCOL 12.7 to 12.10).
type slotState struct {
	// Of the primary: of this node, or of the last one that has told.
	failover, primaryOnly []string

	unready    []string // as a standby: the failover slots that would not survive its promotion
	synced     []string // and those that would
	lost       []string // as a primary: slots of the previous primary that were missing at promotion
	lostAt     time.Duration
	loggedLost bool // in the log
	advice     []string
	awaited    []string // as a primary: for whose slots consumers wait

	logicalDecoding bool          // wal_level allows logical slots
	listedAt        time.Duration // when the last listing began
}

// lostSlotAdviceTime is how long the status mentions lost slots. Perhaps nobody needs them.
const lostSlotAdviceTime = 24 * time.Hour

// awaitedSlots chooses the standbys that logical consumers wait for. One that is silent may be frozen.
func (m *Machine) awaitedSlots(st *cluster.State, d cluster.Durability) []string {
	var streaming []cluster.Follower
	for _, inc := range d.Set {
		name := cluster.SyncName(st.NameOf(inc), inc, st.Epoch().Epoch)
		i := slices.IndexFunc(m.pg.Senders, func(s cluster.Sender) bool { return s.App == name && s.State == "streaming" && s.Flush != 0 })
		if i >= 0 && m.present(m.peer(inc)) {
			streaming = append(streaming, cluster.Follower{Inc: inc, Flush: m.pg.Senders[i].Flush})
		}
	}
	return cluster.Awaited(d.K, streaming, m.slots.awaited)
}

// slotsToCheck are the logical slots that a TaskKeepHouse has to check: on a standby the primary's failover slots, and on the primary those that some standby lacks. A node that cannot be elected needs none.
func (m *Machine) slotsToCheck(primary bool) (names []string) {
	if !primary {
		if p := m.peer(m.st.Primary()); m.present(p) && p.status.Serving && p.status.Epoch == m.epoch() {
			m.slots.failover, m.slots.primaryOnly = p.status.Slots, p.status.Ending
		}
		if !m.st.InSets(m.opt.Self) {
			return nil
		}
		return m.slots.failover
	}
	for _, p := range m.peers {
		if m.present(p) {
			names = append(names, p.status.Unready...)
		}
	}
	return names
}

// recordSlots records the slots that a TaskKeepHouse found.
func (m *Machine) recordSlots(primary bool, r Result) {
	s := &m.slots
	s.advice, s.unready, s.logicalDecoding = r.Advice, r.Unready, r.Decoding
	if !primary {
		return
	}
	s.failover, s.primaryOnly = r.Slots, r.Ending
	s.lost = slices.DeleteFunc(s.lost, func(name string) bool {
		return m.now > s.lostAt+lostSlotAdviceTime || slices.Contains(s.failover, name) || slices.Contains(s.primaryOnly, name)
	})
	if len(s.lost) > 0 && !s.loggedLost {
		s.loggedLost = true
		m.log(true, "logical slots lost", "", strings.Join(s.lost, ", ")+": their consumers have to begin anew")
	}
}

// slotsPromoted notes which logical slots of the last primary this one does not have.
func (m *Machine) slotsPromoted() {
	s := &m.slots
	s.lost, s.lostAt = append(slices.Clone(s.primaryOnly), s.unready...), m.now
	s.failover = slices.DeleteFunc(slices.Clone(s.failover), func(name string) bool { return slices.Contains(s.unready, name) })
	s.primaryOnly, s.unready, s.advice, s.loggedLost = nil, nil, nil, false
}

// addSlotStatus adds the logical slots to a status.
func (m *Machine) addSlotStatus(status *cluster.Status) {
	s := &m.slots
	status.Advice = append(status.Advice, s.advice[:min(maxStatusItems, len(s.advice))]...)
	status.Unready, status.Synced = s.unready, append([]string{}, s.synced...)
	if !m.node.serving {
		return
	}
	status.Slots, status.Ending = s.failover, s.primaryOnly
	if len(s.lost) > 0 {
		status.Advice = append(status.Advice, fmt.Sprintf("logical slots that did not survive the last change of primary: %s. Their consumers have to begin anew (docs/logical.md)",
			strings.Join(s.lost, ", ")))
	}
}

// backlogAdviceBytes is the replay lag above which the status advises the operator. The alert PgquorumReplayBehind has the same limit.
const backlogAdviceBytes = 256e6

func (m *Machine) addReplayAdvice(s *cluster.Status) {
	if m.pg.Running && m.pg.Paused {
		s.Advice = append(s.Advice, "its replay is paused, so its readers see old data: SELECT pg_wal_replay_resume()")
	}
	if m.pg.Running && m.pg.Backlog > backlogAdviceBytes {
		s.Advice = append(s.Advice, cluster.RoughSize(m.pg.Backlog)+" of WAL are not replayed yet: its readers see old data, and a failover to it takes longer")
	}
}
