// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestWaits: conditions that would silently block a cluster are reported, and an absent member does not fill the
// others' disks.
func TestWaits(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	shared := harness.Share(t, harness.Options{Disk: harness.SmallDisk, Args: []string{"-c", "wal_keep_size=0"},
		Env: map[string]string{"POSTGRES_INITDB_ARGS": "--wal-segsize=16"}}) // absentStandby counts in segments
	shared.Run("unauthenticated clients exhaust WAL senders", exhaustWALSenders)
	shared.Run("a record that no standby can replay", unreplayable)
	shared.Run("a member that is away, and small disks", absentStandby)
	shared.Finish()
}

// TestCommitTimeout: no standby receives WAL. A waiting commit ends with an error, and new writes are refused until
// replication resumes (PROTOCOL 3.6).
func TestCommitTimeout(t *testing.T) {
	needs.Declare(t, needs.Long)
	const timeout = 5 * time.Second
	c := harness.NewScenarioCluster(harness.StartIdleCluster(t, harness.Options{
		Env: map[string]string{"PGQUORUM_COMMIT_TIMEOUT": timeout.String()},
	}))
	p := c.AwaitRedundancy().Primary
	_, err := c.SQL(c.Ctx, p, "create table t (n int)")
	c.Must(err)
	_, err = c.Exec(c.Ctx, p, "pgquorum pause") // or the others would take over after 10 s
	c.Must(errors.Join(err, c.Cut(c.Ctx, "replication", p)))
	if _, err = c.SQL(c.Ctx, p, "insert into t values (1)"); err == nil || !strings.Contains(err.Error(), "already committed locally") {
		t.Fatalf("the commit that waited: %v", err)
	}
	if _, err = c.SQL(c.Ctx, p, "insert into t values (2)"); err == nil || !strings.Contains(err.Error(), "read-only transaction") {
		t.Fatalf("the next one: %v", err)
	}
	c.Must(c.Heal(c.Ctx))
	c.Must(c.Poll(c.Ctx, "writes to come back", func(ctx context.Context) error {
		_, err := c.SQL(ctx, p, "insert into t values (3)")
		return err
	}))
}

// unreplayable makes replay fail at one record on every standby, so that commits block. The status names the record,
// and the cluster recovers once it can be replayed.
func unreplayable(tc *harness.Cluster) {
	p := tc.PrimaryNode()
	oid, err := tc.SQL(tc.Ctx, p, "select oid from pg_database where datname = 'second'")
	tc.Must(err)
	onStandbys := func(command string) {
		for _, n := range tc.Standbys(p) {
			_, err := tc.Exec(tc.Ctx, n, fmt.Sprintf("%s $PGDATA/base/%s/unreadable", command, oid))
			tc.Must(err)
		}
	}
	onStandbys("install -m 0 /dev/null") // a missing directory would not do: the replay of any change in that database makes it again
	_, err = tc.Exec(tc.Ctx, p, `PGOPTIONS="-c synchronous_commit=local" psql -XqU postgres -c "create database third template second strategy file_copy"`)
	tc.Must(err)
	record := "for Database/CREATE_FILE_COPY"
	tc.WaitOutput(p, "pgquorum status", "no standby acknowledges", 0)
	tc.WaitOutput(p, "pgquorum status", record, 0)
	tc.WaitOutput(p, "pgquorum health --ready", record, 1)
	tc.WaitOutput(p, "pgquorum health", "", 0)
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(cancelCommit(ctx, tc, p))
	tc.WaitOutput(p, `exec 3<>/dev/tcp/127.0.0.1/8008; printf 'GET /primary HTTP/1.0\r\n\r\n' >&3; cat <&3`, "200 OK", 0)
	onStandbys("rm -f")
	tc.WaitSettled("the record can be replayed")
	tc.WaitOutput(p, "pgquorum health --ready", "", 0)
}

// cancelCommit cancels a commit that waits for synchronous replication. The client sees success, so the status and a
// metric must report the risk.
func cancelCommit(ctx context.Context, tc *harness.Cluster, p string) error {
	told := make(chan error, 1)
	go func() {
		_, err := tc.SQL(ctx, p, "create table cancelled ()")
		told <- err
	}()
	err := docker.Wait(ctx, "the commit to wait", func(ctx context.Context) error {
		n, err := tc.SQL(ctx, p, "select count(pg_cancel_backend(pid)) from pg_stat_activity where wait_event = 'SyncRep' and query = 'create table cancelled ()'")
		if err == nil && n != "1" {
			err = fmt.Errorf("%s wait", n)
		}
		return err
	})
	if err = errors.Join(err, <-told); err != nil {
		return err
	}
	return docker.Wait(ctx, "the status and a metric to tell of it", func(ctx context.Context) error {
		text, err := tc.Exec(ctx, p, `exec 3<>/dev/tcp/127.0.0.1/8008 && printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3 && grep ^`+harness.CancelledWaits+` <&3; pgquorum status`)
		all := strings.Join(strings.Fields(text), " ")
		if err == nil && (strings.HasPrefix(all, harness.CancelledWaits+" 0 ") || !strings.Contains(all, "yet: a failover now would lose it")) {
			err = errors.New(text)
		}
		return err
	})
}

// absentStandby freezes a standby until the others stop retaining WAL for it. It rejoins by itself, with a clone.
func absentStandby(tc *harness.Cluster) {
	p := tc.PrimaryNode()
	away, other := tc.Standbys(p)[0], tc.Standbys(p)[1]
	c := tc.ContainerOf(away)
	tc.Must(c.Pause(tc.Ctx))
	write := func(mb int) {
		for range mb / 16 {
			_, err := tc.SQL(tc.Ctx, p, "select pg_logical_emit_message(false, '', ''), pg_switch_wal()")
			tc.Must(err)
		}
	}
	write(64)
	tc.WaitOutput(p, "pgquorum status", away+": ", 0)
	tc.WaitOutput(p, "pgquorum status", "MB of WAL retained for it, at most 120 MB", 0)
	write(96)
	tc.WaitOutput(p, "pgquorum status", "no WAL is retained for it", 0)
	for _, n := range []string{p, other} {
		harness.WaitLog(tc.T, tc.ContainerOf(n), "wal is no longer retained for a member", 1)
	}
	_, err := tc.SQL(tc.Ctx, p, "checkpoint")
	tc.Must(err)
	tc.Must(c.Unpause(tc.Ctx))
	tc.WaitSettled("the member is back")
	if !strings.Contains(harness.Logs(tc.T, c), harness.CloneRule) {
		tc.T.Errorf("%s did not clone: the WAL that it needed was there", away)
	}
}
