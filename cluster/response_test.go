// SPDX-License-Identifier: Apache-2.0

package cluster

import "testing"

func TestRefusalSaysThatNothingWasDone(t *testing.T) {
	if r := OutcomeRefused.Response("busy"); r.OK || r.Msg != "busy; nothing was done" || r.Reason() != "busy" {
		t.Errorf("%+v", r)
	}
}
