// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"context"
	"math/rand/v2"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/data/unlogged"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// UnloggedID identifies the contents of the unlogged relations. It changes before each start that may reset them, at a promotion,
// and with PID 1. A copy brings its ID along. Gateways end the sessions that may rely on earlier contents (PROTOCOL 16.13.a).
func (p *Postgres) UnloggedID() uint64 { return p.unloggedID.Load() }

// renewUnloggedID precedes a start. Postgres keeps unlogged relations only if it needs no recovery of any kind.
func (p *Postgres) renewUnloggedID(asStandby bool) {
	control, err := wal.ReadControl(p.opt.DataDir)
	keepsThem := err == nil && control.State == wal.StateShutDown && !asStandby
	if !keepsThem || p.UnloggedID() == 0 {
		p.unloggedID.Store(newUnloggedID())
	}
}

func newUnloggedID() uint64 { return rand.Uint64() | 1 } // zero means unknown

// UnloggedStage holds the copy of the unlogged relations that the next promotion installs (PROTOCOL 10.11).
func (p *Postgres) UnloggedStage() *unlogged.Stage { return p.unlogged }

// keepOwnUnlogged precedes the start of an elected node. It may be the last primary itself, as after an upgrade.
func (p *Postgres) keepOwnUnlogged() {
	if err := p.unlogged.KeepOwn(); err != nil {
		p.opt.Log.Warn("unlogged tables are emptied", "err", err)
	}
}

// withUnlogged runs a promotion, and installs the copy in it if there is one.
func (p *Postgres) withUnlogged(ctx context.Context, elected cluster.Position, promote func()) {
	out := p.unlogged.InstallDuring(ctx, elected, promote)
	p.unloggedID.Store(cmp.Or(out.ID, newUnloggedID()))
	switch {
	case out.Err != nil:
		p.opt.Log.Warn("unlogged tables are emptied", "err", out.Err)
	case out.Installed:
		p.opt.Log.Info("unlogged tables have kept their rows")
	}
}
