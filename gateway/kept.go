// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/internal/gateway/pgsession"
)

const (
	greeting   = time.Minute            // for a client to log in, as in Postgres
	returning  = 5 * time.Second        // for a gateway to log it in again
	purposeful = 500 * time.Millisecond // a primary that ends sessions and still serves after this does so on purpose
	farewell   = 8 * time.Second        // for open transactions when the gateway stops
	askLimit   = time.Second            // for a node to say how a client logs in
)

// kept is a client whose session outlives its primary (PROTOCOL 16.10).
type kept struct {
	g      *Gateway
	raw    *net.TCPConn
	client *pgsession.Client
	open   atomic.Bool   // its transaction, or something was not answered yet
	alone  atomic.Bool   // it has no server until it asks something
	wake   chan struct{} // has a value when something has changed that the client's next message may wait for

	mu      sync.Mutex
	s       *pgsession.Session
	server  *backend // nil: none until the client asks something
	busy    bool     // somebody judges the end of a server, or looks for the next one
	last    Target   // the last server
	place   *session // its place at the gateway, since its last server was looked for
	leaves  bool     // the gateway stops
	stopped bool
	held    bool // a message of the client waits for a server
	repeats bool // a message that the last server has not answered waits to be sent again
	unsaid  bool // the client has cancelled one of these two
}

// backend is a kept client's connection to a Postgres.
type backend struct {
	*session
	*pgsession.Server
	to Target
}

// hold is one client's connection, from its first message to its end.
func (g *Gateway) hold(ctx context.Context, raw *net.TCPConn, first []byte) {
	k := &kept{g: g, raw: raw, s: pgsession.NewSession(), wake: make(chan struct{}, 1)}
	defer k.survive()
	logged := context.AfterFunc(ctx, func() { _ = raw.Close() })
	defer logged()
	if !k.greet(ctx, first) {
		return
	}
	b, err := k.reach(ctx, greeting, func(c net.Conn) (*pgsession.Server, error) { return k.client.Admit(ctx, c, g.verifier(ctx)) })
	if err != nil {
		k.refuse(err)
		return
	}
	logged()
	_ = raw.SetDeadline(time.Time{})
	switch {
	case !k.client.Repeatable():
		k.s.Bind("a login that only the client itself can repeat")
	case k.client.Setting("replication") != "":
		k.s.Bind("replication")
	case strings.Contains(strings.ReplaceAll(k.client.Setting("options"), "-", "_"), "synchronous_commit"), k.client.Setting("synchronous_commit") != "":
		k.s.Bind("synchronous_commit")
	}
	k.s.Know(b.Reported)
	k.s.Introduce(k.client)
	g.mu.Lock()
	g.kept[string(k.client.CancelKey)] = k
	g.mu.Unlock()
	defer k.close()
	defer context.AfterFunc(ctx, k.leave)()
	k.take(ctx, b)
	k.listen(ctx)
}

// greet hears who the client is.
func (k *kept) greet(ctx context.Context, first []byte) bool {
	k.g.silent.Add(k.raw)
	defer k.g.silent.Remove(k.raw)
	_ = k.raw.SetDeadline(time.Now().Add(greeting))
	conf, err := k.g.certificate(ctx)
	for limit := time.Now().Add(k.g.opt.Wait); err != nil && time.Now().Before(limit) && !gone(k.raw); conf, err = k.g.certificate(ctx) {
		time.Sleep(againAfter)
	}
	if err != nil {
		k.g.refused(ToPrimary, noPrimary)
		k.g.refuse(k.raw, first, cannotConnect, "the gateway cannot let anybody in now, try again: "+err.Error())
		return false
	}
	if k.client, err = pgsession.Greet(ctx, k.raw, first, conf); err != nil {
		return false
	}
	if k.client.Cancel != nil {
		k.g.cancel(ctx, k.client.Cancel)
		_ = k.client.Close() // TLS has a goodbye of its own, which libpq waits for
		return false
	}
	return true
}

// hurry closes the connection to a server that is not done in time. A deadline would not do: the end of the epoch sets its own.
func hurry(s *session, limit time.Duration) (done func() bool) {
	c := s.server
	return time.AfterFunc(limit, func() { _ = c.Close() }).Stop
}

