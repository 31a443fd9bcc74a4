// SPDX-License-Identifier: Apache-2.0

package unlogged

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/shellword"
	"github.com/pgquorum/pgquorum/pgformat/pages"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A copy cannot be installed before the promotion, which resets the relations. Afterwards it would be too late: autovacuum and
// background workers begin at once, and would take the tables for empty. But PostgreSQL runs recovery_end_command in between:
//
//  1. The startup process resets the unlogged relations, and runs that command, which waits for a line on a named pipe.
//  2. We rename the staged files over the reset ones, and send the line.
//  3. Recovery ends, and only now can a session or a worker use an unlogged relation.
//
// If the pipe closes without a line, the command ends the server, so nobody sees half a copy. Any recovery resets it again.

// waitCommand is that command. It does nothing if there is no pipe. PostgreSQL takes a status above 125 as fatal.
func (s *Stage) waitCommand() string {
	pipe := strings.ReplaceAll(shellword.Quote(s.Pipe), "%", "%%")
	return fmt.Sprintf("if test -p %[1]s; then read line < %[1]s || exit 126; fi", pipe)
}

// Outcome is what has become of a copy in a promotion. It is zero if there was none.
type Outcome struct {
	Installed bool
	ID        uint64 // of the installed contents; zero: not known
	Err       error  // why the copy was not installed
}

// InstallDuring calls promote, which ends recovery at the elected position. If the copy is from there, it is installed
// meanwhile. No copy is left afterwards.
func (s *Stage) InstallDuring(ctx context.Context, elected cluster.Position, promote func()) (out Outcome) {
	s.interrupt()
	if !s.mu.TryLock() { // the copy is incomplete
		promote()
		return out
	}
	defer s.mu.Unlock()
	defer func() { _ = s.drop() }() // the next Drop repeats it
	o := s.held
	if o == nil {
		promote()
		return out
	}
	if err := s.makeReady(ctx, o, elected); err != nil {
		promote()
		return Outcome{Err: err}
	}
	defer s.removePipe()

	ctx, cancel := context.WithCancel(ctx)
	installed := make(chan error, 1)
	go func() { installed <- s.installWhenAwaited(ctx, o) }()
	promote()
	cancel()
	if err := <-installed; err != nil {
		return Outcome{Err: err}
	}
	return Outcome{Installed: true, ID: o.ID}
}

// makeReady does all that can fail without harm to the promotion.
func (s *Stage) makeReady(ctx context.Context, o *offer, elected cluster.Position) error {
	control, err := wal.ReadControl(s.DataDir)
	if err != nil {
		return err
	}
	if o.Origin != (origin{control.SystemID, elected}) {
		return fmt.Errorf("they are from the shutdown at %s, and this node was elected at %s", o.Origin.End, elected)
	}
	if o.isLinked { // until the start in recovery, they were also PostgreSQL's files
		if err := s.resetFakeLSNs(ctx, o.Files); err != nil {
			return err
		}
	}
	return os.NewSyscallError("mkfifo", syscall.Mkfifo(s.Pipe, 0o600))
}

// resetFakeLSNs reads every page of the staged indexes.
func (s *Stage) resetFakeLSNs(ctx context.Context, files []file) error {
	format, err := pages.Open(s.DataDir)
	if err != nil {
		return err
	}
	for _, f := range files {
		if err := cmp.Or(format.ResetFakeLSNs(s.staged(f.Path)), ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

func (s *Stage) installWhenAwaited(ctx context.Context, o *offer) error {
	var pipe *os.File
	err := poll.Until(ctx, time.Millisecond, func() (awaited bool, err error) {
		pipe, err = s.openPipe()
		if errors.Is(err, syscall.ENXIO) {
			return false, nil
		}
		return true, err
	})
	if err != nil {
		return fmt.Errorf("wait for recovery_end_command: %w", err)
	}
	defer pipe.Close()
	if err := s.install(o); err != nil {
		return err
	}
	_, err = pipe.WriteString("\n")
	return err
}

// openPipe fails with ENXIO unless the command waits.
func (s *Stage) openPipe() (*os.File, error) {
	return os.OpenFile(s.Pipe, os.O_WRONLY|syscall.O_NONBLOCK, 0)
}

// removePipe also ends a command that still waits, after a promotion that was given up.
func (s *Stage) removePipe() {
	pipe, err := s.openPipe()
	_ = os.Remove(s.Pipe)
	if err == nil {
		_ = pipe.Close()
	}
}

func (s *Stage) install(o *offer) error {
	for _, f := range o.Files {
		to := filepath.Join(s.DataDir, f.Path)
		_, err := os.Lstat(filepath.Join(filepath.Dir(to), pages.InitFork(filepath.Base(to))))
		if errors.Is(err, fs.ErrNotExist) { // a crash has left it on the sender, and it belongs to no relation
			continue
		}
		if err == nil {
			err = os.Rename(s.staged(f.Path), to)
		}
		if err != nil {
			return err
		}
	}
	for dir := range o.Needs {
		if err := durable.SyncDir(filepath.Join(s.DataDir, dir)); err != nil {
			return err
		}
	}
	return nil
}
