// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/internal/connlimit"
)

// The listeners and servers of the HTTP port and the local socket. They run in PID 1, beside raft, and anyone on the
// network can reach the port. So the number of connections, the size of headers and the time for a request are all
// bounded.

// Server limits. A client sends one small request, and reads the response at once.
const (
	headerTimeout   = 2 * time.Second
	readTimeout     = 5 * time.Second
	writeTimeout    = 10 * time.Second
	idleTimeout     = 30 * time.Second
	headerBytesMax  = 8 << 10
	connectionsMax  = 128
	shutdownTimeout = time.Second
	socketPathMax   = 100 // the kernel allows 107 bytes, and the temporary name is a little longer
)

// Listen opens the HTTP port. An empty host means all addresses.
func Listen(ctx context.Context, host string, port int) (net.Listener, error) {
	var lc net.ListenConfig
	ln, err := lc.Listen(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(port)))
	if err != nil {
		return nil, fmt.Errorf("listen for health checks: %w", err)
	}
	return ln, nil
}

// ListenSocket opens the local socket in dir, accessible only to its owner. A uid or gid of -1 means that of this
// process.
func ListenSocket(dir string, uid, gid int) (net.Listener, error) {
	return ListenUnix(filepath.Join(dir, status.SocketName), 0o600, uid, gid)
}

// ListenUnix opens a Unix socket with the given mode and owner, and replaces a stale one.
func ListenUnix(path string, mode fs.FileMode, uid, gid int) (net.Listener, error) {
	if len(path) > socketPathMax {
		return nil, fmt.Errorf("listen on %s: a socket's path may have %d bytes", path, socketPathMax)
	}
	// Rename it last, so that no client can connect before its mode is set.
	tmp := path + ".new"
	if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("clear the socket's name: %w", err)
	}
	ln, err := net.ListenUnix("unix", &net.UnixAddr{Name: tmp, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("listen on the local socket: %w", err)
	}
	ln.SetUnlinkOnClose(false) // it would remove the temporary name
	err = errors.Join(os.Chmod(tmp, mode), os.Chown(tmp, uid, gid))
	if err == nil {
		err = os.Rename(tmp, path)
	}
	if err != nil {
		_ = ln.Close()
		return nil, fmt.Errorf("prepare the local socket: %w", err)
	}
	return ln, nil
}

// Serve serves HTTP and HTTPS on one port until ctx is done, and closes ln. Keep-alive is off, because idle connections
// would use up the limit.
func Serve(ctx context.Context, ln net.Listener, conf *tls.Config, h http.Handler, log *slog.Logger) error {
	s := &http.Server{Handler: withTLSState(h), ConnContext: withConn, ReadTimeout: readTimeout, WriteTimeout: writeTimeout}
	s.SetKeepAlivesEnabled(false)
	return serve(ctx, optionalTLSListener{limitListener(ln), conf}, s, orDiscard(log))
}

// ServeLocal serves the local socket until ctx is done, and closes ln. A response may take as long as a command.
func ServeLocal(ctx context.Context, ln net.Listener, h http.Handler, log *slog.Logger) error {
	// No ReadTimeout: it would cancel a running command.
	return serve(ctx, limitListener(ln), &http.Server{Handler: h, WriteTimeout: commandTimeout + writeTimeout, IdleTimeout: idleTimeout}, orDiscard(log))
}

func serve(ctx context.Context, ln net.Listener, s *http.Server, log *slog.Logger) error {
	s.ReadHeaderTimeout, s.MaxHeaderBytes = headerTimeout, headerBytesMax
	s.ErrorLog = slog.NewLogLogger(log.Handler(), slog.LevelDebug) // a broken client is not the node's problem
	stop := context.AfterFunc(ctx, func() {
		short, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
		defer cancel()
		if s.Shutdown(short) != nil {
			_ = s.Close()
		}
	})
	defer stop()
	if err := s.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve the api: %w", err)
	}
	return nil
}

// limitedListener is a listener with a connection limit.
type limitedListener struct {
	net.Listener
	limit *connlimit.Limit
}

func limitListener(ln net.Listener) limitedListener {
	return limitedListener{ln, connlimit.New(connectionsMax)}
}

func (b limitedListener) Accept() (net.Conn, error) {
	c, err := b.Listener.Accept()
	switch {
	case errors.Is(err, net.ErrClosed):
		return nil, err
	case err != nil:
		return nil, temporaryError{err}
	}
	b.limit.Add(c)
	return limitedConn{c, b.limit}, nil
}

// temporaryError makes net/http retry Accept after a pause. By itself it would stop on errors such as ENOBUFS.
type temporaryError struct{ error }

func (temporaryError) Timeout() bool   { return false }
func (temporaryError) Temporary() bool { return true }

type limitedConn struct {
	net.Conn
	limit *connlimit.Limit
}

func (c limitedConn) Close() error {
	c.limit.Remove(c.Conn)
	return c.Conn.Close()
}