// reach connects to the primary, as for any client, and logs in there, for which it has a limited time.
func (k *kept) reach(ctx context.Context, limited time.Duration, login func(net.Conn) (*pgsession.Server, error)) (*backend, error) {
	for limit := time.Now().Add(k.g.opt.Wait); ; {
		s := k.g.enter(k.raw, ToPrimary)
		if s == nil {
			return nil, unserved(tooMany)
		}
		s.kept = true
		k.mu.Lock()
		k.place = s
		k.mu.Unlock()
		if why := k.g.reach(ctx, s, ToPrimary, limit); why != "" {
			k.g.leave(s)
			s.hangUp()
			return nil, unserved(why)
		}
		k.client.Asked = func() func() {
			answered := k.g.stranger(k.raw, s)
			return func() {
				answered()
				limit = time.Now().Add(k.g.opt.Wait) // the client's time is not the server's
			}
		}
		late := time.AfterFunc(loginLimit, func() { k.g.step(Answered{Client: s.id}) })
		done := hurry(s, limited)
		server, err := login(s.server)
		done()
		if late.Stop() {
			k.g.step(Answered{Client: s.id})
		}
		if err == nil {
			k.g.mu.Lock()
			s.key = server.Key
			k.g.mu.Unlock()
			return &backend{session: s, Server: server, to: s.to}, nil
		}
		k.g.leave(s)
		s.hangUp()
		if !k.client.MayTry(err, k.last != Target{}) || ctx.Err() != nil || time.Now().After(limit) || gone(k.raw) {
			return nil, err
		}
		time.Sleep(againAfter)
	}
}

// unserved is why a client got no server, in the words that package api publishes.
type unserved string

func (u unserved) Error() string { return string(u) }

func (k *kept) refuse(err error) {
	var no *pgsession.Refused
	if errors.As(err, &no) {
		k.g.opt.Log.Info("a client was refused", "address", k.raw.RemoteAddr().String(), "reason", no.Error())
		_, _ = k.client.Write(no.Message)
		return
	}
	k.g.opt.Log.Debug("a client was not logged in", "err", err)
	if gone(k.raw) { // as pg_isready does, and psql before it asks for a password
		return
	}
	why := unserved(unreachable)
	errors.As(err, &why)
	k.g.refused(ToPrimary, string(why))
	k.client.Fail(cannotConnect, "the gateway found no server within "+k.g.opt.Wait.String()+": "+err.Error())
}

// take makes b the client's server.
func (k *kept) take(ctx context.Context, b *backend) {
	k.mu.Lock()
	k.server, k.last, k.busy = b, b.to, false
	k.alone.Store(false)
	stopped := k.stopped
	k.mu.Unlock()
	if stopped {
		b.end()
	}
	signal(k.wake)
	go k.hear(ctx, b)
}

// listen passes on what the client says, until it leaves.
func (k *kept) listen(ctx context.Context) {
	var to *backend // that has got the beginning of a long message
	for {
		b, part, err := k.client.Next()
		if err != nil || !part && b[0] == 'X' {
			return
		}
		if !part {
			if to, b, err = k.ready(ctx, b); err != nil {
				return
			}
		}
		if to != nil && len(b) > 0 {
			_, _ = to.Write(b) // if it fails, hear finds the end and judges
		}
	}
}

// ready waits until what the client says may be sent, and returns to whom, and what. Nothing is sent to a primary that is silent: what was
// not sent is never in doubt.
func (k *kept) ready(ctx context.Context, b []byte) (*backend, []byte, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for k.s.Full() && !k.stopped {
		k.mu.Unlock()
		<-k.wake
		k.mu.Lock()
	}
	var limit <-chan time.Time // most messages never wait
	late := false
	for {
		switch {
		case k.stopped:
			return nil, nil, net.ErrClosed
		case k.unsaid || k.held && gone(k.raw): // it would run after what the client has done in its place (PROTOCOL 16.11)
			return nil, nil, k.unsent(cancelled, "the client has cancelled while it waited for a primary")
		case k.busy:
		case k.s.Mute():
			var tell []byte
			b, tell = k.s.Answer(b)
			k.held = k.held && len(b) > 0
			k.mu.Unlock() // the client may not listen
			_, err := k.client.Write(tell)
			k.mu.Lock()
			if err != nil || len(b) == 0 {
				return nil, nil, err
			}
			continue
		case k.server == nil:
			k.busy = true
			go k.move(ctx, nil)
		case k.g.table(func(t *table) bool { return t.Serves(k.server.to, k.s.InTransaction()) }):
			k.held = false
			k.s.Send(b)
			k.open.Store(k.s.InTransaction())
			return k.server, b, nil
		}
		k.held = true
		k.mu.Unlock()
		if limit == nil {
			limit = time.After(k.g.opt.Wait)
		}
		select {
		case <-k.wake:
		case <-limit:
			if !late && k.g.Primary() != "" { // it has just come, and the gateway logs in there
				late, limit = true, time.After(returning)
				break
			}
			k.mu.Lock()
			return nil, nil, k.unsent(cannotConnect, "the gateway has reached no primary for "+k.g.opt.Wait.String())
		}
		k.mu.Lock()
	}
}

