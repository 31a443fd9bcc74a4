// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	ballastInterval = time.Minute
	ballastTimeout  = 10 * time.Minute // a file system without fallocate takes long
	reclaimInterval = 10 * time.Second
)

// spaceState is the free space for WAL, and what was logged about it.
type spaceState struct {
	cluster.Space
	loggedNoBallast bool // why this node never has a ballast
	loggedShortage  bool // that the disk space is low
	pressure        cluster.DiskPressure
	ballastTriedAt  time.Duration // when a ballast was last begun
	switchedOverAt  time.Duration // when this node last switched over to one with more free space
	full            fullStandby
	samples         []spaceSample // those of the last cluster.SpaceWindow
}

type spaceSample struct {
	at time.Duration
	cluster.Space
}

func (s *spaceState) shortage() string {
	if !s.Tight() {
		return "disk: only " + s.DescribeFree() + " are free"
	}
	return fmt.Sprintf("disk: %d MB free for WAL, a promotion may need %d", s.Free>>20, s.PromotionReserve()>>20)
}

// onSpaceSeen records the free space. It logs when a shortage begins and ends and, once, why this node has no ballast.
func (m *Machine) onSpaceSeen(seen cluster.Space) {
	s := &m.space
	s.samples = append(slices.DeleteFunc(s.samples, func(l spaceSample) bool { return m.now-l.at > cluster.SpaceWindow }), spaceSample{m.now, seen})
	s.Space = seen.Since(s.samples[0].Space)
	s.pressure = s.Pressure(s.pressure)
	if s.Known && !s.loggedNoBallast {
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
		m.logInfo(fmt.Sprintf("the disk has enough free space again: %d MB free for WAL", s.Free>>20))
	}
}

// addSpaceStatus adds this node's budget of disk space to its status (PROTOCOL 12.14).
func (m *Machine) addSpaceStatus(s *cluster.Status) {
	s.Disk = m.space.Budget(m.space.pressure)
	if m.space.pressure != cluster.PressureNone {
		s.DiskLeft = m.space.DescribeFree()
	}
	if why := m.space.TablespaceWarning(); why != "" {
		s.Advice = append(s.Advice, why+": enlarge that volume, or move tables off it")
	}
}

// makeBallast creates the ballast once this node is healthy and idle (PROTOCOL 5.6.a).
func (m *Machine) makeBallast() {
	s, n := &m.space, &m.node
	up := n.serving || (m.following() && m.pg.Streaming)
	if up && m.tasks.foreground == nil && s.ShouldCreateBallast() && !m.tasks.inBackground(TaskMakeBallast) && m.dueSince(&s.ballastTriedAt, ballastInterval) {
		m.runTask(Task{Kind: TaskMakeBallast, Limit: ballastTimeout})
	}
}

// reclaimWAL requests a checkpoint while disk space is low, here or on the standbys, so that old WAL can be removed.
func (m *Machine) reclaimWAL() {
	short := m.space.pressure >= cluster.PressureSwitchover || (m.readOnly.why != "" && !m.readOnly.lacksStandbys)
	if short && !m.tasks.inBackground(TaskReclaimWAL) && m.due("room", reclaimInterval) {
		m.runTask(Task{Kind: TaskReclaimWAL, Limit: 10 * time.Minute})
	}
}

// releaseBallast reports whether a promotion or a read-write start has to delete the ballast first. It also cancels the
// creation of one, which would slow the disk down.
func (m *Machine) releaseBallast() bool {
	m.cancelBackground(TaskMakeBallast)
	return m.space.MustReleaseBallast()
}

// releaseBallastToFollow reports whether this standby has to delete its ballast before it follows a new timeline.
// Without disk space for the first segment it acknowledges nothing, and the new primary may wait for it before it
// admits clients (PROTOCOL 5.7.c).
func (m *Machine) releaseBallastToFollow(t cluster.Timeline) bool {
	return m.space.MustReleaseBallastToFollow() && m.node.end.pos.Timeline < t && m.st.InSets(m.opt.Self)
}
