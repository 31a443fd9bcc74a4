// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"strconv"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/gateway/pgsession"
)

// cancel passes a request to cancel on to the server that runs the statement now. One that still waits for a server is not sent.
func (g *Gateway) cancel(ctx context.Context, key []byte) {
	g.mu.Lock()
	k := g.kept[string(key)]
	g.mu.Unlock()
	if k == nil {
		return
	}
	k.mu.Lock()
	b, runs := k.server, k.s.Waiting()
	k.s.Cancel()
	k.unsaid = k.unsaid || k.held || k.repeats
	k.mu.Unlock()
	signal(k.wake)
	if b != nil && runs {
		_ = sendCancel(ctx, b.to, b.Key) // the protocol has no answer to it
	}
}

// orphan is a server process whose session the gateway has ended while its node was out of reach. It may not know that, and go on.
type orphan struct {
	to  Target
	key []byte
}

// abort resets a session's connection to a server that is out of reach. The gateway's lock is held.
func (g *Gateway) abort(s *session) {
	_ = s.server.SetLinger(0) // else the kernel goes on sending after the close
	if s.key != nil {
		g.orphans[s.to.Node] = append(g.orphans[s.to.Node], orphan{s.to, s.key})
	}
}

// cancelOrphans cancels what they still run on a node that is in reach again. That comes before any client is led there: one that was
// told 08007 looks for its change, and the change must not come afterwards (PROTOCOL 16.5).
func (g *Gateway) cancelOrphans(ctx context.Context, n cluster.NodeName) {
	g.mu.Lock()
	all := g.orphans[n]
	delete(g.orphans, n)
	g.mu.Unlock()
	for missed := 0; len(all) > 0; {
		err := sendCancel(ctx, all[0].to, all[0].key)
		switch {
		case err == nil:
			all = all[1:]
		case errors.Is(err, syscall.ECONNREFUSED): // their Postgres has ended
			return
		default:
			if missed++; missed == cancelTries {
				g.opt.Log.Warn("statements that were given up could not be cancelled", "peer", string(n), "err", err)
				return
			}
		}
	}
}

// cancelTries: a network that has just come back may lose a packet. But the node may also have another address by now.
const cancelTries = 3

// sendCancel asks a server to cancel the statement of one of its processes, and waits until it has passed that on.
func sendCancel(ctx context.Context, to Target, key []byte) error {
	c, err := (&net.Dialer{Timeout: serverLimit}).DialContext(ctx, "tcp", net.JoinHostPort(to.Host, strconv.Itoa(to.Port)))
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(serverLimit))
	m := binary.BigEndian.AppendUint32(nil, uint32(8+len(key)))
	m = binary.BigEndian.AppendUint32(m, pgsession.CancelRequest)
	if _, err = c.Write(append(m, key...)); err == nil {
		_, _ = c.Read(make([]byte, 1)) // its end
	}
	return err
}
