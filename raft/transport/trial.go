// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"golang.org/x/sys/unix"
)

// Nodes exchange only small messages, so their links do not show that a network is slow, or that it loses large
// packets, as with a wrong MTU. A "trial" does: it sends zeros to a peer, which discards them. The result is taken from
// the kernel's TCP statistics and not from a clock, so that a node that is short of CPU does not look like a bad
// network (PROTOCOL 26.2).

// TrialProtocol is the application protocol (ALPN) in which a node discards what a peer sends. ServerTLS has to offer it.
const TrialProtocol = "pgquorum-trial/1"

const (
	trialPoll      = 10 * time.Millisecond
	trialChunk     = 16 << 10
	maxTrial       = 10 * time.Second
	pathCheckBytes = 2 * trialChunk // several jumbo frames
)

func discardTrial(ctx context.Context, c net.Conn) {
	ctx, cancel := context.WithTimeout(ctx, maxTrial)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })()
	_, _ = io.Copy(io.Discard, c) // the sender ends it with a reset
}

// socketStats returns the kernel's statistics, or zeros.
func socketStats(c *net.TCPConn) (stats unix.TCPInfo) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				stats = *info
			}
		})
	}
	return stats
}

// trial is a transfer on a connection of its own, so that no lease waits behind it.
type trial struct {
	before, after unix.TCPInfo // before: at the end of the handshake
	began         bool
	err           error // nil: all was acknowledged
}

func (t *Transport) runTrial(ctx context.Context, peer cluster.NodeName, address string, bytes int) (r trial) {
	raw, err := t.connect(ctx, address, maxTrial)
	if err != nil {
		return trial{err: err}
	}
	defer func() {
		r.after = socketStats(raw)
		_ = raw.SetLinger(0) // what is left must not occupy a slow link
		_ = raw.Close()
	}()
	interrupt := func() { _ = raw.SetDeadline(time.Now()) } // a closed socket would have no statistics
	defer context.AfterFunc(ctx, interrupt)()
	c := t.guestTLS(raw, peer, TrialProtocol)
	r.err = c.HandshakeContext(context.WithoutCancel(ctx))
	if r.err != nil {
		return r
	}
	if c.ConnectionState().NegotiatedProtocol != TrialProtocol { // an older version
		return r
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.LinkTrialTime)
	defer cancel()
	defer context.AfterFunc(ctx, interrupt)()
	r.before, r.began = socketStats(raw), true
	for chunk := make([]byte, trialChunk); bytes > 0; bytes -= len(chunk) {
		_, r.err = c.Write(chunk)
		if r.err != nil {
			return r
		}
	}
	r.err = poll.Until(ctx, trialPoll, func() (bool, error) {
		stats := socketStats(raw)
		return stats.Unacked == 0 && stats.Notsent_bytes == 0, nil
	})
	return r
}

// busy is how long the network alone has kept data waiting. A program that gets no CPU does not add to it: the time in
// which the peer's receive window was the limit is subtracted.
func (r *trial) busy() time.Duration {
	network := func(s *unix.TCPInfo) time.Duration {
		return time.Duration(s.Busy_time-s.Rwnd_limited) * time.Microsecond
	}
	return network(&r.after) - network(&r.before)
}

// losesLargePackets reports whether a connection that small packets have opened is stuck: on a packet that is sent again
// and again, or on a gap in the peer's handshake, of which only the short end has arrived.
func (r *trial) losesLargePackets() bool {
	sentInVain := r.after.Unacked > 0 && r.after.Retransmits >= 2
	return r.err != nil && (sentInVain || (!r.began && r.after.Rcv_ooopack > 0))
}

// TryLink measures the path to a linked peer (PROTOCOL 26.2).
func (t *Transport) TryLink(ctx context.Context, to cluster.Incarnation) (cluster.LinkSample, error) {
	l := t.pickLink(func(h *Hello) bool { return h.Node == to })
	if l == nil || !l.dialled {
		return cluster.LinkSample{}, errors.New("no link to the peer is up")
	}
	r := t.runTrial(ctx, l.peer.Name, l.raw.RemoteAddr().String(), cluster.LinkTrialBytes)
	if cutShort := r.err != nil && r.busy() < cluster.LinkTrialTime/2; cutShort || !r.began {
		return cluster.LinkSample{}, cmp.Or(r.err, errors.ErrUnsupported)
	}
	trip := min(r.after.Min_rtt, cmp.Or(socketStats(l.raw).Min_rtt, r.after.Min_rtt)) // the link may be older than the queue
	return cluster.LinkSample{
		To: to, Bytes: int64(r.after.Bytes_acked - r.before.Bytes_acked), Busy: r.busy(),
		RoundTrip: time.Duration(trip) * time.Microsecond, Retransmitted: int64(r.after.Total_retrans - r.before.Total_retrans),
	}, nil
}

// CheckPaths returns the peers on whose path large packets are lost. It needs no link, because
// such a path has none for long.
func (t *Transport) CheckPaths(ctx context.Context) (lossy []string) {
	var mu sync.Mutex
	var trials sync.WaitGroup
	for _, p := range t.opts.Peers() {
		if p.Name == t.opts.Self {
			continue
		}
		trials.Go(func() {
			last, _ := t.opts.OtherAddresses(p.Name)
			r := t.runTrial(ctx, p.Name, cmp.Or(last, net.JoinHostPort(p.Host, strconv.Itoa(p.Port))), pathCheckBytes)
			mu.Lock()
			defer mu.Unlock()
			if r.losesLargePackets() {
				lossy = append(lossy, string(p.Name))
			}
		})
	}
	trials.Wait()
	slices.Sort(lossy)
	return lossy
}
