// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"errors"
	"io"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestChangeOfPrimary: a new client waits for the first primary. Its session ends when a later epoch begins, and the
// next one goes to the new primary, although the old one still claims to serve.
func TestChangeOfPrimary(t *testing.T) {
	l := newLab(t, testTimeout)
	c := l.client()
	l.send(c, firstPacket)
	l.a.publish(view.Service{Epoch: 1, Writes: true})
	l.expect(c, "a"+firstPacket)
	l.send(c, "more")
	l.expect(c, "more")
	l.b.publish(view.Service{Epoch: 2})
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Fatalf("the old session: %v, want its end", err)
	}
	c = l.client()
	l.send(c, secondPacket)
	l.b.publish(view.Service{Epoch: 2, Writes: true})
	l.expect(c, "b"+secondPacket)
	if err := l.stop(); err != nil {
		t.Errorf("a gateway that is asked to stop: %v", err)
	}
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("a session of a gateway that has stopped: %v, want its end", err)
	}
}

// TestProbeBeforeFirstByte: a primary that has lost its role, and has not told the gateway yet, gets none of a
// client's bytes.
func TestProbeBeforeFirstByte(t *testing.T) {
	t.Parallel()
	l := newLab(t, testTimeout)
	l.a.publish(view.Service{Epoch: 1, Writes: true})
	c := l.client()
	l.send(c, firstPacket)
	l.expect(c, "a"+firstPacket)
	l.a.setService(view.Service{Epoch: 1})
	c = l.client()
	l.send(c, secondPacket)
	_ = c.SetReadDeadline(time.Now().Add(2 * heartbeatInterval)) // by then a has been asked
	if n, err := c.Read(make([]byte, 1)); err == nil {
		t.Fatalf("the client reads %d bytes although there is no primary", n)
	}
	_ = c.SetReadDeadline(time.Now().Add(testTimeout))
	l.b.publish(view.Service{Epoch: 2, Writes: true})
	l.expect(c, "b"+secondPacket)
	if n := l.a.received.Load(); n != int64(len(firstPacket)) {
		t.Errorf("the old primary has got %d bytes", n)
	}
}
