// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"context"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

const (
	// A reader that pauses has to be noticed before the user timeout ends its connection, also on a busy machine.
	sweepsPerTimeout = 4
	minSweepInterval = 100 * time.Millisecond
)

// clientSockets gives the clients' connections Postgres' keepalives and user timeout, so that a client that has
// vanished holds its locks no longer than it would without a gateway (PROTOCOL 16.34).
type clientSockets struct {
	changed chan struct{} // signalled when settings has

	mu          sync.Mutex
	settings    clientauth.TCPSettings
	fromPrimary bool // a primary has reported settings, so those of other nodes no longer count
	open        map[*clientSocket]bool
}

func newClientSockets() *clientSockets {
	return &clientSockets{changed: make(chan struct{}, 1), open: map[*clientSocket]bool{}}
}

// learn takes the settings from a node's update. A witness has none.
func (c *clientSockets) learn(u NodeUpdate) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if u.ClientTCP == nil || (c.fromPrimary && !u.Writes) {
		return
	}
	c.fromPrimary = u.Writes
	if c.settings != *u.ClientTCP {
		c.settings = *u.ClientTCP
		notify(c.changed)
	}
}

// add applies the settings to a connection, and later changes too, until it is removed.
func (c *clientSockets) add(conn *net.TCPConn) *clientSocket {
	s := &clientSocket{conn: conn}
	c.mu.Lock()
	defer c.mu.Unlock()
	s.apply(c.settings)
	c.open[s] = true
	return s
}

func (c *clientSockets) remove(s *clientSocket) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.open, s)
}

// run keeps the connections up to date until ctx ends.
func (c *clientSockets) run(ctx context.Context) {
	for {
		var due <-chan time.Time // never, without a user timeout
		userTimeout := c.sweep()
		if userTimeout > 0 {
			due = time.After(max(userTimeout/sweepsPerTimeout, minSweepInterval))
		}
		select {
		case <-ctx.Done():
			return
		case <-c.changed:
		case <-due:
		}
	}
}

// sweep applies the current settings, and returns their user timeout.
//
// That timeout also ends a client that is alive, but reads nothing. Such a client may have turned the timeout off for
// its session, which the gateway cannot see. So it is left to Postgres, whose own connection stalls as well.
func (c *clientSockets) sweep() time.Duration {
	c.mu.Lock()
	settings, open := c.settings, slices.Collect(maps.Keys(c.open))
	c.mu.Unlock()
	for _, s := range open {
		wanted := settings
		if wanted.UserTimeoutMS > 0 && hasPausedReading(s.statistics()) {
			wanted.UserTimeoutMS = 0
		}
		if wanted != s.applied {
			s.apply(wanted)
		}
	}
	return time.Duration(settings.UserTimeoutMS) * time.Millisecond
}

// hasPausedReading reports whether data waits for a peer that has closed its receive window, but still answers probes.
func hasPausedReading(tcp unix.TCPInfo) bool {
	windowIsClosed := tcp.Notsent_bytes > 0 && (tcp.Unacked == 0 || tcp.Snd_wnd == 0)
	answersProbes := tcp.Probes <= 1 // the latest may be on its way
	return windowIsClosed && answersProbes
}

// clientSocket is one client's connection.
type clientSocket struct {
	conn    *net.TCPConn
	applied clientauth.TCPSettings // once it is in clientSockets.open, only sweep uses this
}

// apply ignores failures. As in Postgres, a value that the kernel refuses leaves the earlier one in force.
func (s *clientSocket) apply(settings clientauth.TCPSettings) {
	s.applied = settings
	_ = s.conn.SetKeepAliveConfig(net.KeepAliveConfig{
		Enable:   true,
		Idle:     cmp.Or(time.Duration(settings.KeepaliveIdleS)*time.Second, keepAlive.Idle),
		Interval: cmp.Or(time.Duration(settings.KeepaliveIntervalS)*time.Second, keepAlive.Interval),
		Count:    cmp.Or(settings.KeepaliveCount, keepAlive.Count),
	})
	s.control(func(fd int) {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, settings.UserTimeoutMS)
	})
}

// statistics returns those of the kernel, or zeros.
func (s *clientSocket) statistics() (tcp unix.TCPInfo) {
	s.control(func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		if err == nil {
			tcp = *info
		}
	})
	return tcp
}

// control calls use, unless the connection is closed.
func (s *clientSocket) control(use func(fd int)) {
	raw, err := s.conn.SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) { use(int(fd)) })
	}
}
