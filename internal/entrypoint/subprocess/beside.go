// SPDX-License-Identifier: Apache-2.0

package subprocess

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/pgctl/proc"
)

const (
	minRestartDelay = 10 * time.Millisecond
	maxRestartDelay = 2 * time.Second
)

// Keep keeps a child running until ctx ends. Then the child has some time to deliver what it still has. start returns ErrOver when none is needed any more.
func Keep(ctx context.Context, log *slog.Logger, what string, start func() (*proc.Child, error), ends time.Duration) {
	pause := minRestartDelay
	for ctx.Err() == nil {
		began := time.Now()
		child, err := start()
		if errors.Is(err, ErrOver) {
			<-ctx.Done()
			return
		}
		if err == nil {
			err = waitOrStop(ctx, child, ends)
		}
		if ctx.Err() != nil {
			return
		}
		log.Info("a process beside this one has ended and is started again", "process", what, "reason", err.Error())
		if time.Since(began) > maxRestartDelay {
			pause = minRestartDelay
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
		pause = min(2*pause, maxRestartDelay)
	}
}

// ErrOver ends Keep's attempts.
var ErrOver = errors.New("it is not needed any more")

// waitOrStop returns when the child has ended. It ends it when ctx does.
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

// Spec is how such a child is started: our own program, with these arguments and environment. theirs is its end of the socket.
func Spec(args, env []string, theirs *os.File, more ...*os.File) (proc.Spec, error) {
	path, err := os.Executable()
	return proc.Spec{
		Path: path, Name: "pgquorum", Args: args, Env: append([]string{"GOMAXPROCS=1", "GOMEMLIMIT=off"}, env...),
		Stdout: os.Stdout, Stderr: os.Stderr, ExtraFiles: append([]*os.File{theirs}, more...), Setsid: true,
		Aside: true, // no fence waits for it
	}, err
}

// Pair makes the socket, with the first line in it already.
func Pair(first any) (ours, theirs *os.File, err error) {
	text, err := json.Marshal(first)
	if err != nil {
		return nil, nil, err
	}
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("make socket pair: %w", err)
	}
	if err := unix.SetNonblock(fds[0], true); err != nil { // else a deadline would not count
		return nil, nil, errors.Join(fmt.Errorf("make socket pair: %w", err), unix.Close(fds[0]), unix.Close(fds[1]))
	}
	ours, theirs = os.NewFile(uintptr(fds[0]), "control"), os.NewFile(uintptr(fds[1]), "control")
	if _, err := ours.Write(append(text, '\n')); err != nil { // it fits into the socket's buffer
		return nil, nil, errors.Join(err, ours.Close(), theirs.Close())
	}
	return ours, theirs, nil
}

// ControlFD is the child's end of the socket. Its other files follow.
const ControlFD = 3

// oomScore makes the kernel kill the child before Postgres when memory runs out.
const oomScore = "900"

// Open is the child's first step. It takes the first line of the socket.
func Open(first any) (*os.File, *bufio.Reader, error) {
	if err := protectProcess(); err != nil {
		return nil, nil, err
	}
	if err := unix.SetNonblock(ControlFD, true); err != nil { // waiting for it takes no thread
		return nil, nil, fmt.Errorf("hear from process 1, which alone starts this: %w", err)
	}
	control := os.NewFile(ControlFD, "control")
	r := bufio.NewReader(control)
	text, err := r.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(text, first)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("hear from process 1, which alone starts this: %w", errors.Join(err, control.Close()))
	}
	return control, r, nil
}

// protectProcess lets nobody look into this process, and makes it the first to be killed when memory runs out. The kernel lets us write that only
// while others may look in, who find no secret there yet.
func protectProcess() error {
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("open this process: %w", err)
	}
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte(oomScore), 0) // a kernel that refuses is no reason to do without
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return fmt.Errorf("hide this process: %w", err)
	}
	return nil
}
