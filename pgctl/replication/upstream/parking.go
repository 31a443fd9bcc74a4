// SPDX-License-Identifier: Apache-2.0

package upstream

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"
)

// parkingPort is a part of the name of the parking socket; nothing listens on a port of that number.
const parkingPort = 5432

// maxParked limits the parked connections. A node has one WAL receiver and one slot sync worker at a time.
const maxParked = 32

// acceptBackoff is the pause after a connection could not be accepted.
const acceptBackoff = 100 * time.Millisecond

// Parking is a unix socket that accepts connections and never answers. A WAL receiver without an upstream waits
// there; otherwise it would fail a hundred times a second.
type Parking struct {
	l    *net.UnixListener
	done chan struct{}

	mu    sync.Mutex
	held  bool       // false: new connections are closed at once
	conns []net.Conn // oldest first
}

// SocketPath is where libpq looks for the socket of a port in a directory.
func SocketPath(dir string, port int) string {
	return filepath.Join(dir, ".s.PGSQL."+strconv.Itoa(port))
}

// NewParking listens in dir, which it creates with mode 0700. It removes the socket of an earlier run.
func NewParking(dir string) (*Parking, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("make parking directory: %w", err)
	}
	path := SocketPath(dir, parkingPort)
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("remove old parking socket: %w", err)
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("listen on parking socket: %w", err)
	}
	p := &Parking{l: l, done: make(chan struct{}), held: true}
	go p.accept()
	return p, nil
}

func (p *Parking) accept() {
	defer close(p.done)
	for {
		c, err := p.l.AcceptUnix()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			// Out of file descriptors, the same error returns at once for as long as a connection is pending.
			time.Sleep(acceptBackoff)
			continue
		}
		p.mu.Lock()
		if !p.held {
			_ = c.Close()
			p.mu.Unlock()
			continue
		}
		p.conns = append(p.conns, c)
		if len(p.conns) > maxParked {
			_ = p.conns[0].Close()
			p.conns = p.conns[1:]
		}
		p.mu.Unlock()
		go p.drain(c)
	}
}

// drain reads what the client sends, and drops it, until the client hangs up.
func (p *Parking) drain(c net.Conn) {
	_, _ = io.Copy(io.Discard, c)
	_ = c.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, x := range p.conns {
		if x == c {
			p.conns = append(p.conns[:i], p.conns[i+1:]...)
			return
		}
	}
}

// Hold keeps all connections that come from now on.
func (p *Parking) Hold() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held = true
}

// Release closes all waiting connections, so that Postgres reads the upstream file again. It also closes every new
// one until Hold is called: a WAL receiver may have read the parked file just before it was replaced, and would wait
// here for ever.
func (p *Parking) Release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held = false
	for _, c := range p.conns {
		_ = c.Close()
	}
}

// Close closes the socket and all parked connections.
func (p *Parking) Close() error {
	err := p.l.Close()
	<-p.done
	p.Release()
	return err
}
