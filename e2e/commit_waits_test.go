// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestWaits: conditions that would silently block a cluster are reported, and an absent member does not fill the
// others' disks.
func TestWaits(t *testing.T) {
	tc := startCluster(t, clusterOptions{project: "pgq-waits", port: 25481, disk: smallDisk, args: []string{"-c", "wal_keep_size=0"},
		env: map[string]string{"POSTGRES_INITDB_ARGS": "--wal-segsize=16"}}) // absentStandby counts in segments
	tc.runSteps([]step{
		{"unauthenticated clients exhaust WAL senders", exhaustWALSenders},
		{"a record that no standby can replay", unreplayable},
		{"a member that is away, and small disks", absentStandby},
	})
	tc.stopAndVerify()
}

// TestCommitTimeout: no standby receives WAL. A waiting commit ends with an error, and new writes are refused until
// replication resumes (PROTOCOL 3.6).
func TestCommitTimeout(t *testing.T) {
	onlyVariants(t)
	const timeout = 5 * time.Second
	c := &scenarioCluster{stepTimeout: stepLimit, testCluster: startIdleCluster(t, clusterOptions{
		project: "pgq-commit-timeout", port: 26291, env: map[string]string{"PGQUORUM_COMMIT_TIMEOUT": timeout.String()},
	})}
	p := c.waitRedundant(stepLimit).Primary
	_, err := c.sql(c.ctx, p, "create table t (n int)")
	c.must(err)
	_, err = c.exec(c.ctx, p, "pgquorum pause") // or the others would take over after 10 s
	c.must(errors.Join(err, c.Cut(c.ctx, "replication", p)))
	if _, err = c.sql(c.ctx, p, "insert into t values (1)"); err == nil || !strings.Contains(err.Error(), "already committed locally") {
		t.Fatalf("the commit that waited: %v", err)
	}
	if _, err = c.sql(c.ctx, p, "insert into t values (2)"); err == nil || !strings.Contains(err.Error(), "read-only transaction") {
		t.Fatalf("the next one: %v", err)
	}
	c.must(c.Heal(c.ctx))
	c.must(c.poll(c.ctx, "writes to come back", func(ctx context.Context) error {
		_, err := c.sql(ctx, p, "insert into t values (3)")
		return err
	}))
}

// unreplayable makes replay fail at one record on every standby, so that commits block. The status names the record,
// and the cluster recovers once it can be replayed.
func unreplayable(tc *testCluster) {
	p := tc.primary()
	oid, err := tc.sql(tc.ctx, p, "select oid from pg_database where datname = 'second'")
	tc.must(err)
	onStandbys := func(command string) {
		for _, n := range tc.standbys(p) {
			_, err := tc.exec(tc.ctx, n, fmt.Sprintf("%s $PGDATA/base/%s/unreadable", command, oid))
			tc.must(err)
		}
	}
	onStandbys("install -m 0 /dev/null") // a missing directory would not do: the replay of any change in that database makes it again
	_, err = tc.exec(tc.ctx, p, `PGOPTIONS="-c synchronous_commit=local" psql -XqU postgres -c "create database third template second strategy file_copy"`)
	tc.must(err)
	record := "for Database/CREATE_FILE_COPY"
	tc.waitOutput(p, "pgquorum status", "no standby acknowledges", 0)
	tc.waitOutput(p, "pgquorum status", record, 0)
	tc.waitOutput(p, "pgquorum health --ready", record, 1)
	tc.waitOutput(p, "pgquorum health", "", 0)
	ctx, cancel := tc.withTimeout(time.Minute)
	defer cancel()
	tc.must(tc.cancelCommit(ctx, p))
	tc.waitOutput(p, `exec 3<>/dev/tcp/127.0.0.1/8008; printf 'GET /primary HTTP/1.0\r\n\r\n' >&3; cat <&3`, "200 OK", 0)
	onStandbys("rm -f")
	tc.waitSettled("the record can be replayed", time.Minute)
	tc.waitOutput(p, "pgquorum health --ready", "", 0)
}

// cancelCommit cancels a commit that waits for synchronous replication. The client sees success, so the status and a
// metric must report the risk.
func (tc *testCluster) cancelCommit(ctx context.Context, p string) error {
	told := make(chan error, 1)
	go func() {
		_, err := tc.sql(ctx, p, "create table cancelled ()")
		told <- err
	}()
	err := docker.Wait(ctx, "the commit to wait", func(ctx context.Context) error {
		n, err := tc.sql(ctx, p, "select count(pg_cancel_backend(pid)) from pg_stat_activity where wait_event = 'SyncRep' and query = 'create table cancelled ()'")
		if err == nil && n != "1" {
			err = fmt.Errorf("%s wait", n)
		}
		return err
	})
	if err = errors.Join(err, <-told); err != nil {
		return err
	}
	return docker.Wait(ctx, "the status and a metric to tell of it", func(ctx context.Context) error {
		text, err := tc.exec(ctx, p, `exec 3<>/dev/tcp/127.0.0.1/8008 && printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3 && grep ^`+cancelledWaits+` <&3; pgquorum status`)
		all := strings.Join(strings.Fields(text), " ")
		if err == nil && (strings.HasPrefix(all, cancelledWaits+" 0 ") || !strings.Contains(all, "yet: a failover now would lose it")) {
			err = errors.New(text)
		}
		return err
	})
}

// absentStandby freezes a standby until the others stop retaining WAL for it. It rejoins by itself, with a clone.
func absentStandby(tc *testCluster) {
	p := tc.primary()
	away, other := tc.standbys(p)[0], tc.standbys(p)[1]
	c := tc.container(away)
	tc.must(c.Pause(tc.ctx))
	write := func(mb int) {
		for range mb / 16 {
			_, err := tc.sql(tc.ctx, p, "select pg_logical_emit_message(false, '', ''), pg_switch_wal()")
			tc.must(err)
		}
	}
	write(64)
	tc.waitOutput(p, "pgquorum status", away+": ", 0)
	tc.waitOutput(p, "pgquorum status", "MB of WAL retained for it, at most 120 MB", 0)
	write(96)
	tc.waitOutput(p, "pgquorum status", "no WAL is retained for it", 0)
	for _, n := range []string{p, other} {
		waitLog(tc.t, tc.container(n), "wal is no longer retained for a member", 1)
	}
	_, err := tc.sql(tc.ctx, p, "checkpoint")
	tc.must(err)
	tc.must(c.Unpause(tc.ctx))
	tc.waitSettled("the member is back", time.Minute)
	if !strings.Contains(logs(tc.t, c), cloneRule) {
		tc.t.Errorf("%s did not clone: the WAL that it needed was there", away)
	}
}
