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

type scheduleHost interface {
	effects
	serves() bool
	changeUnderWay(ignored change) change
	switchoverOnPrimary(from cluster.Incarnation, r cluster.Request)
}

// scheduleJob takes the requests for a later switchover, and begins that when it is due.
type scheduleJob struct {
	*core
	host scheduleHost

	requests []*scheduleRequest
	refusal  string // on the primary: why the last attempt at the scheduled switchover failed
}

// scheduleRequest is an operator's request that waits until its command has been applied.
type scheduleRequest struct {
	pendingRequest
	command cluster.Schedule
}

// handle schedules a switchover, or cancels the scheduled one.
func (j *scheduleJob) handle(from cluster.Incarnation, r cluster.Request) {
	if why := j.whyNot(r); why != "" {
		j.host.refuse(from, r, why)
		return
	}
	// Was names the scheduled switchover that this command replaces, so that a concurrent change is noticed.
	command := cluster.Schedule{Was: j.st.ScheduledID()}
	if r.Cancel {
		command.Outcome = "an operator cancelled it"
	} else {
		command.Next = &cluster.ScheduledSwitchover{
			ID: r.ID, At: r.At, From: j.st.Primary(), Target: r.Target, MayLoseSlots: r.MayLoseSlots,
		}
	}
	pending := pendingRequest{Request: r, from: from, began: j.now}
	j.requests = append(j.requests, &scheduleRequest{pending, command})
}

// whyNot returns why a request is refused, or "". Whether the target is healthy matters only when it is due.
func (j *scheduleJob) whyNot(r cluster.Request) string {
	mb := j.st.MemberNamed(r.Target)
	canBePrimary := mb != nil && !mb.Witness && !mb.Learner
	switch {
	case r.Cancel && j.st.Scheduled == nil:
		return "no switchover is scheduled"
	case r.Cancel:
		return ""
	case r.Target != "" && !canBePrimary:
		return string(r.Target) + " is not a member of this cluster that can be the primary"
	case mb != nil && mb.Inc == j.st.Primary():
		return string(r.Target) + " is the primary already"
	case j.st.Phase != cluster.PhasePromoted:
		return msgNoPrimary
	}
	return ""
}

// step proposes the pending requests, and answers them.
func (j *scheduleJob) step() {
	j.requests = slices.DeleteFunc(j.requests, func(r *scheduleRequest) bool {
		answer := j.advanceRequest(r)
		if answer != nil {
			j.host.answer(r.from, r.ID, *answer)
		}
		return answer != nil
	})
}

// advanceRequest returns the answer to a request, or nil if there is none yet. It proposes the command only
// once to each raft leader, because a late duplicate could bring back a switchover that has been cancelled since.
func (j *scheduleJob) advanceRequest(r *scheduleRequest) *cluster.Response {
	scheduled, wanted := j.st.ScheduledID(), r.command.Next
	switch {
	case wanted == nil && scheduled == 0:
		return new(done("the scheduled switchover is cancelled"))
	case wanted != nil && scheduled == wanted.ID:
		return new(done("the switchover is scheduled for " + wanted.Time() + "; pgquorum switchover --cancel cancels it"))
	case scheduled != r.command.Was:
		return new(refused("the scheduled switchover was changed meanwhile"))
	case j.now > r.began+requestTimeout:
		return new(unknown(msgUnconfirmed))
	case j.raftLeader != 0 && r.term != j.term:
		r.term = j.term
		j.host.emit(Propose{Command: cluster.Command{Schedule: &r.command}})
	}
	return nil
}

// onWallClock lets the primary begin the scheduled switchover, or drop it.
func (j *scheduleJob) onWallClock(e WallClock) {
	if j.st == nil || !j.host.serves() {
		return
	}
	other := j.host.changeUnderWay(ignoredBySchedule)
	if other == changeOfPrimary { // it may be this very switchover, which must not be dropped for ending late
		return
	}
	isTime, whyObsolete := j.st.ScheduledDue(e.UnixMS)
	if whyObsolete != "" {
		j.drop(whyObsolete)
		return
	}
	if !isTime {
		j.refusal = ""
		return
	}
	if !j.host.tryRepeat("scheduled", scheduleRetry) {
		return
	}
	if other != noChange {
		j.onAnswer(refused(other.inProgress()))
		return
	}
	s := j.st.Scheduled
	r := cluster.Request{Op: cluster.OpSwitchover, Target: s.Target, MayLoseSlots: s.MayLoseSlots, At: s.At}
	j.host.switchoverOnPrimary(nobody, r)
}

// drop takes the scheduled switchover out of the replicated state. The history records why.
func (j *scheduleJob) drop(why string) {
	if j.st.Scheduled.From == j.opt.Self && j.refusal != "" {
		why += ": " + j.refusal
	}
	j.host.propose("unschedule", cluster.Command{Schedule: &cluster.Schedule{Was: j.st.ScheduledID(), Outcome: why}})
}

// onAnswer takes the answer to a scheduled switchover.
func (j *scheduleJob) onAnswer(r cluster.Response) {
	if !r.OK {
		j.refusal = r.Msg
		j.host.log(true, "the scheduled switchover failed", "", cmp.Or(r.Msg, "no reason is known"))
	}
}
