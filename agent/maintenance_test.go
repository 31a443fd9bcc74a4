// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"testing"
	"time"
)

// TestMaintenanceFindings: the problems of a round count even if it has failed, and each is logged once.
func TestMaintenanceFindings(t *testing.T) {
	l := newPrimary(t)
	round := &runningTask{Kind: TaskMaintenance, Primary: true}
	end := Done{Err: errors.New("out of shared memory"), Result: Result{NoLocks: true, Barred: "ssl is off"}}
	for _, wantLines := range []int{2, 0} {
		l.m.out = nil
		l.m.onMaintenanceDone(round, end)
		if len(l.m.out) != wantLines {
			t.Errorf("logged %+v, want %d lines", l.m.out, wantLines)
		}
		if s := l.m.Status(); len(s.Problems.With("locks_exhausted")) != 1 || !s.Barred {
			t.Errorf("problems %+v, barred %t", s.Problems, s.Barred)
		}
	}
}

// TestRaisedSubscriptionIsCheckedAgain: the status does not go on naming a setting that maintenance has corrected.
func TestRaisedSubscriptionIsCheckedAgain(t *testing.T) {
	for reported, wantDue := range []bool{false, true} {
		l := newPrimary(t)
		l.m.image.weakCommitSettings, l.m.image.next = reported, l.now+time.Hour
		l.m.onMaintenanceDone(&runningTask{Kind: TaskMaintenance, Primary: true}, Done{Result: Result{Raised: true}})
		if due := l.m.image.next <= l.now; due != wantDue {
			t.Errorf("with %d settings reported, the image check is due: %t", reported, due)
		}
	}
}
