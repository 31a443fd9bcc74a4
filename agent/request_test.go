// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestForwardedRequestFailsWithPeer: a node that was to carry out a request dies. The request is answered at once.
func TestForwardedRequestFailsWithPeer(t *testing.T) {
	l := newStandby(t)
	l.step(Requested{Request: xactStatusRequest(7)})
	l.step(LinkDown{Inc: 1, Boot: bootOf(1), Out: true, Evidence: &cluster.Evidence{Inc: 1, Boot: bootOf(1)}})
	if a := l.answers(); len(a) != 1 || a[0].ID != 7 || a[0].OK || !strings.Contains(a[0].Msg, "exited before it could answer") {
		t.Errorf("answers %+v", a)
	}
}
