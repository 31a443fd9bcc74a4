// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// The transport keeps a "link", a TLS connection, to each other node. It knows nothing of the cluster: these callbacks
// tell it whom to dial, what to say in its Hello, the frame that describes a node, and whose Hello to accept.

// Peer is the configured address of a node. Host is an IP address, or a name that is resolved at every dial.
type Peer struct {
	Name cluster.NodeName
	Host string
	Port int
}

// Holder keeps a second copy of a connection's socket in another process (PROTOCOL 6.2.b). Hold returns once that
// process has confirmed it; release tells it to let go. Hold may be slow, it is called on a goroutine of its own.
// The socket then closes only when the whole container is killed, so that a peer can trust its end as a sign of death.
// An implementation reaches the descriptor by c.SyscallConn, never by c.File, which would make the socket blocking.
type Holder interface {
	Hold(c *net.TCPConn) (release func(), err error)
}

// Options configure a Transport. Zero durations mean the defaults.
type Options struct {
	Self   cluster.NodeName
	Listen string        // host:port to listen on; empty: the node never has a peer
	Peers  func() []Peer // asked every second and at PeersChanged; our own name in it is skipped

	// OtherAddresses, if set, is asked before each dial. last is where the peer was reached last, or empty. The hints are
	// tried when neither that nor the Peer's own address leads to it.
	OtherAddresses func(cluster.NodeName) (last string, hints []string)

	ServerTLS *tls.Config
	ClientTLS *tls.Config // ServerName is set for each peer
	// CurrentClientTLS, if set, replaces ClientTLS. It is asked at every dial.
	CurrentClientTLS func() *tls.Config

	Hello   func() Hello      // our own; asked at every link and at RefreshHello
	Accept  func(Hello) error // refuses a link: a volume that was rolled back, another cluster; asked again as the link comes up, and at Recheck
	Handler Handler
	// Mismatch, if set, is called when a peer answers with a volume that does not match this node's, and when that
	// ends.
	Mismatch func(cluster.NodeName, cluster.Mismatch)
	Holder   Holder // nil: no link is held twice
	Logger   *slog.Logger

	// Guest takes an accepted connection whose two ends have agreed on an application protocol (ALPN). Nodes never do that
	// among themselves, so it is not a link. ServerTLS has checked its certificate. Guest returns when ctx ends, and
	// the connection is closed then. It may be nil if ServerTLS offers no such protocol.
	Guest func(ctx context.Context, c *tls.Conn)

	// Divert has the functions that take an accepted connection by its first byte, which TLS must not begin with. That byte
	// has been read, and nothing is authenticated. The connection is closed when the function returns.
	Divert map[byte]func(*net.TCPConn)

	// Doubt returns how much is added to Silence and to the time for a handshake, because this machine is starved. It may
	// be nil.
	Doubt func() time.Duration
	// Pulse paces the periodic work. It may be nil.
	Pulse *poll.Pulse

	BackoffMin time.Duration // 20 ms
	BackoffMax time.Duration // 500 ms
	Ping       time.Duration // 1 s of silence of our own before we send a ping
	Silence    time.Duration // 3 s of silence of the peer before the link is closed
	Patience   time.Duration // 10 s of grace for a starting peer before it is logged as unreachable
}

// Fixed limits and timeouts.
const (
	dialTimeout      = time.Second
	handshakeTimeout = 2 * time.Second
	redialLimit      = 200 * time.Millisecond
	redialPause      = 2 * time.Millisecond
	closeTimeout     = 300 * time.Millisecond
	peersInterval    = time.Second
	logInterval      = time.Minute
	maxHandshakes    = 32
	maxAccepted      = 4   // links that one name may have dialled to us
	raftQueue        = 512 // preallocated per link; raft itself stops at 256 messages in flight
	agentQueue       = 256
	maxQueuedBytes   = 32 << 20
)

func (o *Options) applyDefaults() error {
	if o.Self == "" || o.Peers == nil || o.ServerTLS == nil || o.clientTLS() == nil || o.Hello == nil ||
		o.Accept == nil || o.Handler == nil || o.Logger == nil {
		return errors.New("start transport: an option is missing")
	}
	if o.Doubt == nil {
		o.Doubt = func() time.Duration { return 0 }
	}
	if o.OtherAddresses == nil {
		o.OtherAddresses = func(cluster.NodeName) (string, []string) { return "", nil }
	}
	if o.Mismatch == nil {
		o.Mismatch = func(cluster.NodeName, cluster.Mismatch) {}
	}
	for _, d := range []struct {
		v *time.Duration
		d time.Duration
	}{
		{&o.BackoffMin, 20 * time.Millisecond},
		{&o.BackoffMax, 500 * time.Millisecond},
		{&o.Ping, time.Second},
		{&o.Silence, 3 * time.Second},
		{&o.Patience, 10 * time.Second},
	} {
		if *d.v == 0 {
			*d.v = d.d
		}
	}
	return nil
}

func (o *Options) clientTLS() *tls.Config {
	if o.CurrentClientTLS != nil {
		return o.CurrentClientTLS()
	}
	return o.ClientTLS
}
