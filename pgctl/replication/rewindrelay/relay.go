// SPDX-License-Identifier: Apache-2.0

package rewindrelay

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/pgctl/replication/pgremote"
)

// pg_rewind needs an ordinary connection to its source, and clients may have taken all of max_connections. A WAL sender
// that is connected to a database does not count against that, but refuses the extended query protocol, which pg_rewind
// uses. So pg_rewind connects to this relay on a local socket, and translate.go turns its requests into simple queries
// (PROTOCOL 8.12).

// Relay serves one client.
type Relay struct {
	dir  string
	stop context.CancelFunc
	done chan error
}

// Open logs in to a database as a WAL sender, with libpq's options. The client gets that session without a password, so
// its socket is in a directory that Open creates for this user alone. omit is not called after Close has returned.
func Open(ctx context.Context, dir, db string, options [][2]string, omit Omit) (*Relay, error) {
	if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)); err != nil {
		return nil, err
	}
	socket, err := new(net.ListenConfig).Listen(ctx, "unix", filepath.Join(dir, ".s.PGSQL.1"))
	if err != nil {
		return nil, err
	}
	source, err := connect(ctx, db, options)
	if err != nil {
		return nil, errors.Join(err, socket.Close())
	}
	ctx, stop := context.WithCancel(ctx)
	context.AfterFunc(ctx, func() { _, _ = socket.Close(), source.Conn.Close() })
	r := &Relay{dir: dir, stop: stop, done: make(chan error, 1)}
	go func() {
		client, err := socket.Accept()
		if err == nil {
			defer client.Close()
			context.AfterFunc(ctx, func() { _ = client.Close() })
			err = serve(client, source, omit)
		}
		if ctx.Err() != nil {
			err = nil
		}
		r.done <- err
	}()
	return r, nil
}

// ConnInfo is the connection string for the client.
func (r *Relay) ConnInfo() string {
	return pgremote.ConnInfo([][2]string{{"host", r.dir}, {"port", "1"}, {"user", "relay"}})
}

// Close ends the relay. If that had hung up on its client, it returns the reason.
func (r *Relay) Close() error {
	r.stop()
	if err := <-r.done; err != nil {
		return fmt.Errorf("relay to a wal sender: %w", err)
	}
	return nil
}

func connect(ctx context.Context, db string, options [][2]string) (*pgconn.HijackedConn, error) {
	cfg, err := pgconn.ParseConfig(pgremote.ConnInfo(append([][2]string{
		{"replication", "database"}, {"dbname", db}, {"passfile", "/dev/null"}, {"sslrootcert", ""}, {"sslcert", ""}, {"sslkey", ""},
	}, options...)))
	if err != nil {
		return nil, err
	}
	if addr := cfg.RuntimeParams["hostaddr"]; addr != "" { // pgx takes it for a setting
		delete(cfg.RuntimeParams, "hostaddr")
		cfg.LookupFunc = func(context.Context, string) ([]string, error) { return []string{addr}, nil }
	}
	cfg.DialFunc = dialer.DialContext
	conn, err := pgconn.ConnectConfig(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if err := conn.SyncConn(ctx); err != nil {
		return nil, errors.Join(err, conn.Close(ctx))
	}
	return conn.Hijack()
}

// dialer gives up on a machine that is silent for 30 s (PROTOCOL 8.3.f).
var dialer = net.Dialer{
	KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 4},
	Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, 30_000) })
	},
}
