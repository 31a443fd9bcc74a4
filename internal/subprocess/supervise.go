// SPDX-License-Identifier: Apache-2.0

package subprocess

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/proc"
)

const (
	minRestartDelay = 10 * time.Millisecond
	maxRestartDelay = 2 * time.Second
)

// Supervise restarts a child, with backoff, until ctx is cancelled. The child then gets SIGTERM, and is killed after ends.
// start returns ErrNotNeeded when no child is needed any more.
func Supervise(ctx context.Context, log *slog.Logger, what string, start func() (*proc.Child, error), ends time.Duration) {
	pause := minRestartDelay
	for ctx.Err() == nil {
		began := time.Now()
		child, err := start()
		if errors.Is(err, ErrNotNeeded) {
			<-ctx.Done()
			return
		}
		if err == nil {
			err = waitOrStop(ctx, child, ends)
		}
		if ctx.Err() != nil {
			return
		}
		log.Info("child process exited and is restarted", "process", what, "reason", err.Error())
		if time.Since(began) > maxRestartDelay {
			pause = minRestartDelay
		}
		poll.Sleep(ctx, pause)
		pause = min(2*pause, maxRestartDelay)
	}
}

// ErrNotNeeded stops the restarts.
var ErrNotNeeded = errors.New("it is not needed any more")

// waitOrStop waits for the child to exit, and stops it when ctx is cancelled.
func waitOrStop(ctx context.Context, child *proc.Child, ends time.Duration) error {
	select {
	case <-child.Done():
	case <-ctx.Done():
		_ = child.Signal(syscall.SIGTERM)
		select {
		case <-child.Done():
		case <-time.After(ends):
			_ = child.Kill()
			<-child.Done()
		}
	}
	return errors.New(child.Exit().String())
}

// Spec describes a child that runs our own binary. theirs is its end of the control socket.
func Spec(args, env []string, theirs *os.File, more ...*os.File) (proc.Spec, error) {
	path, err := os.Executable()
	return proc.Spec{
		Path: path, Name: "pgquorum", Args: args, Env: append([]string{"GOMAXPROCS=1", "GOMEMLIMIT=off"}, env...),
		Stdout: os.Stdout, Stderr: os.Stderr, ToLog: true, ExtraFiles: append([]*os.File{theirs}, more...), Setsid: true,
		Aside: true, // not among the processes whose end is awaited when Postgres is killed
	}, err
}

// ControlPair creates the control socket and writes first to it as a line of JSON.
func ControlPair(first any) (ours, theirs *os.File, err error) {
	text, err := json.Marshal(first)
	if err != nil {
		return nil, nil, err
	}
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("make socket pair: %w", err)
	}
	if err := unix.SetNonblock(fds[0], true); err != nil { // deadlines need a non-blocking socket
		return nil, nil, errors.Join(fmt.Errorf("make socket pair: %w", err), unix.Close(fds[0]), unix.Close(fds[1]))
	}
	ours, theirs = os.NewFile(uintptr(fds[0]), "control"), os.NewFile(uintptr(fds[1]), "control")
	if _, err := ours.Write(append(text, '\n')); err != nil { // it fits into the socket's buffer
		return nil, nil, errors.Join(err, ours.Close(), theirs.Close())
	}
	return ours, theirs, nil
}
