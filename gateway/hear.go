// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/internal/gateway/pgsession"
)

// hear passes on what a server says, until it ends. Then it judges what that means for the client.
func (k *kept) hear(ctx context.Context, b *backend) {
	defer k.survive()
	reset := false
	for {
		said, part, err := b.Next()
		if err != nil {
			reset = errors.Is(err, syscall.ECONNRESET)
			break
		}
		over := false
		if !part {
			var open bool
			said, open, over = k.heard(said)
			if k.open.Swap(open) && !open && k.g.holds.Load() {
				k.g.mu.Lock()
				k.g.report()
				k.g.mu.Unlock()
			}
		}
		if _, err := k.client.Write(said); err != nil || over {
			k.stop()
			break
		}
	}
	if b.Cut() { // the client would take anything else for the rest
		k.stop()
	}
	k.g.leave(b.session)
	_ = b.server.Close() // it stays there for close, which may end it too
	last, stopped := k.lose()
	k.open.Store(false)
	if stopped {
		return
	}
	if last != nil && k.g.onPurpose(ctx, b.to, last) {
		_, _ = k.client.Write(last)
		k.stop()
		return
	}
	v := k.judge(reset)
	if _, err := k.client.Write(v.Tell); err != nil || v.Over != "" {
		k.stop()
		return
	}
	if v.Again != nil {
		k.move(ctx, v.Again)
		return
	}
	k.mu.Lock()
	k.busy = false
	k.mu.Unlock()
	signal(k.wake)
}

// heard takes note of what a server says, and returns what the client gets of it, and whether its transaction is open, and its session over.
func (k *kept) heard(b []byte) (said []byte, open, over bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	full := k.s.Full()
	said = k.s.Hear(b)
	if full && !k.s.Full() {
		signal(k.wake)
	}
	open = k.s.InTransaction()
	return said, open, k.leaves && !open || k.s.Over()
}

// lose takes note that the server has ended, and returns its last word.
func (k *kept) lose() (last []byte, stopped bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.server, k.busy = nil, true
	k.alone.Store(true)
	return k.s.Last(), k.stopped
}

func (k *kept) judge(reset bool) pgsession.Verdict {
	k.mu.Lock()
	defer k.mu.Unlock()
	if reset {
		k.s.Reset()
	}
	return k.s.End()
}

// survive ends only this client if there is a defect in how it is followed: all others go on.
func (k *kept) survive() {
	if defect := recover(); defect != nil {
		k.g.opt.Log.Error("a session was ended by a defect of the gateway: please report it", "err", fmt.Sprint(defect), "stack", string(debug.Stack()))
		k.stop()
		_ = k.raw.Close()
		k.mu.Lock()
		s := k.place
		k.mu.Unlock()
		if s != nil {
			k.g.leave(s)
			s.hangUp()
		}
	}
}

// onPurpose reports whether a server has ended a session and goes on, as when an administrator ends it or it was idle for too long. last is
// its last word.
func (g *Gateway) onPurpose(ctx context.Context, to Target, last []byte) bool {
	switch (&pgsession.Refused{Message: last}).Code() {
	case "57P02", "57P03": // it has crashed, or starts
		return false
	case "57P01": // it stops, or an administrator has ended this session
		if bytes.Contains(last, []byte("\x00Rsecure_read\x00")) { // from there, Postgres says so only when its first process has died
			return false
		}
	default:
		return true
	}
	for end := time.Now().Add(purposeful); time.Now().Before(end) && ctx.Err() == nil; time.Sleep(between) {
		if !g.table(func(t *table) bool { return t.goesOn(to) }) {
			return false
		}
	}
	return true
}
