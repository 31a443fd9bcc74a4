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
	said  bool // why this node never has a ballast
	short bool // that the disk is tight
	room  cluster.Room
	tried time.Duration // when a ballast was last begun
	gave  time.Duration // when this node last handed over to one with more room
	looks []spaceLook   // those of the last cluster.SpaceWindow
}

type spaceLook struct {
	at time.Duration
	cluster.Space
}

const (
	ballastEvery = time.Minute
	ballastLimit = 10 * time.Minute // a file system without fallocate takes long
	roomEvery    = 10 * time.Second
	reliefEvery  = 10 * time.Minute // how soon another node is tried that has more room
	writesEvery  = 200 * time.Millisecond
)

func (s *spaceState) shortage() string {
	return fmt.Sprintf("disk: %d MB free for WAL, a promotion may need %d", s.Free>>20, s.Limit()>>20)
}

// spaceSeen takes the free space. It logs when a shortage begins and ends and, once, why this node never has a ballast.
func (m *Machine) spaceSeen(seen cluster.Space) {
	s := &m.space
	s.looks = append(slices.DeleteFunc(s.looks, func(l spaceLook) bool { return m.now-l.at > cluster.SpaceWindow }), spaceLook{m.now, seen})
	s.Space = seen.Since(s.looks[0].Space)
	s.room = s.Room(s.room)
	if why := s.NoBallast(); s.Known && !s.said {
		s.said = true
		if why != "" {
			m.tell("no ballast: " + why)
		}
	}
	switch {
	case s.Tight() && !s.short:
		s.short = true
		why := s.shortage() + ": free some, or give the volume more"
		if s.Ballast == 0 {
			why += "; this node cannot become the primary"
		}
		m.log(true, "disk is tight", "", why)
	case s.Roomy() && s.short:
		s.short = false
		m.tell(fmt.Sprintf("the disk has room again: %d MB free for WAL", s.Free>>20))
	}
}

// makeBallast makes the ballast once this node is well and has nothing else to do (PROTOCOL 5.6.a).
func (m *Machine) makeBallast() {
	s, n := &m.space, &m.node
	up := n.serving || m.following() && m.pg.Streaming
	if up && m.task == nil && s.MakeBallast() && !m.sideIs(TaskMakeBallast) && m.again(&s.tried, ballastEvery) {
		m.run(Task{Kind: TaskMakeBallast, Limit: ballastLimit})
	}
}

// makeRoom has Postgres write a checkpoint while there is little room, here or on the standbys. Often that is all that is needed.
func (m *Machine) makeRoom() {
	short := m.space.room >= cluster.RoomShort || m.writes.why != "" && !m.writes.lonely
	if short && !m.sideIs(TaskMakeRoom) && m.due("room", roomEvery) {
		m.run(Task{Kind: TaskMakeRoom, Limit: 10 * time.Minute})
	}
}

// writesState is what this primary does about new writes. Each run of Postgres begins with taking them.
type writesState struct {
	why     string        // new ones are refused; empty: they are taken
	refuses bool          // Postgres does so
	unsure  bool          // it may do either, because the last task failed
	since   time.Duration // when it was told
	lonely  bool          // commits found too few standbys
	stuck   time.Duration // since when
	relief  time.Duration // since when another node has had clearly more room; zero: none has
}

// stuck is how long commits have made no progress. That they are refused since is none.
func (m *Machine) stuck() time.Duration {
	if m.writes.lonely {
		return m.now - m.writes.stuck
	}
	return max(m.pg.Stuck, m.pg.Mute, m.pg.Hung)
}

