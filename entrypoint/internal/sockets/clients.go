// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// Nodes are the nodes whose socket directories a gateway's container has.
type Nodes struct {
	Dir     string                  // has a directory for each, by its name
	Primary func() cluster.NodeName // empty while clients have to wait
}

func (n Nodes) path(node cluster.NodeName, socket string) string {
	return filepath.Join(n.Dir, string(node), socket)
}

func (n Nodes) names() (names []cluster.NodeName) {
	entries, _ := os.ReadDir(n.Dir) // Clients.Start reports an error
	for _, e := range entries {
		names = append(names, cluster.NodeName(e.Name()))
	}
	return names
}

const sharingAdvice = "give each node PGQUORUM_SHARE_SOCKETS=on, this gateway's user and PGPORT, and a volume at /var/run/postgresql, " +
	"and mount that volume under the node's name in PGQUORUM_GATEWAY_SOCKETS"

// Clients takes the clients in a gateway's container to the primary, which sees them as its own local ones.
type Clients struct {
	Nodes
	SocketDir string // where they look for a server
	Port      int    // of the gateway, and of every node's Postgres
	Wait      time.Duration
	Log       *slog.Logger
}

func (c Clients) serverSocket() string { return ".s.PGSQL." + strconv.Itoa(c.Port) }

// waitingSocket is where clients are sent while there is no primary.
func (c Clients) waitingSocket() string { return filepath.Join(c.SocketDir, "pgquorum-waiting.sock") }

// Start makes the server's socket a symbolic link, which follows the primary at each event until ctx ends. A relay
// would hide the client's user from peer authentication.
func (c Clients) Start(ctx context.Context, events <-chan struct{}) error {
	if _, err := os.ReadDir(c.Dir); err != nil {
		return fmt.Errorf("find the nodes' sockets: %w: %s", err, sharingAdvice)
	}
	waiting, err := api.ListenUnix(c.waitingSocket(), 0o777, -1, -1)
	if err != nil {
		return fmt.Errorf("%w: mount a tmpfs with mode=777 at %s", err, c.SocketDir)
	}
	if err := c.link(c.waitingSocket()); err != nil {
		return errors.Join(err, waiting.Close())
	}
	go serve(ctx, waiting, func(client *net.UnixConn) { c.hold(ctx, client) })
	go c.followPrimary(ctx, events)
	return nil
}

func (c Clients) followPrimary(ctx context.Context, events <-chan struct{}) {
	for linked := c.waitingSocket(); ; {
		select {
		case <-ctx.Done():
			return
		case <-events:
		}
		target := c.waitingSocket() // which can also say why a socket is missing
		if node := c.Primary(); node != "" && exists(c.path(node, c.serverSocket())) {
			target = c.path(node, c.serverSocket())
		}
		if target == linked {
			continue
		}
		if err := c.link(target); err != nil {
			c.Log.Warn("could not point the socket at the primary", "err", err)
			continue
		}
		linked = target
	}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func (c Clients) link(target string) error {
	name := filepath.Join(c.SocketDir, c.serverSocket())
	if exists(name + ".lock") {
		return fmt.Errorf("%s belongs to a server: give the gateway a directory of its own", name)
	}
	_ = os.Remove(name + ".new") // left by a killed gateway; Symlink reports a failure
	if err := os.Symlink(target, name+".new"); err != nil {
		return err
	}
	return os.Rename(name+".new", name)
}

var errNoPrimary = errors.New("there is no primary at the moment: see pgquorum status")

// explainNoPrimary names the nodes to start, if there are any.
func (c Clients) explainNoPrimary(ctx context.Context) error {
	start := c.StartAdvice(ctx)
	if start == "" {
		return errNoPrimary
	}
	return errors.New("there is no primary at the moment: " + start)
}

// hold relays a client of the socket once there is a primary. That primary sees the gateway's user, so only those
// may wait who can act as that user anyway.
func (c Clients) hold(ctx context.Context, client *net.UnixConn) {
	defer func() { _ = client.Close() }()
	if !isOwnUserOrRoot(client) {
		refuse(client, c.explainNoPrimary(ctx))
		return
	}
	c.connect(ctx, client, func(node cluster.NodeName) (net.Conn, error) { return dialUnix(ctx, c.path(node, c.serverSocket())) })
}

func isOwnUserOrRoot(client *net.UnixConn) (yes bool) {
	if raw, err := client.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			peer, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
			yes = err == nil && (peer.Uid == 0 || int(peer.Uid) == os.Geteuid())
		})
	}
	return yes
}

// TakeLoopback serves the clients of ln that come from localhost, and returns a listener for the others.
func (c Clients) TakeLoopback(ctx context.Context, ln net.Listener) net.Listener {
	return remoteListener{ln, func(client net.Conn, address int) {
		defer client.Close()
		c.connect(ctx, client, func(node cluster.NodeName) (net.Conn, error) {
			return borrowLoopback(ctx, c.path(node, LoopbackSocket), address)
		})
	}}
}

type remoteListener struct {
	net.Listener
	serveLocal func(client net.Conn, address int)
}

func (l remoteListener) Accept() (net.Conn, error) {
	for {
		client, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		address := slices.Index(loopbacks, client.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap())
		if address < 0 {
			return client, nil
		}
		go l.serveLocal(client, address)
	}
}

// connect waits for a primary that dial can reach, and relays the client to it.
func (c Clients) connect(ctx context.Context, client net.Conn, dial func(cluster.NodeName) (net.Conn, error)) {
	waiting, cancel := context.WithTimeout(ctx, c.Wait)
	defer cancel()
	why := errNoPrimary
	for pace, again := poll.Begin(retryDelay), true; again; again = pace.Next(waiting) {
		node := c.Primary()
		if node == "" {
			why = errNoPrimary
			continue
		}
		server, err := dial(node)
		if err == nil {
			relay(client, server)
			return
		}
		why = fmt.Errorf("the gateway cannot reach the primary %s: %w", node, err)
	}
	switch {
	case errors.Is(why, errNoPrimary):
		why = c.explainNoPrimary(ctx)
	case errors.Is(why, fs.ErrNotExist), errors.Is(why, fs.ErrPermission):
		why = fmt.Errorf("%w: %s", why, sharingAdvice)
	}
	refuse(client, why)
}

// relay returns when the server has closed its side.
func relay(client, server net.Conn) {
	defer server.Close()
	go func() {
		_, _ = io.Copy(server, client)
		_ = server.(interface{ CloseWrite() error }).CloseWrite()
	}()
	_, _ = io.Copy(client, server)
}

// refuse answers like a server that is starting, which pg_isready reports as a failure.
func refuse(client net.Conn, why error) {
	_ = client.SetDeadline(time.Now().Add(exchangeTimeout))
	for backend := pgproto3.NewBackend(client, client); ; {
		switch m, _ := backend.ReceiveStartupMessage(); m.(type) {
		case *pgproto3.SSLRequest, *pgproto3.GSSEncRequest:
			_, _ = client.Write([]byte{'N'})
		case *pgproto3.StartupMessage:
			backend.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "57P03", Message: why.Error()})
			_ = backend.Flush()
			return
		default:
			return
		}
	}
}
