// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"testing"

	"github.com/pgquorum/pgquorum/agent"
)

// TestAdmissionWaitIsBounded: terminated sessions delay an admission by at most 500 ms (PROTOCOL 5.7.e).
func TestAdmissionWaitIsBounded(t *testing.T) {
	p := &lingeringSessionsPG{}
	s := newTestShell(t, &p.fakePG)
	s.n.server.pg = p
	if _, err := s.Work(t.Context(), agent.Task{Kind: agent.TaskAdmit}, nil); err != nil || p.calls[len(p.calls)-1] != "open gate" {
		t.Errorf("did %q: %v", p.calls, err)
	}
}

// lingeringSessionsPG has sessions that do not end.
type lingeringSessionsPG struct{ fakePG }

func (p *lingeringSessionsPG) AwaitGateDrained(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}
