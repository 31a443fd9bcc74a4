// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/connlimit"
)

// Protocol is the application protocol (ALPN) of the links between gateways and nodes. Each message is one line of JSON, and a
// reader ignores fields that it does not know.
const Protocol = "pgquorum-gateway"

// News is what a node tells a gateway: when it changes, when the gateway asks, and at each heartbeat.
type News struct {
	view.Service
	Answer uint64 `json:"answer"`          // the number of the last question that the node had received before it looked
	Shut   string `json:"shut,omitempty"`  // why this gateway must lead no newcomer to this node
	Logins bool   `json:"logins"`          // a Request is answered, so sessions may be kept
	Nodes  []Node `json:"nodes,omitempty"` // all that this node knows; absent: as before

	Login *Answer `json:"login,omitempty"` // to a Request; then the rest says nothing
}

// Request asks how a user logs in. A gateway that keeps sessions has to check the password itself.
type Request struct {
	Ticket uint64 `json:"ticket"`
	User   string `json:"user"` // empty: only the certificate is wanted
}

// Answer is what the node says.
type Answer struct {
	Ticket   uint64 `json:"ticket"`
	Verifier string `json:"verifier,omitempty"` // what Postgres stores of the password; empty: there is none for SCRAM
	Cert     string `json:"cert,omitempty"`     // which clients see, and its key
	Key      string `json:"key,omitempty"`
	CA       string `json:"ca,omitempty"` // which has signed that certificate, and those of the nodes' Postgres
	Error    string `json:"error,omitempty"`
}

// Question is all that a gateway can say to a node.
type Question struct {
	Ask  uint64        `json:"ask"`            // the number of the last question, higher than that of the one before
	Self *view.Gateway `json:"self,omitempty"` // how the gateway is

	Login *Request `json:"login,omitempty"` // then the rest says nothing
}

const (
	heartbeat  = 500 * time.Millisecond // of both ends
	silence    = 3 * heartbeat          // after which a link is dead
	writeLimit = 3 * time.Second        // for one line
	lineMax    = 16 << 10               // bytes
	loginsMax  = 64                     // that one gateway may look up at a time: more than log in, or a standby with an older password would be asked
	between    = time.Millisecond       // two looks: the questions of gateways must not keep the agent from renewing the lease
)

// Whoever has the key of the gateways must not take the processor or the memory of process 1 (PROTOCOL 16.1).
const (
	lineCost = 100 * time.Microsecond // a link rests so long after each line, for each link that there is
	byteCost = 200 * time.Nanosecond  // and so much longer for each byte of the line
	selfMax  = 2 << 10                // bytes of a line in which a gateway describes itself
	portsMax = 8                      // of which it tells
)

// gatewaysMax is how many gateways may be linked to a node. One more takes the place of an old one, of the address that has the most.
const gatewaysMax = 256

// Host is a node's end of the links to gateways.
type Host struct {
	// Shut says why a gateway at an address must lead nobody here; empty: it may. Set it before Serve is called; nil: all may.
	Shut func(context.Context, netip.Addr) string
	// Nodes are all that this node knows, itself included. Set it before Serve is called; nil: gateways go by their own lists.
	Nodes func() []Node
	// Login says how a user logs in. Set it before Serve is called; nil: no gateway is told, and none keeps a session.
	Login func(ctx context.Context, user string) (Answer, error)

	// Open is told how many sessions that gateways keep are in a transaction, when that changes. Set it before Serve is called, or not.
	Open func(int)

	service func(context.Context) (view.Service, error)
	log     *slog.Logger
	limit   *connlimit.Limit

	mu    sync.Mutex
	links map[*guest]bool
	next  *look // it has not begun

	counting sync.Mutex // guards open, and is held while Open is called
	open     int

	looking sync.Mutex // held during a look, and for a while after it
}

// look is one look at what the node does for clients, for all gateways that are to be told when it begins.
type look struct {
	done chan struct{}
	view.Service
	err error
}

// guest is a gateway that is linked to this node.
type guest struct {
	due  chan struct{} // has a value when the gateway is to be told
	last atomic.Uint64 // its last question
	self atomic.Pointer[view.Gateway]
}

// NewHost makes the end of a node. service looks afresh at each call what the node does for clients.
func NewHost(service func(context.Context) (view.Service, error), log *slog.Logger) *Host {
	return &Host{service: service, log: log, limit: connlimit.New(gatewaysMax), links: map[*guest]bool{}}
}

// Changed makes the host look again, and tell every gateway. It does not block.
func (h *Host) Changed() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for l := range h.links {
		signal(l.due)
	}
}

// Serve tells one gateway what the node does for clients, until the link or ctx ends.
func (h *Host) Serve(ctx context.Context, c *tls.Conn) {
	h.limit.Add(c.NetConn())
	defer h.limit.Remove(c.NetConn())
	l := &guest{due: make(chan struct{}, 1)}
	h.mu.Lock()
	h.links[l] = true
	h.mu.Unlock()
	from := c.RemoteAddr().String()
	h.log.Debug("a gateway is linked", "address", from)
	err := h.inform(ctx, c, l)
	h.log.Debug("the link of a gateway has ended", "address", from, "err", err)
	h.mu.Lock()
	delete(h.links, l)
	h.mu.Unlock()
	h.count()
}

// count tells how many transactions are open, if that is news.
func (h *Host) count() {
	if h.Open == nil {
		return
	}
	h.counting.Lock()
	defer h.counting.Unlock()
	n := 0
	h.mu.Lock()
	for l := range h.links {
		if v := l.self.Load(); v != nil {
			n += v.Open
		}
	}
	h.mu.Unlock()
	if n != h.open {
		h.open = n
		h.Open(n)
	}
}