// weighWrites has Postgres refuse new writes, or take them again (PROTOCOL 3.6, 12.11).
func (m *Machine) weighWrites() {
	w := &m.writes
	if !m.isPrimary() || !m.node.serving {
		if *w != (writesState{}) {
			m.endSide(TaskWrites) // it told a Postgres that has ended
			*w = writesState{}
		}
		return
	}
	if !m.due("weigh", statusEvery) {
		return
	}
	d := cluster.Decide(cluster.WritesTable(), m.writesView())
	o := d.Outcome
	switch {
	case o.HandTo == 0:
		w.relief = 0
	case w.relief == 0:
		w.relief = m.now
	}
	heard := w.relief != 0 && m.now > w.relief+cluster.StatusFresh // the others may be on the same disk, and not have told yet
	if heard && m.task == nil && !m.stop.begun && m.handover.phase == handoverNone && m.again(&m.space.gave, reliefEvery) {
		m.logDecision(true, "writes", d.Rule, o.Why)
		m.beginHandover(o.HandTo, "its disk was nearly full")
	}
	switch {
	case o.Refuse && w.why == "":
		m.logDecision(true, "new writes are refused", d.Rule, o.Why)
	case !o.Refuse && w.why != "":
		m.tell("new writes are taken again")
	}
	if o.Lonely && !w.lonely {
		w.stuck = m.now - m.pg.Stuck
	}
	w.why, w.lonely = "", o.Lonely
	if o.Refuse {
		w.why = o.Why
	}
	if (o.Refuse != w.refuses || w.unsure || o.End != "") && !m.sideIs(TaskWrites) && m.due("writes", writesEvery) {
		since := m.now - w.since
		if !w.refuses { // each transaction is from before. A short one gets the time to end by itself
			since = writesEvery
		}
		m.run(Task{Kind: TaskWrites, Limit: 10 * time.Second, Refuse: o.Refuse, End: o.End, Since: since})
	}
}

// writesDone: Postgres does what it was told, if it is still the same one.
func (m *Machine) writesDone(t *running, e Done) {
	w := &m.writes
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
		Name: m.opt.Name, Space: m.space.Space, Room: m.space.room, K: d.K, Paused: m.st.Paused,
		Stuck: m.pg.Stuck, Limit: m.opt.CommitLimit, Lonely: m.writes.lonely,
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
		_, streams := m.streamedTo(mb)
		v.Others = append(v.Others, cluster.OtherMember{
			Inc: p.inc, Name: mb.Name, Room: p.status.Room, Free: p.status.DiskFree, Streams: streams,
			Fit: why == "" && len(p.status.Differs) <= len(m.image.differs()),
		})
	}
	return v
}

// letGo reports whether a promotion or a read-write start has to delete the ballast first. It also stops the making of one, which
// would slow the disk down.
func (m *Machine) letGo() bool {
	m.endSide(TaskMakeBallast)
	return m.space.LetGo()
}

// letGoToFollow reports whether this standby has to delete its ballast before it follows a new timeline. Without room for the first
// segment it acknowledges nothing, and the new primary may wait for it before it admits clients (PROTOCOL 5.7.c).
func (m *Machine) letGoToFollow(t cluster.Timeline) bool {
	return m.space.LetGoToFollow() && m.node.end.pos.Timeline < t && m.st.InSets(m.opt.Self)
}

// tablespacesSeen kills the Postgres of a standby that writes into another node's files. It never kills a primary (PROTOCOL 8.7).
func (m *Machine) tablespacesSeen(e TablespacesSeen) {
	if e.Trouble != "" && e.Trouble != m.tablespaces.Trouble {
		m.log(true, "tablespace", "", e.Trouble)
	}
	if e.Trouble == "" && m.tablespaces.Trouble != "" && m.node.disk == cluster.DiskInterrupted && m.task == nil {
		m.node.disk = cluster.DiskUnknown // somebody brought the files back
	}
	m.tablespaces = e
	if e.Unfit && m.st != nil && m.pg.Running && !m.mayWrite() && !m.isPrimary() {
		m.kill()
	}
}

// disk is what the data directory is good for. If a tablespace cannot be had, it counts as incomplete. But first its position is
// read, which is the floor of the clone (PROTOCOL 8.4).
func (m *Machine) disk() cluster.DiskKind {
	n := &m.node
	read := n.end.quality != endUnknown && n.end.quality != endForeign
	if m.tablespaces.Unfit && n.disk == cluster.DiskPresent && !m.pg.Running && read && !m.otherSystem() {
		return cluster.DiskInterrupted
	}
	return n.disk
}

// places lists the other data nodes. This node keeps WAL for each of them, so that it has what they need after a failover
// (PROTOCOL 12.4). On a standby, End is the position of the primary and of each member that follows the present epoch. The others
// have none, because they may have to give up their WAL. On the primary, End is empty: the WAL senders advance the slots.
func (m *Machine) places() []cluster.Place {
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
		list = append(list, cluster.Place{Archive: true, End: m.archived()})
	}
	return list
}