const cancelled = "57014"

// unsent tells the client that its session ends with a message that was held. The session's lock is held.
func (k *kept) unsent(code, why string) error {
	end := "; the statement was not sent"
	if k.s.Doubtful() { // this is the answer to something else, which was sent
		code, end = "08007", ": look whether your change is there before you repeat it"
	}
	k.mu.Unlock() // the client may not listen
	defer k.mu.Lock()
	k.client.Fail(code, why+end)
	return net.ErrClosed
}

// move logs the client in at the next primary, makes that server like the last one, and asks it again what had no effect there.
func (k *kept) move(ctx context.Context, again []byte) {
	defer k.survive()
	k.mu.Lock()
	k.repeats = len(again) > 0
	k.mu.Unlock()
	b, err := k.reach(ctx, min(returning, k.g.opt.Wait), func(c net.Conn) (*pgsession.Server, error) { return k.client.Return(ctx, c) })
	if err == nil {
		err = k.restore(b)
	}
	code := "57P01"
	k.mu.Lock()
	if k.repeats = false; k.unsaid && len(again) > 0 {
		code, err = cancelled, errors.New("its client has cancelled meanwhile")
	}
	k.mu.Unlock()
	if err != nil {
		k.g.opt.Log.Debug("a session could not go on at another primary", "reason", err.Error())
		k.client.Fail(code, "the primary has ended or is out of reach, and this session cannot go on: "+err.Error())
		if b != nil {
			k.g.leave(b.session)
			b.hangUp()
		}
		k.stop()
		return
	}
	if len(again) > 0 {
		_, _ = b.Write(again)
	}
	k.take(ctx, b)
}

var errLoss = errors.New("this change of the primary may have lost commits that were acknowledged")

// restore gives a new server what the session has, and compares. The session is busy, so nobody changes it meanwhile.
func (k *kept) restore(b *backend) error {
	if b.to.cluster != k.last.cluster || k.last.epoch < b.to.keptFrom {
		return errLoss
	}
	defer hurry(b.session, returning)()
	if err := k.s.Make(b.Server); err != nil {
		return err
	}
	tell, differs := k.s.Compare(b.Reported)
	if differs != "" {
		return errors.New("it has another " + differs)
	}
	_, err := k.client.Write(tell)
	return err
}

// leave is called when the gateway stops: the session ends after its transaction.
func (k *kept) leave() {
	k.mu.Lock()
	k.leaves = true
	over := !k.s.InTransaction() || k.server == nil && !k.busy
	k.mu.Unlock()
	if over {
		k.stop()
	} else {
		time.AfterFunc(farewell, k.stop)
	}
}

// stop ends the session from outside.
func (k *kept) stop() {
	k.mu.Lock()
	k.stopped = true
	k.mu.Unlock()
	_ = k.raw.SetReadDeadline(time.Now())
	_ = k.raw.SetWriteDeadline(time.Now().Add(lastWords))
	signal(k.wake)
}

// close ends what there is of the client.
func (k *kept) close() {
	k.g.mu.Lock()
	delete(k.g.kept, string(k.client.CancelKey))
	k.g.mu.Unlock()
	k.mu.Lock()
	k.stopped = true
	b, runs := k.server, k.s.Waiting()
	k.mu.Unlock()
	if b != nil {
		k.g.mu.Lock()
		if runs && k.g.m.nodes[b.to.Node] == nil { // the client has given up before the gateway has
			k.g.abort(b.session)
		}
		k.g.mu.Unlock()
		if !k.client.Cut() { // else the server would take it for the rest of a message
			_, _ = b.Write([]byte{'X', 0, 0, 0, 4})
		}
		b.end()
	}
	defer time.AfterFunc(lastWords, func() { _ = k.raw.Close() }).Stop()
	_ = k.client.Close() // TLS has a goodbye of its own, for which it would wait for 5 s
}

// table looks at what the nodes say.
func (g *Gateway) table(look func(*table) bool) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return look(&g.m.table)
}
