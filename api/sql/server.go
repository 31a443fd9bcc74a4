// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/internal/connlimit"
)

// A node listens on a Unix socket of its own that speaks the PostgreSQL protocol. With it, psql can show the status and
// run commands while Postgres is down. The functions of the pgquorum extension connect to it too.

const (
	socketName     = ".s.PGSQL.5432" // the name that libpq expects in the host directory
	connectionsMax = 500
	acceptPause    = 100 * time.Millisecond
)

// Server serves the API over the PostgreSQL protocol.
type Server struct {
	opt        api.Options
	askPeer    func(ctx context.Context, node, id string) (Operation, error)
	ctx        context.Context
	operations operationLog
}

// New returns a server. ask calls Operation on another node.
func New(o api.Options, ask func(ctx context.Context, node, id string) (Operation, error)) *Server {
	return &Server{opt: o, askPeer: ask}
}

// Listen opens the socket in dir. Anyone may connect, and is then checked by peer credentials: without
// CAP_DAC_OVERRIDE, root could not connect to a socket that only the postgres user may write.
func Listen(dir string) (net.Listener, error) {
	return api.ListenUnix(filepath.Join(dir, socketName), 0o666, -1, -1)
}

// Serve serves until ctx is done, and closes ln.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	s.ctx = ctx
	stop := context.AfterFunc(ctx, func() { ln.Close() })
	defer stop()
	limit := connlimit.New(connectionsMax)
	var open sync.WaitGroup
	defer open.Wait()
	for {
		c, err := ln.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("listen for SQL: %w", err)
		case err != nil:
			s.opt.Log.Warn("could not accept a client connection", "err", err)
			time.Sleep(acceptPause)
			continue
		}
		limit.Add(c)
		end := context.AfterFunc(ctx, func() { c.Close() })
		open.Go(func() {
			s.serve(c)
			end()
			limit.Remove(c)
			c.Close()
		})
	}
}

// isTrustedPeer reports whether the peer is root or this process's user. The latter includes the backends that run the
// extension's functions.
func isTrustedPeer(c net.Conn) bool {
	raw, err := c.(*net.UnixConn).SyscallConn()
	if err != nil {
		return false
	}
	uid := -1
	err = raw.Control(func(fd uintptr) {
		if cred, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
			uid = int(cred.Uid)
		}
	})
	return err == nil && (uid == 0 || uid == os.Geteuid())
}