// archived is the place before which the backups have all WAL; zero: it is not known. The primary knows (PROTOCOL 19.1).
func (m *Machine) archived() cluster.LSN {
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
	keep, ending []string

	unready []string // as a standby: those of keep that would not survive if this node won
	synced  []string // and those that would
	lost    []string // as a primary: the last one had them, and this one had not when it was promoted
	lostAt  time.Duration
	said    bool // in the log
	advice  []string
	awaited []string // as a primary: for whose slots consumers wait

	possible bool          // wal_level allows logical slots
	listedAt time.Duration // when the last look at them began
}

// lostTold is for how long an operator reads of slots that are lost. Perhaps nobody misses them.
const lostTold = 24 * time.Hour

// awaited chooses the standbys that logical consumers wait for. One that is silent may be frozen.
func (m *Machine) awaited(st *cluster.State, d cluster.Durability) []string {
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

// askSlots are the logical slots about which a TaskKeepHouse has to know: on a standby those that the primary wants to survive, and on the
// primary those that some standby does not have yet. Who cannot win needs none.
func (m *Machine) askSlots(primary bool) (names []string) {
	if !primary {
		if p := m.peer(m.st.Primary()); m.present(p) && p.status.Serving && p.status.Epoch == m.epoch() {
			m.slots.keep, m.slots.ending = p.status.Slots, p.status.Ending
		}
		if !m.st.InSets(m.opt.Self) {
			return nil
		}
		return m.slots.keep
	}
	for _, p := range m.peers {
		if m.present(p) {
			names = append(names, p.status.Unready...)
		}
	}
	return names
}

// slotsSeen takes what a TaskKeepHouse has found.
func (m *Machine) slotsSeen(primary bool, r Result) {
	s := &m.slots
	s.advice, s.unready, s.possible = r.Advice, r.Unready, r.Decoding
	if !primary {
		return
	}
	s.keep, s.ending = r.Slots, r.Ending
	s.lost = slices.DeleteFunc(s.lost, func(name string) bool {
		return m.now > s.lostAt+lostTold || slices.Contains(s.keep, name) || slices.Contains(s.ending, name)
	})
	if len(s.lost) > 0 && !s.said {
		s.said = true
		m.log(true, "logical slots lost", "", strings.Join(s.lost, ", ")+": their consumers have to begin anew")
	}
}

// slotsPromoted notes which logical slots of the last primary this one does not have.
func (m *Machine) slotsPromoted() {
	s := &m.slots
	s.lost, s.lostAt = append(slices.Clone(s.ending), s.unready...), m.now
	s.keep = slices.DeleteFunc(slices.Clone(s.keep), func(name string) bool { return slices.Contains(s.unready, name) })
	s.ending, s.unready, s.advice, s.said = nil, nil, nil, false
}

// tellSlots adds what the others have to know.
func (m *Machine) tellSlots(status *cluster.Status) {
	s := &m.slots
	status.Advice = append(status.Advice, s.advice[:min(differTold, len(s.advice))]...)
	status.Unready, status.Synced = s.unready, append([]string{}, s.synced...)
	if !m.node.serving {
		return
	}
	status.Slots, status.Ending = s.keep, s.ending
	if len(s.lost) > 0 {
		status.Advice = append(status.Advice, fmt.Sprintf("logical slots that did not survive the last change of primary: %s. Their consumers have to begin anew (docs/logical.md)",
			strings.Join(s.lost, ", ")))
	}
}

// muchBacklog is from when on an operator is told of WAL that is not replayed. The alert PgquorumReplayBehind has the same limit.
const muchBacklog = 256e6

func (m *Machine) tellBacklog(s *cluster.Status) {
	if m.pg.Running && m.pg.Paused {
		s.Advice = append(s.Advice, "its replay is paused, so its readers see old data: SELECT pg_wal_replay_resume()")
	}
	if m.pg.Running && m.pg.Backlog > muchBacklog {
		s.Advice = append(s.Advice, cluster.RoughSize(m.pg.Backlog)+" of WAL are not replayed yet: its readers see old data, and a failover to it takes longer")
	}
}
