// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/major"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// scriptedSession is a session whose server has one result for each statement, of one row or, for nil, of none. No
// result at all is an error.
func scriptedSession(t *testing.T, results func(sql string) []row) *session {
	t.Helper()
	s, theirs := pipeSession(t)
	go answerStatements(pgproto3.NewBackend(theirs, theirs), func(sql string) (reply []pgproto3.BackendMessage) {
		all := results(sql)
		if len(all) == 0 {
			reply = append(reply, &pgproto3.ErrorResponse{Severity: "ERROR", Code: "XX000", Message: "the test has no answer"})
		}
		for _, r := range all {
			if r == nil {
				reply = append(reply, &pgproto3.CommandComplete{CommandTag: []byte("SELECT 0")})
			} else {
				reply = append(reply, oneRow(r...)...)
			}
		}
		return reply
	})
	return s
}

// withDataVersion has data of a major version, and no server.
func withDataVersion(t *testing.T, version string) *Postgres {
	t.Helper()
	dir := t.TempDir()
	p := &Postgres{imageMajor: 18, opt: Options{DataDir: filepath.Join(dir, "data"), StateDir: dir, Log: slog.New(slog.DiscardHandler)}}
	p.dir = datadir.New(datadir.Options{Path: p.opt.DataDir, State: dir, Log: p.opt.Log})
	if err := errors.Join(os.MkdirAll(p.dataFile("pg_tblspc"), 0o700), os.WriteFile(p.dataFile("PG_VERSION"), []byte(version+"\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	return p
}

// TestAwaitReplay: a standby waits until it has replayed what it has received. Unlike a primary, it names no flushed
// position.
func TestAwaitReplay(t *testing.T) {
	children, err := proc.New(proc.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer children.Close()
	postmaster, err := children.Start(proc.Spec{Path: "/bin/sh", Args: []string{"-c", ":"}}) // only its PID is needed
	if err != nil {
		t.Fatal(err)
	}
	p := &Postgres{supervisor: supervisor{server: &server{child: postmaster, tail: &logTail{out: io.Discard}}}}
	replayed := []string{"0/1000", "0/2000", "0/3000"}
	var polls atomic.Int32
	p.sessions.pooled[forMonitoring] = scriptedSession(t, func(sql string) []row {
		if sql != splitScript(observeSQL)[0] {
			return []row{nil}
		}
		i := int(polls.Add(1)) - 1
		if i >= len(replayed) {
			return nil
		}
		return []row{{"t", "1", "", replayed[i], "0/3000", "0", "f", "", "", "f", "f", "2", "t", ""}}
	})
	if err := p.AwaitReplay(t.Context()); err != nil || int(polls.Load()) != len(replayed) {
		t.Errorf("the wait ended at poll %d, and replay at poll %d: %v", polls.Load(), len(replayed), err)
	}
}

// TestSubscriptionStopsUpgrade: pg_upgrade preserves subscription state only from 17 on. For older data, the error
// gives the remedy.
func TestSubscriptionStopsUpgrade(t *testing.T) {
	const refused, proceeds = "the subscription orders would lose its table list: drop it", "query the bootstrap superuser"
	for _, c := range []struct {
		version      string
		subscription row
		want         string
	}{{"15", row{"orders"}, refused}, {"16", row{"orders"}, refused}, {"16", nil, proceeds}, {"17", row{"orders"}, proceeds}} {
		p := withDataVersion(t, c.version)
		p.sessions.pooled[forUrgent] = scriptedSession(t, func(sql string) []row {
			switch {
			case strings.Contains(sql, "pg_replication_slots"):
				return []row{nil}
			case strings.HasSuffix(sql, "FROM pg_subscription"): // all of them: a disabled one forgets its tables too
				return []row{c.subscription}
			}
			return nil // the step after the checks fails, so that no programs are needed
		})
		if err := p.PrepareUpgrade(t.Context()); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

// TestInterruptedUpgrade: the next start deletes what pg_upgrade had linked when its node died, and the copies of a dry run.
// A complete upgraded directory stays: an election may choose it.
func TestInterruptedUpgrade(t *testing.T) {
	for _, complete := range []bool{false, true} {
		p := withDataVersion(t, "17")
		made := []string{p.upgradeDir()}
		var want []string
		var err error
		if complete {
			want, err = made, p.dir.SetAlternate(datadir.Alternate{Path: p.upgradeDir()})
		} else {
			copied, upgraded := p.dryRunDirs()
			made, err = append(made, copied, upgraded), p.dir.SetPlan(datadir.Plan{Kind: datadir.PlanRewind, Step: datadir.StepRewind, Garbage: true})
		}
		table := p.dataFile("16385")
		err = errors.Join(err, os.WriteFile(table, []byte("rows"), 0o600))
		for _, dir := range made {
			err = errors.Join(err, os.Mkdir(dir, 0o700), os.Link(table, filepath.Join(dir, "16385")))
		}
		if err := errors.Join(err, p.Recover(t.Context())); err != nil {
			t.Fatal(err)
		}
		if got, _ := filepath.Glob(p.opt.DataDir + ".*"); !slices.Equal(got, want) || !fsinfo.HasEntry(table) {
			t.Errorf("complete %t: beside the data there are %q, want %q; the table is there: %t", complete, got, want, fsinfo.HasEntry(table))
		}
	}
}

// TestDropForgetsPreparedUpgrade: other data may then take the place of the empty directory, and must not pass for it.
func TestDropForgetsPreparedUpgrade(t *testing.T) {
	p := withDataVersion(t, "17")
	p.upgrade.prepared = &preparedUpgrade{Upgrade: &major.Upgrade{New: p.upgradeDir()}}
	if err := p.DropAlternateDataDir(); err != nil || p.upgrade.unused() != nil {
		t.Errorf("the upgrade is still prepared, or: %v", err)
	}
}

// TestUpgradeAfterAKill: pg_upgrade refuses data that was not shut down cleanly, or has a prepared transaction. The
// data must not be marked as garbage in that case.
func TestUpgradeAfterAKill(t *testing.T) {
	for state, want := range map[wal.DBState]string{wal.StateInProduction: "did not shut down in time", wal.StateShutDown: "a transaction is prepared"} {
		p := withDataVersion(t, "17")
		p.upgrade.prepared = &preparedUpgrade{Upgrade: &major.Upgrade{Old: p.opt.DataDir}}
		if err := errors.Join(os.Mkdir(p.dataFile("global"), 0o700), os.WriteFile(p.dataFile("global/pg_control"), pgtest.ControlFile(uint32(state)), 0o600),
			os.Mkdir(p.dataFile("pg_twophase"), 0o700), os.WriteFile(p.dataFile("pg_twophase/000002E9"), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		if _, err := p.Upgrade(t.Context(), 2); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: the error is %v", state, err)
		}
		if plan, err := p.dir.Plan(); err != nil || plan.Garbage {
			t.Errorf("%s: the plan is %+v, %v", state, plan, err)
		}
	}
}

func archiveOf(t *testing.T, name string, size int64) *tar.Reader {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	err := w.WriteHeader(&tar.Header{Name: name, Size: size})
	_, errBody := w.Write(bytes.Repeat([]byte("x"), int(size)))
	if err := errors.Join(err, errBody, w.Close()); err != nil {
		t.Fatal(err)
	}
	return tar.NewReader(&b)
}

func TestCatalogExtractorStaysInside(t *testing.T) {
	above := t.TempDir()
	dir, outside := filepath.Join(above, "copy"), filepath.Join(above, "outside")
	if err := errors.Join(os.Mkdir(dir, 0o700), os.Symlink(above, filepath.Join(dir, "link"))); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"../outside", outside, "link/outside"} {
		if err := (&catalogExtractor{}).unpack(archiveOf(t, name, 1), dir, ""); err == nil || fsinfo.HasEntry(outside) {
			t.Fatalf("%s was extracted: %v", name, err)
		}
	}
}

// TestCatalogExtractorLeavesHoles: a large table has its length in the copy, and takes no disk space.
func TestCatalogExtractorLeavesHoles(t *testing.T) {
	const size = 8 * largeTable
	dir := t.TempDir()
	path := filepath.Join(dir, "base/5/16385")
	if err := (&catalogExtractor{}).unpack(archiveOf(t, "base/5/16385", size), dir, ""); err != nil {
		t.Fatal(err)
	}
	var got syscall.Stat_t
	if err := syscall.Stat(path, &got); err != nil || got.Size != size || got.Blocks*512 >= largeTable {
		t.Errorf("%d bytes in %d blocks, %v", got.Size, got.Blocks, err)
	}
}

// TestLocksAdvice: in Postgres 19 the same max_locks_per_transaction holds half as many locks.
func TestLocksAdvice(t *testing.T) {
	if got := locksAdvice("100", 18, 19); !strings.Contains(got, "max_locks_per_transaction = 200") {
		t.Errorf("from 18 to 19: %q", got)
	}
	if got := locksAdvice("", 18, 19) + locksAdvice("100", 14, 18); got != "" {
		t.Errorf("with the default, or before 19: %q", got)
	}
}
