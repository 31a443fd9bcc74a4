// SPDX-License-Identifier: Apache-2.0

package gatewayproc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/certfile"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/gateway"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/subprocess"
)

// A node's gateway, the proxy for its clients, runs in a child process, so that its load cannot delay PID 1. This file
// is PID 1's end. It opens the ports, never accepts on them, and passes them to each child. So while one restarts,
// clients wait in the listen queue and are not refused. The configuration has keys, and goes over a socket, since SQL
// could read a file or the environment.

// Args make our binary run as the gateway process of a node.
var Args = []string{"gateway", "--of-this-node"}

// ChildConfig is the configuration that PID 1 sends to the child. Later lines repeat it with other keys or another log level.
type ChildConfig struct {
	Nodes                      []gateway.Node
	Key                        []byte        // the gateway key, stretched
	VerbatimKey                []byte        // from its spelling with quotes and white space; see certs.Key
	OtherKeys                  []certs.Key   // during a rotation
	TLSOnly, HBA               bool          // reject clients without TLS; apply pg_hba.conf to their addresses
	Outcomes, DecodableMarkers bool          // look up unanswered commits; even if logical decoding shows that
	Spares                     bool          // log sessions in at likely successors of the primary in advance
	Wait, MaxLag               time.Duration // how long a client waits for a server; the lag that readers accept
	LogLevel, LogFormat        string
	AddressFile                string // keeps the nodes' addresses across restarts
	Certificate                certfile.Pair

	Identity func() *Identity `json:"-"` // Serve derives it from the latest keys
}

// AddressFile is the name of the file in which a gateway keeps the addresses of the nodes.
const AddressFile = "gateway-addresses.json"

// Nodes converts members to gateway nodes. Even the local node gets its network address, never loopback
// (PROTOCOL 16.7).
func Nodes(members []config.Peer) []gateway.Node {
	var out []gateway.Node
	for _, p := range members {
		out = append(out, gateway.Node{Name: p.Name, Address: net.JoinHostPort(p.Host, strconv.Itoa(p.Port))})
	}
	return out
}

// Options are the arguments of New.
type Options struct {
	Order    ChildConfig
	Children *proc.Children
	Env      []string // added to what the child gets
	Log      *slog.Logger
}

// Listen opens the three ports of a node's gateway: primary, standby and passthrough.
func Listen(ctx context.Context, host string, port int) ([]net.Listener, error) {
	var open []net.Listener
	for _, p := range []int{port, port + 1, port + 2} {
		ln, err := (&net.ListenConfig{}).Listen(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(p)))
		if err != nil {
			for _, ln := range open {
				_ = ln.Close()
			}
			return nil, fmt.Errorf("listen for the gateway's clients (PGQUORUM_GATEWAY_PORT): %w", err)
		}
		open = append(open, ln)
	}
	return open, nil
}

// Supervisor holds the ports of a node's gateway and supervises the process that serves them.
type Supervisor struct {
	opt Options

	mu      sync.Mutex
	ports   []*os.File // nil: closed to new clients
	control *os.File   // our end of the child's socket
}

// New takes the ports over from their listeners.
func New(opt Options, ports []net.Listener) (*Supervisor, error) {
	d := &Supervisor{opt: opt}
	for _, ln := range ports {
		f, err := detach(ln.(*net.TCPListener))
		if err != nil {
			return nil, fmt.Errorf("keep the gateway's port: %w", err)
		}
		d.ports = append(d.ports, f)
	}
	return d, nil
}

// detach removes a listener from Go's network poller. Otherwise PID 1 would wake for every new connection.
func detach(ln *net.TCPListener) (*os.File, error) {
	raw, err := ln.SyscallConn()
	if err != nil {
		return nil, err
	}
	var fd int
	var failed error
	err = raw.Control(func(open uintptr) { fd, failed = unix.FcntlInt(open, unix.F_DUPFD_CLOEXEC, 0) })
	if err = errors.Join(err, failed, ln.Close()); err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "port"), unix.SetNonblock(fd, false)
}

// Close stops accepting clients, here and in the child. Existing sessions continue.
func (d *Supervisor) Close() {
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, f := range d.ports {
		_ = f.Close()
	}
	d.ports = nil
	_ = d.control.Close()
}

// Run keeps the child running until ctx ends.
func (d *Supervisor) Run(ctx context.Context) error {
	defer d.Close()
	subprocess.Supervise(ctx, d.opt.Log, "gateway", d.start, 200*time.Millisecond)
	return nil
}

func (d *Supervisor) start() (*proc.Child, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	ours, theirs, err := subprocess.ControlPair(d.opt.Order)
	if err != nil {
		return nil, fmt.Errorf("start the gateway: %w", err)
	}
	defer theirs.Close()
	_ = d.control.Close() // of the last child
	d.control = ours
	if d.ports == nil {
		_ = ours.Close()
		return nil, subprocess.ErrNotNeeded
	}
	spec, err := subprocess.Spec(Args, d.opt.Env, theirs, d.ports...)
	if err != nil {
		return nil, fmt.Errorf("start the gateway: %w", err)
	}
	return d.opt.Children.Start(spec)
}
