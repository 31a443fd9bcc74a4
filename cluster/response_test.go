// SPDX-License-Identifier: Apache-2.0

package cluster

import "testing"

func TestResponseOfOlderNode(t *testing.T) {
	for _, c := range []struct {
		old     Response
		want    Outcome
		confirm bool
	}{
		{Response{OK: true, Msg: "pg2 is the primary now"}, OutcomeDone, false},
		{Response{Msg: "no standby can take over; nothing was done"}, OutcomeRefused, false},
		{Response{Msg: "the election is taking long; see pgquorum status"}, OutcomeUnknown, false},
		{Response{OK: true, Msg: "Nothing was done yet. To do it: pgquorum recover 4e"}, OutcomeDone, true},
		{Response{Msg: "Are the others permanently lost? Otherwise: pgquorum failover --may-lose-commits."}, OutcomeUnknown, true},
	} {
		if got := c.old.WithOutcome(); got.Outcome != c.want || got.NeedsConfirmation != c.confirm || got.Msg != c.old.Msg {
			t.Errorf("%+v, want %s", got, c.want)
		}
		if today := OutcomeFailed.Response(c.old.Msg); today.WithOutcome() != today {
			t.Errorf("the wording %q overrides an outcome", c.old.Msg)
		}
	}
}

func TestOlderNodeRecognisesRefusal(t *testing.T) {
	if r := OutcomeRefused.Response("busy"); r.OK || r.Msg != "busy; nothing was done" || r.Reason() != "busy" {
		t.Errorf("%+v", r)
	}
}
