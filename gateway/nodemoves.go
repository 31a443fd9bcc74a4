// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// Runs in a node, and helps gateways to move sessions between servers:
//
//   - A "spare" is a session's second login, at a standby that may be promoted. A promotion ends all other sessions, so
//     the gateway "vouches" for each spare: it promises to leave that backend idle until the node serves as the
//     primary.
//   - The "stamp" changes with roles, databases and pg_hba.conf. It tells whether a spare's login would still succeed.
//   - A "reader", a session of the read port, must not go back in time when it moves, so gateways compare WAL
//     positions.
//   - Before a switchover or a stop, the node waits for the sessions that gateways report as pending.

// MoveHost is a node's part in moving sessions ahead of a planned change (PROTOCOL 16.28 to 16.30).
type MoveHost interface {
	// LoginStamp returns a value that changes with whatever decides a login. After an error, no spare is opened or used.
	LoginStamp(context.Context) (string, error)
	// Positions returns how far Postgres has replayed, and an LSN beyond which its readers have seen nothing.
	Positions(context.Context) (replayed, end cluster.LSN, err error)
	// KeepsReaders reports whether gateways may terminate TLS and log in on the read port.
	KeepsReaders() bool
	// Pending is told how many sessions a switchover would wait for, and how many readers a stop of this standby would.
	Pending(sessions, readers int)
}

// pendingMoves is a gateway's share of MoveHost.Pending. Like Unprepared, it is reported before any change is announced.
//
// A "link" is one gateway's connection to this node. Unprepared is another field of its messages, which says that it
// has yet to prepare its sessions for a switchover.
type pendingMoves struct {
	Sessions int `json:"sessions,omitempty"`
	Readers  int `json:"readers,omitempty"`
}

// reportPending calls Moves.Pending if the sum over all gateways has changed.
func (h *NodeServer) reportPending() {
	h.openMu.Lock()
	defer h.openMu.Unlock()
	var sum pendingMoves
	h.mu.Lock()
	for l := range h.links {
		if p := l.pending.Load(); p != nil {
			sum = pendingMoves{sum.Sessions + p.Sessions, sum.Readers + p.Readers}
		}
	}
	h.mu.Unlock()
	if sum != h.pending && h.Moves != nil {
		h.pending = sum
		h.Moves.Pending(sum.Sessions, sum.Readers)
	}
}

// vouch is a gateway's promise to send a backend nothing until this node has confirmed that it serves as the primary.
type vouch struct {
	PID   uint32 `json:"pid,omitempty"`
	Port  uint16 `json:"port,omitempty"`  // zero: that spare is closed
	Reset bool   `json:"reset,omitempty"` // instead: the link's earlier spares are closed
}

// maxSpares bounds the memory of PID 1. Further ones end at the promotion.
const maxSpares = 1 << 14

// vouchedSpares are the backends that the linked gateways vouch for.
type vouchedSpares struct {
	mu    sync.Mutex
	byPID map[int]vouchedSpare
}

type vouchedSpare struct {
	by   *linkedGateway
	port uint16
}

// record applies a gateway's promise, or its withdrawal. A gateway can withdraw only its own.
func (s *vouchedSpares) record(l *linkedGateway, v *vouch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case v.Reset:
		maps.DeleteFunc(s.byPID, func(_ int, b vouchedSpare) bool { return b.by == l })
	case v.Port == 0:
		if s.byPID[int(v.PID)].by == l {
			delete(s.byPID, int(v.PID))
		}
	case s.byPID == nil:
		s.byPID = map[int]vouchedSpare{}
		fallthrough
	case len(s.byPID) < maxSpares:
		s.byPID[int(v.PID)] = vouchedSpare{l, v.Port}
	}
}

// SparePort returns the client's port of a backend, if a gateway vouches for it.
func (h *NodeServer) SparePort(pid int) (port uint16, vouched bool) {
	h.spares.mu.Lock()
	defer h.spares.mu.Unlock()
	b, vouched := h.spares.byPID[pid]
	return b.port, vouched
}

// lookupStamp returns the stamp and, if asked, the room: how many more spares fit on this server.
func (h *NodeServer) lookupStamp(ctx context.Context, withRoom bool) (a LoginInfo, err error) {
	if a.Stamp, err = h.Moves.LoginStamp(ctx); err == nil && withRoom && h.SpareRoom != nil {
		a.Room, err = h.SpareRoom(ctx)
	}
	return a, err
}

// serverPosition is the result of MoveHost.Positions, with what it takes to compare it to another node's.
type serverPosition struct {
	Epoch    cluster.Epoch `json:"epoch"` // of whose history the LSNs are
	Replayed cluster.LSN   `json:"replayed"`
	End      cluster.LSN   `json:"end"`
	Primary  bool          `json:"primary,omitempty"` // it serves
	Standby  view.Standby  `json:"standby,omitzero"`
}

// lookupPosition reads the node's role before and after the LSNs, because those mean nothing without the history that
// they belong to. The epoch, which each change of primary increments, names that history.
func (h *NodeServer) lookupPosition(ctx context.Context) (*serverPosition, error) {
	before, err := h.sampleService(ctx)
	if err != nil {
		return nil, err
	}
	var p serverPosition
	if p.Replayed, p.End, err = h.Moves.Positions(ctx); err != nil {
		return nil, err
	}
	s, err := h.sampleService(ctx)
	// Run changes with each start of Postgres, and Followed is the last epoch whose primary the standby has followed. A
	// primary reports Writes, or Holds while a switchover waits for open transactions.
	if err != nil || s.Epoch != before.Epoch || s.Standby.Run != before.Standby.Run || s.Standby.Followed != before.Standby.Followed {
		return nil, cmp.Or(err, errors.New("the node has changed its role meanwhile"))
	}
	p.Epoch, p.Standby, p.Primary = s.Standby.Followed, s.Standby, s.Writes || s.Holds
	if p.Primary {
		p.Epoch = s.Epoch
	}
	return &p, nil
}
