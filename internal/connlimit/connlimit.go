// SPDX-License-Identifier: Apache-2.0

package connlimit

import (
	"maps"
	"net"
	"slices"
	"sync"
)

// Limit tracks the open connections of one port. A legitimate client needs milliseconds, so the oldest connections are
// idle. To block the port, an attacker must open connections faster than legitimate clients finish, and from many
// addresses.
type Limit struct {
	max  int
	mu   sync.Mutex
	open []trackedConn  // oldest first
	from map[string]int // how many there are from each address
}

type trackedConn struct {
	net.Conn
	from string
}

// New returns a limit of that many connections.
func New(limit int) *Limit { return &Limit{max: limit, from: map[string]int{}} }

// Add counts c. At the limit it closes the oldest connection of the address that has the most, and reports that.
func (l *Limit) Add(c net.Conn) (closed bool) {
	from := c.RemoteAddr().String()
	if host, _, err := net.SplitHostPort(from); err == nil {
		from = host
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if closed = len(l.open) >= l.max; closed {
		most := slices.Max(slices.Collect(maps.Values(l.from)))
		oldest := slices.IndexFunc(l.open, func(h trackedConn) bool { return l.from[h.from] == most })
		_ = l.open[oldest].Close()
		l.drop(oldest)
	}
	l.open = append(l.open, trackedConn{c, from})
	l.from[from]++
	return closed
}

// Remove stops counting c. It reports whether c was still counted.
func (l *Limit) Remove(c net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.open, func(h trackedConn) bool { return h.Conn == c })
	if i >= 0 {
		l.drop(i)
	}
	return i >= 0
}

func (l *Limit) drop(i int) {
	from := l.open[i].from
	l.open = slices.Delete(l.open, i, i+1)
	l.from[from]--
	if l.from[from] == 0 {
		delete(l.from, from)
	}
}
