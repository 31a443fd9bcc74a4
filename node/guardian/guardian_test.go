// SPDX-License-Identifier: Apache-2.0

package guardian

import "testing"

func TestDecide(t *testing.T) {
	for name, c := range map[string]struct {
		situation
		want step
	}{
		"a stop":                          {situation{outcome: Stopped, mayBePlain: true}, stepExit},
		"a failure during a stop":         {situation{outcome: Failed, stopping: true, mayBePlain: true}, stepExit},
		"a failure before the start":      {situation{outcome: Failed, mayBePlain: true}, stepPlain},
		"the same without the proof":      {situation{outcome: Failed}, stepRetry},
		"a failure beside the server":     {situation{outcome: Failed, serverRuns: true, mayBePlain: true}, stepRetry},
		"an outdated state":               {situation{outcome: Outdated, mayBePlain: true}, stepRefound},
		"the same beside the server":      {situation{outcome: Outdated, serverRuns: true, mayBePlain: true}, stepRetry},
		"the same a second time":          {situation{outcome: Outdated, refounded: true, mayBePlain: true}, stepPlain},
		"a second time without the proof": {situation{outcome: Outdated, refounded: true}, stepRetry},
	} {
		if got := decide(c.situation); got != c.want {
			t.Errorf("%s: step %d, want %d", name, got, c.want)
		}
	}
}
