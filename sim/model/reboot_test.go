// SPDX-License-Identifier: Apache-2.0

package model

import "testing"

// TestCleanRebootKeepsEpoch: the world "reboots" would also be safe if no primary ever restarted after one. So this
// shows that it does after a shutdown, and only then (PROTOCOL 5.8).
func TestCleanRebootKeepsEpoch(t *testing.T) {
	for name, c := range map[string]struct {
		how      int
		restarts bool
	}{"clean reboot": {byCleanReboot, true}, "power cut": {byPowerCut, false}} {
		m := New(world(withReboots), Sound)
		s, err := m.initial()
		if err != nil {
			t.Fatal(err)
		}
		take := func(want action) (possible bool) {
			from := *s
			m.next = func(a action, next *state) {
				if a == want {
					*s, possible = *next, true
				}
			}
			m.successors(&from)
			return possible
		}
		for i, a := range []action{act(doWrite, 0, 0), act(doStream, 1, 0), act(doCrash, 0, c.how), act(doRestart, 0, 0), act(doRenew, 0, 0), act(doRenew, 0, 1)} {
			if !take(a) {
				t.Fatalf("%s: step %d is not possible", name, i+1)
			}
		}
		if got := take(act(doStart, 0, 0)); got != c.restarts || s.bad != 0 {
			t.Errorf("%s: the primary restarts in its epoch: %t; %s", name, got, s.bad)
		}
	}
}
