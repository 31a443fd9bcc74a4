// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"math/rand/v2"

	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// UnloggedID identifies the contents of the unlogged relations. It changes before each start that may reset them, and
// with PID 1. Gateways end the sessions that may rely on earlier contents (PROTOCOL 16.13.a).
func (p *Postgres) UnloggedID() uint64 { return p.unloggedID.Load() }

// renewUnloggedID precedes a start. Postgres keeps unlogged relations only if it needs no recovery of any kind.
func (p *Postgres) renewUnloggedID(asStandby bool) {
	control, err := wal.ReadControl(p.opt.DataDir)
	keepsThem := err == nil && control.State == wal.StateShutDown && !asStandby
	if !keepsThem || p.UnloggedID() == 0 {
		p.unloggedID.Store(rand.Uint64() | 1) // zero means unknown
	}
}
