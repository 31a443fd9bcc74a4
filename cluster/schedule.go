// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// ScheduledSwitchover is a switchover that an operator has requested for later (PROTOCOL 10.6).
type ScheduledSwitchover struct {
	ID           uint64      `json:"id,string"`
	At           int64       `json:"at"`               // Unix ms
	From         Incarnation `json:"from"`             // the primary when it was scheduled
	Target       NodeName    `json:"target,omitempty"` // empty: the best standby
	MayLoseSlots bool        `json:"may_lose_slots,omitempty"`
}

// Schedule sets or clears the scheduled switchover. It is rejected unless Was is the id of the present one, or zero if
// there is none.
type Schedule struct {
	Was     uint64               `json:"was,string"`
	Next    *ScheduledSwitchover `json:"next,omitempty"`
	Outcome string               `json:"outcome,omitempty"` // without Next: what became of it
}

// ScheduleWindow is how long after its time a switchover may still begin. Later it might hit business hours.
const ScheduleWindow = 10 * time.Minute

// ScheduledID is the id of the scheduled switchover, or zero.
func (s *State) ScheduledID() uint64 {
	if s.Scheduled == nil {
		return 0
	}
	return s.Scheduled.ID
}

// Time formats the time of the switchover.
func (w *ScheduledSwitchover) Time() string {
	return time.UnixMilli(w.At).UTC().Format("2006-01-02 15:04:05 UTC")
}

// ScheduledDue decides about the scheduled switchover at a time in Unix ms: it is due, or it is obsolete for a reason.
func (s *State) ScheduledDue(now int64) (due bool, obsolete string) {
	switch w := s.Scheduled; {
	case w == nil || s.Phase != PhasePromoted:
		return false, ""
	case w.From != s.Primary():
		return false, fmt.Sprintf("%s is the primary now", s.NameOf(s.Primary()))
	case now > w.At+ScheduleWindow.Milliseconds():
		return false, "it could not begin in time"
	default:
		return now >= w.At, ""
	}
}

func (s *State) applySchedule(index uint64, c Schedule) (string, error) {
	var detail string
	switch {
	case c.Was != s.ScheduledID():
		return "", errors.New("the scheduled switchover has changed")
	case c.Next != nil:
		detail = fmt.Sprintf("a switchover to %s is scheduled for %s", cmp.Or(c.Next.Target, "the best standby"), c.Next.Time())
	case s.Scheduled == nil:
		return "", errors.New("no switchover is scheduled")
	default:
		detail = fmt.Sprintf("the switchover for %s is no longer scheduled: %s", s.Scheduled.Time(), c.Outcome)
	}
	s.Scheduled = c.Next
	s.appendHistory(DecisionRecord{Index: index, Epoch: s.Epoch().Epoch, What: "schedule", Detail: detail})
	return detail, nil
}
