// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/gateway/pgsession"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// tap sits between a gateway and Postgres, and can end the connection after any response message. All connections share
// one backend in turn, because starting one would dominate the run time.
type tap struct {
	t       *testing.T
	serving sync.Mutex // held as long as a connection has the backend
	backend *pgsession.Conn
	adopted atomic.Int64 // spares

	mu       sync.Mutex
	gateway  net.Conn // its last connection
	answers  int      // that are still passed on; below zero: all
	ifProbed int      // replaces answers if the batch has a probe
	probed   bool     // then its ReadyForQuery is not passed on either
	ownReady bool     // but that of a probe before COMMIT is
	muted    bool     // Postgres gets nothing
	got      int      // bytes from the gateway since hold
}

// resetMarker is the row that marks the end of a backend's reset.
const resetMarker = "like a new backend"

// resetBackend resets a backend as a disconnect would. The error before the Sync rolls back what the Sync would commit.
var resetBackend = encodeAll([]request{
	{FrontendMessage: &pgproto3.CopyFail{}}, {FrontendMessage: &pgproto3.Parse{Query: "selec"}}, {FrontendMessage: &pgproto3.Sync{}},
	{FrontendMessage: &pgproto3.Query{String: "rollback"}}, {FrontendMessage: &pgproto3.Query{String: "discard all"}},
	{FrontendMessage: &pgproto3.Query{String: "select '" + resetMarker + "'"}},
})

func (p *tap) serve(_ *pgproto3.Backend, gateway net.Conn) {
	p.serving.Lock()
	defer p.serving.Unlock()
	p.relay(gateway)
}

func (p *tap) relay(gateway net.Conn) {
	p.mu.Lock()
	p.gateway, p.answers, p.muted, p.probed = gateway, -1, false, false
	p.mu.Unlock()
	var answers sync.WaitGroup
	answers.Go(func() { p.answer(gateway) })
	for from := (&pgsession.Conn{Conn: gateway}); ; {
		b, _, err := from.Next()
		if err != nil {
			break
		}
		p.mu.Lock()
		muted := p.muted
		if p.got += len(b); p.answers >= 0 && !p.muted && bytes.Contains(b, []byte("pgquorum_commit")) {
			p.answers, p.probed = p.ifProbed, true
			p.ownReady = bytes.Contains(b, []byte("pgquorum_commit\x00S\x00\x00\x00\x04"))
		}
		p.mu.Unlock()
		if !muted {
			_, _ = p.backend.Write(bytes.TrimSuffix(b, []byte("X\x00\x00\x00\x04")))
		}
	}
	_ = gateway.Close()
	_, _ = p.backend.Write(resetBackend)
	answers.Wait()
}

// answer passes on together what has arrived together, until the backend is renewed.
func (p *tap) answer(gateway net.Conn) {
	for renewed, passes := false, false; ; {
		b, part, err := p.backend.Next()
		if err != nil {
			p.t.Errorf("the backend has ended: %v", err)
			return
		}
		p.mu.Lock()
		n := 0
		for !part && n < len(b) && p.answers != 0 {
			if p.probed && b[n] == 'Z' {
				if !p.ownReady {
					p.answers = 0
					break
				}
				p.ownReady = false
			}
			if b[n] != 'N' && b[n] != 'S' {
				p.answers--
			}
			n = min(len(b), n+1+int(binary.BigEndian.Uint32(b[n+1:])))
		}
		if part && passes {
			n = len(b)
		}
		passes = n == len(b)
		_, _ = gateway.Write(b[:n])
		p.mu.Unlock()
		if renewed = renewed || bytes.Contains(b, []byte(resetMarker)); renewed && bytes.HasSuffix(b, []byte("Z\x00\x00\x00\x05I")) {
			return
		}
	}
}

// hold lets only so many more answers through.
func (p *tap) hold(answers, ifProbed int, muted bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.answers, p.ifProbed, p.muted, p.got = answers, ifProbed, muted, 0
}

// awaitProbed reports whether the batch has a probe, once its answers have been passed on.
func (p *tap) awaitProbed() (probed bool) {
	pgtest.Wait(p.t, "the tap has passed the answers on", testTimeout, func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		probed = p.probed
		return !probed || p.answers == 0
	})
	return probed
}

func (p *tap) received() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.got
}

// idle waits until the backend has done all that it was asked.
func (p *tap) idle() {
	p.serving.Lock()
	defer p.serving.Unlock()
}

func (p *tap) current() net.Conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.gateway
}

// end closes a gateway connection after a final message.
func (p *tap) end(gateway net.Conn, last []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, _ = gateway.Write(last)
	_ = gateway.Close()
}

// serveSpare gives a spare a backend of its own. If it is used, that becomes the tap's, with whatever the rehearsal has left.
func (p *tap) serveSpare(gateway net.Conn, backend *pgsession.Conn, serves func() bool) {
	var answers sync.WaitGroup
	answers.Go(func() { _, _ = io.Copy(gateway, backend.Conn) })
	from := &pgsession.Conn{Conn: gateway}
	b, _, err := from.Next()
	for rehearsed := false; err == nil && !rehearsed; b, _, err = from.Next() {
		rehearsed = bytes.Contains(b, []byte("pgquorum_spare"))
		_, _ = backend.Write(b)
	}
	_ = backend.SetReadDeadline(time.Now())
	answers.Wait()
	if err != nil {
		_ = backend.Close()
		return
	}
	if p.adopted.Add(1); !serves() {
		p.t.Errorf("a spare gets %q before its node serves", b)
	}
	_ = backend.SetReadDeadline(time.Time{})
	p.serving.Lock()
	defer p.serving.Unlock()
	_ = p.backend.Close()
	p.backend = backend
	_, _ = backend.Write(b)
	p.relay(gateway)
}
