// SPDX-License-Identifier: Apache-2.0

package agent

// Postgres crashes when it cannot write WAL, and a promotion needs room for new segments. This file records the free
// space that the shell measures, and has two ways to gain some. The ballast is a file that is created while there is
// room, and deleted when a promotion would otherwise lack it (PROTOCOL 12.5). And a checkpoint lets Postgres remove
// old WAL. The thresholds are in cluster.Space; readonly.go refuses writes, and space_standby.go rescues a full
// standby.

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
)

const (
	ballastInterval = time.Minute      // between attempts to create the ballast
	ballastTimeout  = 10 * time.Minute // a file system without fallocate takes long
	reclaimInterval = 10 * time.Second // between checkpoints on a full disk
)

// spaceState is this node's free disk space, and what was done about it.
type spaceState struct {
	cluster.Space                      // the last measurement, with the consumption since the oldest sample
	samples       []spaceSample        // those of the last cluster.SpaceWindow, oldest first
	pressure      cluster.DiskPressure // how full the disk is; it depends on its last value, so that it does not flap

	loggedNoBallast bool // the log has said, if there is a reason, why this node never has a ballast
	loggedShortage  bool // the log has warned of low space, and has not reported the end of that

	ballastTriedAt time.Duration // when a ballast was last begun
	switchedOverAt time.Duration // when this node last began a switchover to one with more free space
	full           fullStandby
}

type spaceSample struct {
	at time.Duration
	cluster.Space
}

// shortage describes a lack of space for the operator.
func (s *spaceState) shortage() string {
	if !s.Tight() {
		return "disk: only " + s.DescribeFree() + " are free"
	}
	return fmt.Sprintf("disk: %s free for WAL, a promotion may need %s", bytesize.Format(s.Free), bytesize.Format(s.PromotionReserve()))
}

// onSpaceSeen records the free space. It logs when a shortage begins and ends and, once, why this node has no ballast.
func (m *Machine) onSpaceSeen(seen cluster.Space) {
	s := &m.space
	s.samples = slices.DeleteFunc(s.samples, func(old spaceSample) bool { return m.now-old.at > cluster.SpaceWindow })
	s.samples = append(s.samples, spaceSample{m.now, seen})
	s.Space = seen.Since(s.samples[0].Space)
	s.pressure = s.Pressure(s.pressure)
	if s.Known && !s.loggedNoBallast && !m.opt.InPlace {
		s.loggedNoBallast = true
		if why := s.NoBallastReason(); why != "" {
			m.logInfo("no ballast: " + why)
		}
	}
	switch {
	case s.Tight() && !s.loggedShortage:
		s.loggedShortage = true
		why := s.shortage() + ": free some space, or enlarge the volume"
		if s.Ballast == 0 {
			why += "; this node cannot become the primary"
		}
		m.log(true, "disk space is low", "", why)
	case s.ShortageOver() && s.loggedShortage:
		s.loggedShortage = false
		m.logInfo(fmt.Sprintf("the disk has enough free space again: %s free for WAL", bytesize.Format(s.Free)))
	}
}

// addSpaceStatus adds this node's verdict on its volumes to its status (PROTOCOL 12.14).
func (m *Machine) addSpaceStatus(s *cluster.Status) {
	s.Disk = m.space.Budget(m.space.pressure)
	if m.space.pressure != cluster.PressureNone {
		s.DiskLeft = m.space.DescribeFree()
	}
	if why := m.space.TablespaceWarning(); why != "" {
		s.Advice = append(s.Advice, why+": enlarge that volume, or move tables off it")
	}
}

// makeBallast creates the ballast once this node is healthy and idle.
func (m *Machine) makeBallast() {
	healthy := m.node.serving || (m.following() && m.pg.Streaming)
	busy := m.tasks.foreground != nil || m.tasks.inBackground(TaskMakeBallast)
	if m.opt.InPlace || !healthy || busy || !m.space.ShouldCreateBallast() {
		return
	}
	if m.tryRepeatSince(&m.space.ballastTriedAt, ballastInterval) {
		m.runTask(Task{Kind: TaskMakeBallast, Limit: ballastTimeout})
	}
}

// reclaimWAL requests a checkpoint while disk space is low, here or on the standbys, so that old WAL can be removed
// (PROTOCOL 12.11.a).
func (m *Machine) reclaimWAL() {
	lowHere := m.space.pressure >= cluster.PressureSwitchover
	refusesForSpace := m.readOnly.why != "" && !m.readOnly.lacksStandbys
	wanted := lowHere || refusesForSpace
	if !wanted || m.tasks.inBackground(TaskReclaimWAL) {
		return
	}
	if m.tryRepeat("room", reclaimInterval) {
		m.runTask(Task{Kind: TaskReclaimWAL, Limit: 10 * time.Minute})
	}
}

// releaseBallast prepares a promotion or a read-write start. It cancels the creation of a ballast, which would slow the
// disk down, and returns whether the task has to delete the ballast first.
func (m *Machine) releaseBallast() (mustDelete bool) {
	m.cancelBackground(TaskMakeBallast)
	return m.space.MustReleaseBallast()
}

// releaseBallastToFollow reports whether this standby has to delete its ballast before it follows timeline t. Without
// disk space for the first segment of a new timeline it acknowledges nothing, and the new primary may wait for it
// before it admits clients (PROTOCOL 5.7.c).
func (m *Machine) releaseBallastToFollow(t cluster.Timeline) bool {
	isNewTimeline := m.node.end.pos.Timeline < t
	return m.space.MustReleaseBallastToFollow() && isNewTimeline && m.st.InSets(m.opt.Self)
}
