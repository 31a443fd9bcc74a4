// SPDX-License-Identifier: Apache-2.0

package scenario

import (
	"context"
	"errors"
)

// walResetter is a World in which the WAL of a stopped node can be reset.
type walResetter interface {
	ResetWAL(ctx context.Context, node string) error
}

var walResetSteps = []stepKind{{
	pattern: "reset NODE wal", acts: true, means: "deletes the WAL segments of a node that is down, and runs pg_resetwal",
	call: func(ctx context.Context, p *play, s Step) error {
		w, ok := p.w.(walResetter)
		if !ok {
			return errors.New("this world cannot reset WAL")
		}
		return p.withNode(ctx, s.Node, func(n string) error { return w.ResetWAL(ctx, n) })
	},
}}
