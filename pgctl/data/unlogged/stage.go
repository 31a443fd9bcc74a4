// SPDX-License-Identifier: Apache-2.0

package unlogged

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgformat/pages"
)

// stageDir holds a copy's files inside the directory of their database, so that a rename can install them. Base backups,
// pg_rewind and pg_checksums skip a name with this prefix, and the server ignores it.
const stageDir = "pgsql_tmp_unlogged"

// spaceReserve stays free beside a copy, for the WAL of the promotion.
const spaceReserve = 64 << 20

// Stage holds at most one copy for this node's next promotion. A copy counts only in the process that has staged it.
type Stage struct {
	DataDir string
	Pipe    string // the path of a named pipe, on which the promotion waits for the installation
	// SetRecoveryEndCommand puts that setting into force, now and at later starts.
	SetRecoveryEndCommand func(string) error

	// receiving is the connection for which mu is held. A promotion must not wait for that, so it closes it.
	receiving atomic.Pointer[net.Conn]

	mu      sync.Mutex
	held    *offer // nil: there is no complete copy
	isArmed bool   // recovery_end_command is set
	isClean bool   // there are no files; false also while those of an earlier process may be left
}

func (s *Stage) staged(path string) string {
	return filepath.Join(s.DataDir, filepath.Dir(path), stageDir, filepath.Base(path))
}

// Receive serves a connection of Send or Try. It replaces any earlier copy, and leaves nothing of one that is incomplete.
func (s *Stage) Receive(c net.Conn) error {
	s.interrupt()
	s.mu.Lock()
	s.receiving.Store(&c)
	err := s.receive(c)
	if s.held == nil {
		err = errors.Join(err, s.drop())
	}
	s.receiving.Store(nil)
	s.mu.Unlock() // before the answer, which the promotion follows
	var a answer
	if err != nil {
		a.Error = err.Error()
	}
	return errors.Join(err, json.NewEncoder(c).Encode(a))
}

func (s *Stage) interrupt() {
	if c := s.receiving.Load(); c != nil {
		_ = (*c).Close()
	}
}

func (s *Stage) receive(c net.Conn) error {
	if err := s.drop(); err != nil {
		return err
	}
	r := bufio.NewReaderSize(c, bufferSize)
	line, err := r.ReadBytes('\n')
	if err != nil {
		return fmt.Errorf("read the offer: %w", err)
	}
	var o offer
	if err := json.Unmarshal(line, &o); err != nil {
		return fmt.Errorf("read the offer: %w", err)
	}
	if err := s.prepare(o); err != nil {
		return err
	}
	if err := s.checkSpace(o.Needs); err != nil {
		return err
	}
	if err := json.NewEncoder(c).Encode(answer{}); err != nil {
		return err
	}
	for _, f := range o.Files {
		if err := writeFile(s.staged(f.Path), r, f.Size); err != nil {
			return fmt.Errorf("receive %s: %w", f.Path, err)
		}
	}
	// This is part of the copy's time, and of its estimate, because a promotion has only seconds (PROTOCOL 5.1.f).
	if err := s.resetFakeLSNs(context.Background(), o.Files); err != nil {
		return err
	}
	if o.Origin == (origin{}) {
		return nil
	}
	return s.hold(o)
}

// writeFile syncs the file, because a shutdown of PostgreSQL syncs only those that it has written itself.
func writeFile(path string, from io.Reader, size int64) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.CopyN(f, from, size)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// prepare checks that a copy could be installed here, and creates its directories.
func (s *Stage) prepare(o offer) error {
	if !fsinfo.Resolves("/bin/sh") {
		return errors.New("its image has no /bin/sh, which PostgreSQL needs for recovery_end_command")
	}
	if _, err := pages.Open(s.DataDir); err != nil {
		return err
	}
	for _, f := range o.Files {
		dir, name := filepath.Split(f.Path)
		if _, isListed := o.Needs[filepath.Clean(dir)]; !isListed || pages.InitFork(name) == "" {
			return fmt.Errorf("%q is no file of a relation", f.Path)
		}
	}
	databases, err := pages.DatabaseDirs(s.DataDir)
	if err != nil {
		return err
	}
	s.isClean = false
	for dir := range o.Needs {
		if !slices.Contains(databases, dir) {
			return fmt.Errorf("it has not replayed the creation of %q yet", dir)
		}
		if err := os.Mkdir(filepath.Join(s.DataDir, dir, stageDir), 0o700); err != nil {
			return err
		}
	}
	return nil
}

func (s *Stage) checkSpace(needs map[string]int64) error {
	onDevice := map[uint64]int64{}
	for dir, bytes := range needs {
		path := filepath.Join(s.DataDir, dir)
		var stat syscall.Stat_t
		space, err := fsinfo.SpaceAt(path)
		if err = errors.Join(err, syscall.Stat(path, &stat)); err != nil {
			return err
		}
		onDevice[stat.Dev] += bytes
		if needed := onDevice[stat.Dev] + spaceReserve; needed > space.Free {
			return fmt.Errorf("its disk has %s free, and needs %s", bytesize.Format(space.Free), bytesize.Format(needed))
		}
	}
	return nil
}

// hold makes the staged files the copy for the next promotion.
func (s *Stage) hold(o offer) error {
	if err := durable.Remove(s.Pipe); err != nil { // an earlier process may have left it
		return err
	}
	s.isArmed = true
	if err := s.SetRecoveryEndCommand(s.waitCommand()); err != nil {
		return err
	}
	s.held = &o
	return nil
}

// KeepOwn stages this node's own files, if it is a primary that was shut down. It precedes a start in recovery, which deletes
// them. They are linked, so the data stays complete if that start does not come.
func (s *Stage) KeepOwn() error {
	at, err := shutdownOf(s.DataDir)
	if err != nil {
		return nil // there is nothing to keep
	}
	o, err := survey(s.DataDir)
	if err != nil || len(o.Files) == 0 {
		return err
	}
	o.Origin, o.isLinked = at, true
	s.interrupt()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.link(o); err != nil {
		return errors.Join(err, s.drop())
	}
	return nil
}

func (s *Stage) link(o offer) error {
	if err := s.drop(); err != nil {
		return err
	}
	if err := s.prepare(o); err != nil {
		return err
	}
	for _, f := range o.Files {
		if err := os.Link(filepath.Join(s.DataDir, f.Path), s.staged(f.Path)); err != nil {
			return err
		}
	}
	// By this list, pg_prewarm could read a relation between its reset and the installation, and cache the empty pages.
	if err := durable.Remove(filepath.Join(s.DataDir, "autoprewarm.blocks")); err != nil {
		return err
	}
	return s.hold(o)
}

// Drop deletes the copy. One that is still arriving is interrupted, and deletes itself.
func (s *Stage) Drop() error {
	s.interrupt()
	if !s.mu.TryLock() {
		return nil
	}
	defer s.mu.Unlock()
	return errors.Join(s.drop(), s.disarm())
}

// disarm spares a later failover the command, whose failure would end that promotion. A new primary is left with it, because a
// reload would delay its clients, and it has no further promotion before it follows another.
func (s *Stage) disarm() error {
	if !s.isArmed {
		return nil
	}
	err := s.SetRecoveryEndCommand("")
	s.isArmed = err != nil
	return err
}

func (s *Stage) drop() error {
	s.held = nil
	if s.isClean {
		return nil
	}
	databases, err := pages.DatabaseDirs(s.DataDir)
	for _, dir := range databases {
		err = errors.Join(err, os.RemoveAll(filepath.Join(s.DataDir, dir, stageDir)))
	}
	s.isClean = err == nil
	return err
}
