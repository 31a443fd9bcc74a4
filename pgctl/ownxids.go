// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"slices"
	"sync"
)

// A gateway lets a session with LISTEN go on at a new primary only if no transaction that might have notified it has committed
// meanwhile. The node's own work after a promotion notifies nobody, so it keeps the XIDs of that (PROTOCOL 16.20).

const maxOwnXIDs = 1024

// ownXIDs are the node's latest commits in one run of Postgres. After a crash, an XID may be assigned again.
type ownXIDs struct {
	mu   sync.Mutex
	xids []uint64
}

func (o *ownXIDs) add(xid uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.xids = append(o.xids[max(0, len(o.xids)+1-maxOwnXIDs):], xid)
}

func (o *ownXIDs) hasAll(xids []uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !slices.ContainsFunc(xids, func(xid uint64) bool { return !slices.Contains(o.xids, xid) })
}

// commitOwn is query for the statements of one transaction that runs no code of a user, and so cannot notify.
func (s *session) commitOwn(ctx context.Context, sql string) ([][]row, error) {
	out, err := s.query(ctx, sql+"; SELECT pg_current_xact_id()")
	if err != nil {
		return nil, err
	}
	s.ownXIDs.add(parseUint(lastResult(out)[0][0]))
	return out[:len(out)-1], nil
}

// OwnsXIDs reports whether the node has committed all of these transactions itself, and has sent no notification in them.
func (c *GatewayClients) OwnsXIDs(xids []uint64) bool {
	if c == nil {
		return false
	}
	s := c.p.supervisor.current()
	return s != nil && s.ownXIDs.hasAll(xids)
}
