// SPDX-License-Identifier: Apache-2.0

package initdb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
)

// serverEnv is the temporary server's environment. NOTIFY_SOCKET is removed, so that a service manager does not take
// this server for the real one.
func (m *initializer) serverEnv() []string {
	return append(without(WithoutPasswords(m.Env), "PGDATA", "NOTIFY_SOCKET"), "PGDATA="+m.DataDir)
}

// startTempServer starts a server without TCP listeners, and waits until it accepts connections.
func (m *initializer) startTempServer(ctx context.Context) (*proc.Child, error) {
	port := cmp.Or(proc.Getenv(m.Env, "PGPORT"), "5432")
	log := &startupLog{Writer: m.Stdout} // as with pg_ctl, the server log goes to stdout
	child, err := m.Start(proc.Spec{
		Path: m.bin("postgres"), Name: "postgres", Args: append(slices.Clone(m.Args), "-c", "listen_addresses=", "-p", port),
		Env: m.serverEnv(), Dir: "/", Setpgid: true, Stdout: log, Stderr: log,
	})
	if err != nil {
		return nil, fmt.Errorf("start the temporary server: %w", err)
	}
	for {
		if socket, _, ready := datadir.PostmasterReady(m.DataDir, child.Pid()); ready {
			m.scriptEnv = m.envForScripts(m.Env, m.DataDir, socket, port)
			return child, nil
		}
		select {
		case <-child.Done():
			return nil, &ExitError{What: "start the temporary server: " + log.fatalMessage(), Exit: child.Exit()}
		case <-ctx.Done():
			return nil, errors.Join(context.Cause(ctx), stopTempServer(ctx, child))
		case <-time.After(readyPoll):
		}
	}
}

// startupLog forwards a server's log and keeps its first 4 kB, which explain a failed start.
type startupLog struct {
	io.Writer
	mu   sync.Mutex
	kept []byte
}

func (b *startupLog) Write(text []byte) (int, error) {
	b.mu.Lock()
	b.kept = append(b.kept, text[:min(len(text), 4096-len(b.kept))]...)
	b.mu.Unlock()
	return b.Writer.Write(text)
}

func (b *startupLog) fatalMessage() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, reason, _ := strings.Cut(string(b.kept), "FATAL:")
	reason, _, _ = strings.Cut(reason, "\n")
	return strings.TrimSpace(reason)
}

// stopTempServer performs a fast shutdown, even if ctx is already cancelled.
func stopTempServer(ctx context.Context, server *proc.Child) error {
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), stopLimit)
		defer cancel()
	}
	if err := server.Signal(syscall.SIGINT); err != nil {
		return err
	}
	exit, err := server.Finish(ctx)
	switch {
	case err != nil:
		return err
	case !exit.OK():
		return &ExitError{What: "stop the temporary server", Exit: exit}
	}
	return nil
}
