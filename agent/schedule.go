// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// scheduleRetry is how often a scheduled switchover that was refused is tried again, within its window.
const scheduleRetry = 10 * time.Second

// scheduleState belongs to switchovers that are requested for later (PROTOCOL 10.6).
type scheduleState struct {
	requests []*scheduleRequest
	refusal  string // why the last attempt failed
}

type scheduleRequest struct {
	pendingRequest
	command cluster.Schedule
}

// handleSchedule schedules a switchover, or cancels the scheduled one.
func (m *Machine) handleSchedule(from cluster.Incarnation, r cluster.Request) {
	c, why := cluster.Schedule{Was: m.st.ScheduledID(), Outcome: "an operator cancelled it"}, ""
	mb := m.st.MemberNamed(r.Target)
	switch {
	case m.st.Level < cluster.LevelConfig:
		why = msgUpdateFirst
	case r.Cancel && m.st.Scheduled == nil:
		why = "no switchover is scheduled"
	case r.Cancel:
	case r.Target != "" && (mb == nil || mb.Witness || mb.Learner):
		why = string(r.Target) + " is not a member of this cluster that can be the primary"
	case mb != nil && mb.Inc == m.st.Primary():
		why = string(r.Target) + " is the primary already"
	case m.st.Phase != cluster.PhasePromoted:
		why = msgNoPrimary
	default:
		c.Outcome, c.Next = "", &cluster.ScheduledSwitchover{ID: r.ID, At: r.At, From: m.st.Primary(), Target: r.Target, MayLoseSlots: r.MayLoseSlots}
	}
	if why != "" {
		m.refuse(from, r, why)
		return
	}
	m.schedule.requests = append(m.schedule.requests, &scheduleRequest{pendingRequest{Request: r, from: from, began: m.now}, c})
}

// scheduleStep proposes those requests, and answers them. Like pauseStep, it proposes once per raft leader.
func (m *Machine) scheduleStep() {
	m.schedule.requests = slices.DeleteFunc(m.schedule.requests, func(o *scheduleRequest) bool {
		var answer cluster.Response
		switch now, next := m.st.ScheduledID(), o.command.Next; {
		case next == nil && now == 0:
			answer = done("the scheduled switchover is cancelled")
		case next != nil && now == next.ID:
			answer = done("the switchover is scheduled for " + next.Time() + "; pgquorum switchover --cancel cancels it")
		case now != o.command.Was:
			answer = refused("the scheduled switchover was changed meanwhile")
		case m.now > o.began+requestTimeout:
			answer = unknown(msgUnconfirmed)
		case m.raftLeader != 0 && o.term != m.term:
			o.term = m.term
			m.emit(Propose{Command: cluster.Command{Schedule: &o.command}})
		}
		if answer.Outcome != "" {
			m.answer(o.from, o.ID, answer)
		}
		return answer.Outcome != ""
	})
}

// onWallClock lets the primary begin the scheduled switchover, or drop it.
func (m *Machine) onWallClock(e WallClock) {
	if m.st == nil || !m.serves() || m.stop.begun || m.handover.active() {
		return
	}
	switch due, obsolete := m.st.ScheduledDue(e.UnixMS); {
	case obsolete != "":
		if m.st.Scheduled.From == m.opt.Self && m.schedule.refusal != "" {
			obsolete += ": " + m.schedule.refusal
		}
		m.propose("unschedule", cluster.Command{Schedule: &cluster.Schedule{Was: m.st.ScheduledID(), Outcome: obsolete}})
	case !due:
		m.schedule.refusal = ""
	case m.due("scheduled", scheduleRetry):
		w := m.st.Scheduled
		m.switchoverOnPrimary(nobody, cluster.Request{Op: cluster.OpSwitchover, Target: w.Target, MayLoseSlots: w.MayLoseSlots, At: w.At})
	}
}

// nobody is the sender of a request that no operator waits for.
const nobody cluster.Incarnation = 0

// onScheduledAnswer takes the answer to a scheduled switchover.
func (m *Machine) onScheduledAnswer(r cluster.Response) {
	if !r.OK {
		m.schedule.refusal = r.Msg
		m.log(true, "the scheduled switchover failed", "", cmp.Or(r.Msg, "no reason is known"))
	}
}
