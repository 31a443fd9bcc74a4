// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"bufio"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// A link is one TLS connection to another node. If the peer's kernel closes it, that can be evidence that the node is
// dead, and shortens a failover. So a link must know exactly why it has ended, and an end that we cause must never look
// like that of a dead process.
//
// A dying PID 1 closes its sockets before the kernel kills the rest of its container, while Postgres may still commit.
// So a "Holder", the watchdog process, keeps a second copy of the socket, which closes only together with Postgres. Our
// Hello, the frame in which a node describes itself, tells the peer whether the link is "held twice" in this way
// (PROTOCOL 6.2.b).

type outFrame struct {
	kind    Kind
	payload []byte
}

// link is one connection. The reader runs on the goroutine that calls serve, the writer on its own.
type link struct {
	t          *Transport
	raw        *net.TCPConn // also what keeps the descriptor alive: a collected conn would be closed
	conn       *errRecordingConn
	tls        *tls.Conn
	dialled    bool
	peer       Peer // as dialled; zero on an accepted link
	addrsAgree bool // both ends see the same addresses, so no proxy or NAT is in between

	sentReached map[cluster.NodeName]string // of our last Hello; once the writer runs, it is the writer's

	mu             sync.Mutex
	hello          Hello  // the peer's
	held           bool   // the Holder has confirmed its copy
	holdGeneration int    // counts withdrawals, so that a late confirmation of an earlier request is ignored
	release        func() // makes the Holder close its copy
	ended          bool

	raft, agent chan outFrame
	queued      atomic.Int64  // the bytes of payload in both
	wake        chan struct{} // something is queued that should leave now
	helloDue    chan struct{}
	pingDue     chan struct{}
	wrote       atomic.Bool // since pingLoop last checked
	stop        chan struct{}
	stopOnce    sync.Once
	goodbye     atomic.Bool // send a goodbye frame when stopping
	local       atomic.Bool // we closed it
	leaving     atomic.Bool // the peer has sent a goodbye frame
	writerErr   error       // read after the writer has ended
	writerDone  chan struct{}
}

func (t *Transport) newLink(raw *net.TCPConn, dialled bool) *link {
	l := &link{
		t: t, raw: raw, conn: newErrRecordingConn(raw), dialled: dialled,
		raft: make(chan outFrame, raftQueue), agent: make(chan outFrame, agentQueue),
		wake: make(chan struct{}, 1), helloDue: make(chan struct{}, 1), pingDue: make(chan struct{}, 1), stop: make(chan struct{}), writerDone: make(chan struct{}),
	}
	l.setSocketOptions()
	return l
}

// setSocketOptions is best effort: a link without them is slower to notice silence, and nothing else.
func (l *link) setSocketOptions() {
	_ = l.raw.SetNoDelay(true)
	if rc, err := l.raw.SyscallConn(); err == nil {
		_ = rc.Control(func(fd uintptr) {
			_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout,
				int(l.t.opts.Silence/time.Millisecond))
		})
	}
}

// tcpUserTimeout is Linux' TCP_USER_TIMEOUT, which package syscall does not name.
const tcpUserTimeout = 18

// requestHold asks the Holder to hold the socket too, and announces that in a new Hello once confirmed. An earlier
// claim is withdrawn first.
func (l *link) requestHold() {
	l.withdrawHold()
	if l.t.opts.Holder == nil {
		return
	}
	l.mu.Lock()
	turn := l.holdGeneration
	l.mu.Unlock()
	go func() {
		release, err := l.t.opts.Holder.Hold(l.raw)
		l.mu.Lock()
		current := !l.ended && turn == l.holdGeneration
		if current && err == nil {
			l.held, l.release = true, release
		}
		l.mu.Unlock()
		if err != nil {
			if current { // expected for a link that has ended
				l.t.warnThrottled("hold", "link is not held twice", "host", l.raw.RemoteAddr().String(), "err", err)
			}
			return
		}
		if !current {
			release()
			return
		}
		l.queueHello()
	}()
}

// withdrawHold takes back the claim that the socket is held twice.
func (l *link) withdrawHold() {
	l.mu.Lock()
	release, was := l.release, l.held
	l.held, l.release = false, nil
	l.holdGeneration++
	l.mu.Unlock()
	if was {
		l.queueHello()
	}
	if release != nil {
		release()
	}
}