func (h *Host) inform(ctx context.Context, c *tls.Conn, l *guest) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(ctx, func() { _ = c.NetConn().Close() })() // not c: that would wait for a silent peer
	at, err := netip.ParseAddrPort(c.RemoteAddr().String())
	if err != nil {
		return fmt.Errorf("find the gateway's address: %w", err)
	}
	from := at.Addr().Unmap().WithZone("")
	go func() { cancel(h.hear(ctx, c, l, from.String())) }()
	var told []Node
	for beat := true; ; {
		n := News{Answer: l.last.Load(), Logins: h.Login != nil} // before the look, so that the answer is younger than the question
		var err error
		if n.Service, err = h.look(ctx); err == nil {
			if h.Shut != nil {
				n.Shut = h.Shut(ctx, from) // after the look: whoever serves has let clients in by the rules that count now
			}
			if beat && h.Nodes != nil {
				if now := h.Nodes(); !slices.Equal(now, told) {
					n.Nodes, told = now, now
				}
			}
			err = say(c, n)
		}
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-l.due:
			beat = false
		case <-time.After(untilBeat(time.Now())):
			beat = true
		}
	}
}

// hear takes what a gateway says.
func (h *Host) hear(ctx context.Context, c net.Conn, l *guest, from string) error {
	logins := make(chan struct{}, loginsMax)
	return lines(patient{c}, func(q Question, size int) {
		defer h.rest(size)
		if q.Login != nil { // Postgres may take its time, and other questions do not wait for that
			select {
			case logins <- struct{}{}:
				go func() {
					defer func() { <-logins }()
					_ = say(c, News{Login: h.answer(ctx, *q.Login)})
				}()
			default:
				_ = say(c, News{Login: &Answer{Ticket: q.Login.Ticket, Error: "too many log in at once"}})
			}
			return
		}
		if q.Self != nil && size <= selfMax && len(q.Self.Ports) <= portsMax {
			q.Self.Address = from
			l.self.Store(q.Self)
			h.count()
		}
		if l.last.Swap(q.Ask) != q.Ask {
			signal(l.due)
			time.Sleep(between) // nobody should ask so fast
		}
	})
}

// rest makes a link wait after a line. So all links together get a small share of the time, however many there are.
func (h *Host) rest(size int) {
	h.mu.Lock()
	links := max(1, len(h.links))
	h.mu.Unlock()
	time.Sleep(time.Duration(links) * (lineCost + time.Duration(size)*byteCost))
}

func (h *Host) answer(ctx context.Context, r Request) *Answer {
	var a Answer
	err := errors.New("gateways keep no sessions here")
	if h.Login != nil {
		ctx, cancel := context.WithTimeout(ctx, askLimit)
		defer cancel()
		a, err = h.Login(ctx, r.User)
	}
	if err != nil {
		a = Answer{Error: err.Error()}
	}
	a.Ticket = r.Ticket
	return &a
}

// look returns what a look found that began after the call.
func (h *Host) look(ctx context.Context) (view.Service, error) {
	h.mu.Lock()
	l := h.next
	if l == nil {
		l = &look{done: make(chan struct{})}
		h.next = l
		go h.begin(context.WithoutCancel(ctx), l)
	}
	h.mu.Unlock()
	select {
	case <-ctx.Done():
		return view.Service{}, context.Cause(ctx)
	case <-l.done:
		return l.Service, l.err
	}
}

func (h *Host) begin(ctx context.Context, l *look) {
	h.looking.Lock()
	defer h.looking.Unlock()
	ctx, cancel := context.WithTimeout(ctx, writeLimit)
	defer cancel()
	h.mu.Lock()
	h.next = nil
	h.mu.Unlock()
	l.Service, l.err = h.service(ctx)
	close(l.done)
	time.Sleep(between)
}

// Gateways are those that are linked to this node, by name, as they describe themselves.
func (h *Host) Gateways() []view.Gateway {
	h.mu.Lock()
	defer h.mu.Unlock()
	var all []view.Gateway
	for l := range h.links {
		if v := l.self.Load(); v != nil {
			all = append(all, *v)
		}
	}
	slices.SortFunc(all, func(a, b view.Gateway) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Address, b.Address))
	})
	return all
}

// untilBeat is how long it takes until all links have their heartbeat, at the same moment: so they wake an idle process once.
func untilBeat(now time.Time) time.Duration {
	return heartbeat - time.Duration(now.UnixNano())%heartbeat
}

// say writes one line.
func say(c net.Conn, message any) error {
	b, err := json.Marshal(message)
	if err == nil && len(b) >= lineMax { // it would end the link
		err = errors.New("the message is too long")
	}
	if err == nil {
		err = c.SetWriteDeadline(time.Now().Add(writeLimit))
	}
	if err == nil {
		_, err = c.Write(append(b, '\n'))
	}
	if err != nil {
		return fmt.Errorf("speak on the gateway's link: %w", err)
	}
	return nil
}

// lines reads messages until the end, which is always an error.
func lines[M any](r io.Reader, each func(m M, size int)) error {
	s := bufio.NewScanner(r)
	s.Buffer(nil, lineMax)
	for s.Scan() {
		var m M
		if err := json.Unmarshal(s.Bytes(), &m); err != nil {
			return fmt.Errorf("read from the gateway's link: %w", err)
		}
		each(m, len(s.Bytes()))
	}
	if err := s.Err(); err != nil {
		return fmt.Errorf("read from the gateway's link: %w", err)
	}
	return io.EOF
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default: // it has one already
	}
}
