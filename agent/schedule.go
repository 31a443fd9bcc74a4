// SPDX-License-Identifier: Apache-2.0

package agent

// An operator may schedule one switchover for later, for example for the night (PROTOCOL 10.6). It is kept in the
// replicated state, so any node can take the request. The primary compares its time with its own clock, and then
// handles it like a request for which no operator waits. If the primary has changed by then, or the switchover cannot
// begin within cluster.ScheduleWindow, it is dropped.

import (
	"cmp"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// scheduleRetry is how often a scheduled switchover that was refused is tried again, within its window.
const scheduleRetry = 10 * time.Second

// nobody is the sender of a request that no operator waits for.
const nobody cluster.Incarnation = 0

// scheduleState belongs to switchovers that are requested for later.
type scheduleState struct {
	requests []*scheduleRequest
	refusal  string // on the primary: why the last attempt at the scheduled switchover failed
}

// scheduleRequest is an operator's request that waits until its command has been applied.
type scheduleRequest struct {
	pendingRequest
	command cluster.Schedule
}

// handleSchedule schedules a switchover, or cancels the scheduled one.
func (m *Machine) handleSchedule(from cluster.Incarnation, r cluster.Request) {
	if why := m.whyNotSchedule(r); why != "" {
		m.refuse(from, r, why)
		return
	}
	// Was names the scheduled switchover that this command replaces, so that a concurrent change is noticed.
	command := cluster.Schedule{Was: m.st.ScheduledID()}
	if r.Cancel {
		command.Outcome = "an operator cancelled it"
	} else {
		command.Next = &cluster.ScheduledSwitchover{
			ID: r.ID, At: r.At, From: m.st.Primary(), Target: r.Target, MayLoseSlots: r.MayLoseSlots,
		}
	}
	pending := pendingRequest{Request: r, from: from, began: m.now}
	m.schedule.requests = append(m.schedule.requests, &scheduleRequest{pending, command})
}

// whyNotSchedule returns why a request is refused, or "". Whether the target is healthy matters only when it is due.
func (m *Machine) whyNotSchedule(r cluster.Request) string {
	mb := m.st.MemberNamed(r.Target)
	canBePrimary := mb != nil && !mb.Witness && !mb.Learner
	switch {
	case m.st.Level < cluster.LevelConfig:
		return msgUpdateFirst
	case r.Cancel && m.st.Scheduled == nil:
		return "no switchover is scheduled"
	case r.Cancel:
		return ""
	case r.Target != "" && !canBePrimary:
		return string(r.Target) + " is not a member of this cluster that can be the primary"
	case mb != nil && mb.Inc == m.st.Primary():
		return string(r.Target) + " is the primary already"
	case m.st.Phase != cluster.PhasePromoted:
		return msgNoPrimary
	}
	return ""
}

// scheduleStep proposes the pending requests, and answers them.
func (m *Machine) scheduleStep() {
	m.schedule.requests = slices.DeleteFunc(m.schedule.requests, func(r *scheduleRequest) bool {
		answer := m.advanceScheduleRequest(r)
		if answer != nil {
			m.answer(r.from, r.ID, *answer)
		}
		return answer != nil
	})
}

// advanceScheduleRequest returns the answer to a request, or nil if there is none yet. It proposes the command only
// once to each raft leader, because a late duplicate could bring back a switchover that has been cancelled since.
func (m *Machine) advanceScheduleRequest(r *scheduleRequest) *cluster.Response {
	scheduled, wanted := m.st.ScheduledID(), r.command.Next
	switch {
	case wanted == nil && scheduled == 0:
		return new(done("the scheduled switchover is cancelled"))
	case wanted != nil && scheduled == wanted.ID:
		return new(done("the switchover is scheduled for " + wanted.Time() + "; pgquorum switchover --cancel cancels it"))
	case scheduled != r.command.Was:
		return new(refused("the scheduled switchover was changed meanwhile"))
	case m.now > r.began+requestTimeout:
		return new(unknown(msgUnconfirmed))
	case m.raftLeader != 0 && r.term != m.term:
		r.term = m.term
		m.emit(Propose{Command: cluster.Command{Schedule: &r.command}})
	}
	return nil
}

// onWallClock lets the primary begin the scheduled switchover, or drop it.
func (m *Machine) onWallClock(e WallClock) {
	if m.st == nil || !m.serves() {
		return
	}
	if m.stop.begun || m.handover.active() {
		return
	}
	isTime, whyObsolete := m.st.ScheduledDue(e.UnixMS)
	if whyObsolete != "" {
		m.dropScheduled(whyObsolete)
		return
	}
	if !isTime {
		m.schedule.refusal = ""
		return
	}
	if m.tryRepeat("scheduled", scheduleRetry) {
		s := m.st.Scheduled
		r := cluster.Request{Op: cluster.OpSwitchover, Target: s.Target, MayLoseSlots: s.MayLoseSlots, At: s.At}
		m.switchoverOnPrimary(nobody, r)
	}
}

// dropScheduled takes the scheduled switchover out of the replicated state. The history records why.
func (m *Machine) dropScheduled(why string) {
	if m.st.Scheduled.From == m.opt.Self && m.schedule.refusal != "" {
		why += ": " + m.schedule.refusal
	}
	m.propose("unschedule", cluster.Command{Schedule: &cluster.Schedule{Was: m.st.ScheduledID(), Outcome: why}})
}

// onScheduledAnswer takes the answer to a scheduled switchover.
func (m *Machine) onScheduledAnswer(r cluster.Response) {
	if !r.OK {
		m.schedule.refusal = r.Msg
		m.log(true, "the scheduled switchover failed", "", cmp.Or(r.Msg, "no reason is known"))
	}
}