func (l *link) queueHello() {
	signal(l.helloDue)
	signal(l.wake)
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (l *link) ownHello(refuses error) ([]byte, error) {
	h := l.t.opts.Hello()
	if refuses != nil {
		var removed *RemovedError
		h.Refused, h.Removed, h.Mismatch = refuses.Error(), errors.As(refuses, &removed), mismatchOf(refuses)
	}
	// Reached lists the addresses at which the sender has last reached other nodes, as hints for the peer's dials.
	l.sentReached = h.Reached
	h.Name = l.t.opts.Self
	h.Protocol = protocolVersion
	h.Local, h.Remote = l.raw.LocalAddr().String(), l.raw.RemoteAddr().String()
	l.mu.Lock()
	h.HeldTwice = l.held
	l.mu.Unlock()
	b, err := json.Marshal(h)
	if err != nil {
		return nil, fmt.Errorf("encode hello: %w", err)
	}
	return b, nil
}

func (l *link) peerHello() Hello {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.hello
}

// readLoop delivers frames to the handler until the link ends.
func (l *link) readLoop() error {
	r := bufio.NewReaderSize(idleTimeoutReader{l}, 16<<10)
	for {
		kind, payload, err := readFrame(r)
		if err != nil {
			return err
		}
		switch kind {
		case KindPing:
		case KindGoodbye:
			l.leaving.Store(true)
			return nil
		case KindHello:
			if err := l.handleHelloUpdate(payload); err != nil {
				return err
			}
		default:
			l.t.opts.Handler.Message(Message{From: l.peerHello(), Kind: kind, Payload: payload})
		}
	}
}

// idleTimeoutReader renews the deadline for every read, so that a large frame on a slow network does not count as
// silence.
type idleTimeoutReader struct{ l *link }

func (p idleTimeoutReader) Read(b []byte) (int, error) {
	if err := p.l.raw.SetReadDeadline(time.Now().Add(p.l.t.opts.Silence + p.l.t.opts.Doubt())); err != nil {
		return 0, err
	}
	return p.l.tls.Read(b)
}

func (l *link) handleHelloUpdate(payload []byte) error {
	h, err := parseHello(payload)
	if err != nil {
		return err
	}
	old := l.peerHello()
	if h.Name != old.Name || h.Node != old.Node || h.Boot != old.Boot || !slices.Equal(h.Boots, old.Boots) || h.Local != old.Local ||
		h.Remote != old.Remote || h.PID1 != old.PID1 {
		return fmt.Errorf("receive hello: peer %q changed its identity on an established link", old.Name)
	}
	l.mu.Lock()
	l.hello = h
	l.mu.Unlock()
	if err := l.t.opts.Accept(h); err != nil {
		l.closeLocally(false)
		return refusal{err}
	}
	old.Reached = h.Reached // only dials read it
	if !reflect.DeepEqual(h, old) {
		l.t.opts.Handler.HelloChanged(HelloChanged{Peer: h, Dialled: l.dialled})
	}
	return nil
}

// closeLocally closes the link on purpose. It returns at once; writeLoop sends the remaining frames.
func (l *link) closeLocally(goodbye bool) {
	l.stopOnce.Do(func() {
		l.local.Store(true)
		l.goodbye.Store(goodbye)
		_ = l.raw.SetWriteDeadline(time.Now().Add(closeTimeout))
		close(l.stop)
	})
}

// teardown ends a link: TLS close and shutdown(2) of both directions first, because with a second holder close(2) alone
// would tell the peer nothing; then the holder releases its copy; then our own descriptor is closed.
func (l *link) teardown() {
	_ = l.raw.SetDeadline(time.Now().Add(closeTimeout))
	if l.local.Load() && l.tls != nil {
		_ = l.tls.CloseWrite()
	}
	_ = l.raw.CloseWrite()
	_ = l.raw.CloseRead()
	l.mu.Lock()
	l.ended = true
	release := l.release
	l.release = nil
	l.mu.Unlock()
	if release != nil {
		release()
	}
	_ = l.raw.Close()
}

// cause classifies the end of the link by the kernel's error. It is called after both reader and writer have ended.
func (l *link) cause(readErr error) Cause {
	// raw is the first error of the TCP socket itself, below TLS.
	raw := l.conn.firstReadErr()
	switch {
	case l.local.Load():
		return CauseLocal
	case l.leaving.Load():
		return CauseGoodbye
	case errors.Is(readErr, os.ErrDeadlineExceeded), errors.Is(raw, syscall.ETIMEDOUT),
		errors.Is(l.writerErr, syscall.ETIMEDOUT):
		// The kernel reports a time-out once: if the writer got it, the reader sees a plain end of file.
		return CauseTimeout
	case raw == nil && (errors.Is(readErr, io.EOF) || errors.Is(readErr, io.ErrUnexpectedEOF)):
		return CauseClosed // the kernel has reported nothing, so the end came from TLS, and thus from the peer's code
	case errors.Is(raw, io.EOF):
		return CauseEOF
	case errors.Is(raw, syscall.ECONNRESET):
		return CauseReset
	}
	return CauseError
}
