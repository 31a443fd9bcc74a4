// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"time"

	"github.com/pgquorum/pgquorum/agent"
)

// A primary makes the consumers of the logical slots that it lacks fail, unless an operator has accepted their loss
// (PROTOCOL 12.10.a, 12.10.b).

// giveUpLimit bounds what giveUpSlots adds to the outage of a switchover.
const giveUpLimit = 2 * time.Second

// giveUpSlots passes that acceptance on to the next primary, before this one stops. If it fails, the operator only has to
// drop the placeholders.
func (s *localServer) giveUpSlots(ctx context.Context, t agent.Task) {
	if !t.GiveUpSlots {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, giveUpLimit)
	defer cancel()
	if err := s.pg.GiveUpSlots(ctx); err != nil {
		s.n.log.Warn("the next primary will have placeholders for the logical slots that it lacks", "err", err)
	}
}
