// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"context"
	"errors"
	"fmt"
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
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/mounts"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// A gateway's container may stand in for that of a single server. Scripts in it connect to the Unix socket or to
// localhost, and expect the rules of pg_hba.conf for local clients, which a connection over the network would not get.
// So the container mounts the socket directory of each node on its machine, and takes these clients to the primary in
// one of three ways:
//
//   - The server's socket is a symbolic link to that of the primary.
//   - A client from localhost gets a connection that the primary's node has made from its own localhost.
//   - If the primary is on another machine, a node on this one relays the client.
//
// While there is no primary, clients wait.

// Clients takes the clients in a gateway's container to the primary, which sees them as its own local ones. Nodes has
// the mounted directories, and tells which node is the primary. isMounted means that a node is on this machine.
type Clients struct {
	Nodes
	SocketDir string               // where they look for a server
	Port      int                  // of the gateway, and of every node's Postgres
	Wait      func() time.Duration // how long a client that arrives now waits for a primary
	Log       *slog.Logger
}

func (c Clients) serverSocket() string { return ".s.PGSQL." + strconv.Itoa(c.Port) }

// waitingSocket is where clients are sent while there is no primary on this machine.
func (c Clients) waitingSocket() string { return filepath.Join(c.SocketDir, "pgquorum-waiting.sock") }

// Start makes the server's socket a symbolic link, which follows the primary at each event until ctx ends. Unlike a relay,
// a link shows the client's user to peer authentication.
func (c Clients) Start(ctx context.Context, events <-chan struct{}) error {
	if _, err := os.ReadDir(c.Dir); err != nil {
		return fmt.Errorf("find the nodes' sockets: %w: %s", err, sharingAdvice)
	}
	c.offerMounts(ctx, mounts.OpenPoint, c.Log) // first, so that no client gets in by rules that were replaced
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
		if node := c.Primary(); node != "" && fsinfo.HasEntry(c.path(node, c.serverSocket())) {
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

func (c Clients) link(target string) error {
	name := filepath.Join(c.SocketDir, c.serverSocket())
	if fsinfo.HasEntry(name + ".lock") {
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

// hold relays a client of the socket once there is a primary. Postgres then sees the node's user, which is also the
// gateway's. So a client that cannot act as that user anyway goes through a node even on this machine, to be checked there.
func (c Clients) hold(ctx context.Context, client *net.UnixConn) {
	defer func() { _ = client.Close() }()
	isOwnUser := isOwnUserOrRoot(client)
	c.connect(ctx, client, func(primary cluster.NodeName) (net.Conn, error) {
		if isOwnUser && c.isMounted(primary) {
			return dialUnix(ctx, c.path(primary, c.serverSocket()))
		}
		return c.dialRelay(ctx, relayRequest{Primary: primary, OwnUser: isOwnUser})
	})
}

// dialRelay returns a connection to the primary's Postgres, through the first node on this machine that makes one.
func (c Clients) dialRelay(ctx context.Context, request relayRequest) (net.Conn, error) {
	nodes := c.names()
	if c.isMounted(request.Primary) {
		nodes = []cluster.NodeName{request.Primary}
	}
	err := fmt.Errorf("no node is mounted in %s: %w", c.Dir, fs.ErrNotExist)
	for _, node := range nodes {
		var server net.Conn
		server, err = dialUnix(ctx, c.path(node, RelaySocket))
		if err != nil {
			continue
		}
		err = requestRelay(server, request)
		if err == nil {
			return server, nil
		}
	}
	return nil, err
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
			if c.isMounted(node) {
				return borrowLoopback(ctx, c.path(node, LoopbackSocket), address)
			}
			return c.dialRelay(ctx, relayRequest{Primary: node, Loopback: loopbacks[address]})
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
	waiting, cancel := context.WithTimeout(ctx, c.Wait())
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
			relay(context.WithoutCancel(ctx), client, server) // a stopping gateway serves its sessions until it exits
			return
		}
		why = fmt.Errorf("the gateway cannot reach the primary %s: %w", node, err)
		if isLasting(err) { // waiting would not cure it
			break
		}
	}
	refuse(client, c.explain(ctx, why))
}

// explain adds the way out to the reason for which a client has not reached the primary.
func (c Clients) explain(ctx context.Context, why error) error {
	if errors.Is(why, errNoPrimary) {
		return c.explainNoPrimary(ctx)
	}
	start := c.StartAdvice(ctx)
	switch {
	case start != "":
		return fmt.Errorf("%w: %s", why, start)
	case errors.Is(why, fs.ErrNotExist), errors.Is(why, fs.ErrPermission):
		return fmt.Errorf("%w: %s", why, sharingAdvice)
	}
	return why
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
