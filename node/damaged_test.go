// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgformat/wal"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/tools/manual"
)

// TestDamagedFile: a node that cannot read one of its files names the remedy, and the manual lists its message.
func TestDamagedFile(t *testing.T) {
	listed := strings.Split(manual.Block(t, "damaged-file-messages"), "\n")
	for words, said := range map[string]string{
		"is damaged":                             logAfterGarbage(t, "promise"),
		"raft state is corrupt":                  logAfterGarbage(t, "raft/wal/0000000000000000-0000000000000000.wal"),
		"pg_control does not match its checksum": inspectDamagedControl(t),
	} {
		if !strings.Contains(said, words) || !strings.Contains(said, "move the volume of this one aside (docs/guides/troubleshooting.md#a-file-is-damaged)") {
			t.Errorf("%s: the node says %s", words, said)
		}
		if !slices.Contains(listed, words) {
			t.Errorf("the troubleshooting guide does not list %q", words)
		}
	}
}

// TestMissingSnapshotDirectory: raft state without its snapshot directory is corrupt too, with the same remedy.
func TestMissingSnapshotDirectory(t *testing.T) {
	said := logAfterDamage(t, "raft/snap", os.Remove)
	if !strings.Contains(said, "raft state is corrupt") || !strings.Contains(said, "move the volume of this one aside (docs/guides/troubleshooting.md#a-file-is-damaged)") {
		t.Errorf("the node says %s", said)
	}
}

// logAfterGarbage runs a witness with nonsense in a file of its state directory, and returns its log.
func logAfterGarbage(t *testing.T, file string) string {
	t.Helper()
	return logAfterDamage(t, file, func(path string) error { return os.WriteFile(path, []byte("this is not what was written"), 0o600) })
}

// logAfterDamage runs a witness after damage was done to a file of its state directory, and returns its log.
func logAfterDamage(t *testing.T, file string, damage func(path string) error) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "pgq") // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	state := raft.WALOptions{Dir: filepath.Join(dir, "raft"), ID: 1, Logger: slog.New(slog.DiscardHandler)}
	if err := errors.Join(raft.CreateEmpty(state), damage(filepath.Join(dir, file))); err != nil {
		t.Fatal(err)
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	opt := Options{
		Agent:    agent.Options{Name: "a", Self: 1, Witness: true, Program: cluster.Program{Level: cluster.Level}},
		Postgres: pgctl.Options{StateDir: dir, RunDir: dir}, Config: config.Config{Listen: "127.0.0.1", Secret: "a secret"},
		Log: slog.New(slog.NewTextHandler(log, nil)),
	}
	if code := Run(t.Context(), opt); code != exitFailure {
		t.Errorf("%s: the node ends with code %d", file, code)
	}
	text, err := os.ReadFile(log.Name())
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// controlPG has nothing but a control file.
type controlPG struct {
	fakePG
	control []byte
}

func (p *controlPG) Disk(context.Context) (pgctl.Disk, error) {
	_, err := wal.ParseControl(p.control)
	return pgctl.Disk{}, err
}

// inspectDamagedControl returns what a node makes of a control file in which one bit is wrong.
func inspectDamagedControl(t *testing.T) string {
	t.Helper()
	p := &controlPG{control: pgtest.ControlFile(uint32(wal.StateShutDown))}
	p.control[0] ^= 1
	s := newTestShell(t, &p.fakePG)
	s.n.server.pg = p
	_, err := s.Work(t.Context(), agent.Task{Kind: agent.TaskInspect}, nil)
	return fmt.Sprint(err)
}
