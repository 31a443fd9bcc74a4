// SPDX-License-Identifier: Apache-2.0

package tunnelproc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/gateway"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/subprocess"
)

// Command makes our binary run as the child.
const Command = "tunnels"

// passTimeout is how long a tunnel waits for room in the queue, as while the child is suspended with Postgres.
const passTimeout = time.Second

// Order comes with each socket. It has the keys too, so a rotation needs no message of its own.
type Order struct {
	gateway.Tunnel
	Keys Keys
}

// Keys are what a node's certificate for gateways is made from.
type Keys struct {
	Node    cluster.NodeName
	Current certs.Key
	Others  []certs.Key // during a rotation
}

// Supervisor keeps the child running, and passes it sockets. It holds both ends of their queue, so those that arrive while the
// child restarts wait for the next one.
type Supervisor struct {
	children *proc.Children
	log      *slog.Logger
	queue    *net.UnixConn
	theirs   *os.File // the child's end of the queue
}

// New returns a supervisor, whose Run starts the child.
func New(children *proc.Children, log *slog.Logger) (*Supervisor, error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("make the queue of tunnels: %w", err)
	}
	theirs := os.NewFile(uintptr(fds[1]), "tunnels")
	ours, err := takeSocket(fds[0])
	if err != nil {
		return nil, fmt.Errorf("make the queue of tunnels: %w", errors.Join(err, theirs.Close()))
	}
	return &Supervisor{children: children, log: log, queue: ours.(*net.UnixConn), theirs: theirs}, nil
}

// takeSocket turns a descriptor into a connection, and closes it.
func takeSocket(fd int) (net.Conn, error) {
	f := os.NewFile(uintptr(fd), "socket")
	defer f.Close()
	return net.FileConn(f)
}

// Run keeps the child running until ctx ends.
func (s *Supervisor) Run(ctx context.Context) error {
	subprocess.Supervise(ctx, s.log, Command, s.start, 200*time.Millisecond)
	return errors.Join(s.queue.Close(), s.theirs.Close())
}

func (s *Supervisor) start() (*proc.Child, error) {
	spec, err := subprocess.Spec([]string{Command}, nil, s.theirs)
	if err != nil {
		return nil, fmt.Errorf("start the tunnels: %w", err)
	}
	return s.children.Start(spec)
}

// Pass gives the child a copy of a socket. The caller closes its own.
func (s *Supervisor) Pass(c *net.TCPConn, o Order) error {
	message, err := json.Marshal(o)
	if err != nil {
		return fmt.Errorf("pass a tunnel on: %w", err)
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return fmt.Errorf("pass a tunnel on: %w", err)
	}
	_ = s.queue.SetWriteDeadline(time.Now().Add(passTimeout))
	closed := raw.Control(func(fd uintptr) { _, _, err = s.queue.WriteMsgUnix(message, unix.UnixRights(int(fd)), nil) })
	if err = errors.Join(err, closed); err != nil {
		return fmt.Errorf("pass a tunnel on: %w", err)
	}
	return nil
}
