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

// TestWaits: what would stop a cluster silently is said, and one member's absence does not fill the disks of the others.
func TestWaits(t *testing.T) {
	w := startWorld(t, setup{project: "pgq-waits", port: 25481, disk: smallDisk, args: []string{"-c", "wal_keep_size=0"},
		env: map[string]string{"POSTGRES_INITDB_ARGS": "--wal-segsize=16"}}) // absent counts in segments
	w.steps([]step{
		{"strangers at Postgres' door", crowded},
		{"a record that no standby can replay", unreplayable},
		{"a member that is away, and small disks", absent},
	})
	w.finish()
}

// TestCommitTimeout: no standby gets WAL. A commit that waits ends with an error, new writes are refused, and they come back by themselves (PROTOCOL 3.6).
func TestCommitTimeout(t *testing.T) {
	onlyVariants(t)
	const timeout = 5 * time.Second
	c := &containers{most: stepLimit, world: quietWorld(t, setup{
		project: "pgq-commit-timeout", port: 26291, env: map[string]string{"PGQUORUM_COMMIT_TIMEOUT": timeout.String()},
	})}
	p := c.redundant(stepLimit).Primary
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

// unreplayable makes every standby's Postgres end at one record, so that no commit returns. That is said with the record,
// and ends by itself when the standbys can replay it.
func unreplayable(w *world) {
	p := w.primary()
	oid, err := w.sql(w.ctx, p, "select oid from pg_database where datname = 'second'")
	w.must(err)
	onStandbys := func(command string) {
		for _, n := range w.standbys(p) {
			_, err := w.exec(w.ctx, n, fmt.Sprintf("%s $PGDATA/base/%s/unreadable", command, oid))
			w.must(err)
		}
	}
	onStandbys("install -m 0 /dev/null") // a missing directory would not do: the replay of any change in that database makes it again
	_, err = w.exec(w.ctx, p, `PGOPTIONS="-c synchronous_commit=local" psql -XqU postgres -c "create database third template second strategy file_copy"`)
	w.must(err)
	record := "for Database/CREATE_FILE_COPY"
	w.tells(p, "pgquorum status", "no standby acknowledges", 0)
	w.tells(p, "pgquorum status", record, 0)
	w.tells(p, "pgquorum health --ready", record, 1)
	w.tells(p, "pgquorum health", "", 0)
	ctx, cancel := w.limit(time.Minute)
	defer cancel()
	w.must(w.cancelCommit(ctx, p))
	w.tells(p, `exec 3<>/dev/tcp/127.0.0.1/8008; printf 'GET /primary HTTP/1.0\r\n\r\n' >&3; cat <&3`, "200 OK", 0)
	onStandbys("rm -f")
	w.settle("the record can be replayed", time.Minute)
	w.tells(p, "pgquorum health --ready", "", 0)
}

// cancelCommit has a client cancel its commit while it waits. The client is told that it is committed, and operators are told the truth.
func (w *world) cancelCommit(ctx context.Context, p string) error {
	told := make(chan error, 1)
	go func() {
		_, err := w.sql(ctx, p, "create table cancelled ()")
		told <- err
	}()
	err := docker.Wait(ctx, "the commit to wait", func(ctx context.Context) error {
		n, err := w.sql(ctx, p, "select count(pg_cancel_backend(pid)) from pg_stat_activity where wait_event = 'SyncRep' and query = 'create table cancelled ()'")
		if err == nil && n != "1" {
			err = fmt.Errorf("%s wait", n)
		}
		return err
	})
	if err = errors.Join(err, <-told); err != nil {
		return err
	}
	return docker.Wait(ctx, "the status and a metric to tell of it", func(ctx context.Context) error {
		text, err := w.exec(ctx, p, `exec 3<>/dev/tcp/127.0.0.1/8008 && printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3 && grep ^`+cancelledWaits+` <&3; pgquorum status`)
		all := strings.Join(strings.Fields(text), " ")
		if err == nil && (strings.HasPrefix(all, cancelledWaits+" 0 ") || !strings.Contains(all, "yet: a failover now would lose it")) {
			err = errors.New(text)
		}
		return err
	})
}

// tells waits until a command in a node's container says something, and ends with a code.
func (w *world) tells(node, command, want string, code int) {
	w.t.Helper()
	ctx, cancel := w.limit(time.Minute)
	defer cancel()
	w.must(docker.Wait(ctx, fmt.Sprintf("%s to say %q and end with %d", command, want, code), func(ctx context.Context) error {
		res, err := w.container(node).Exec(ctx, "bash", "-c", command)
		text := strings.Join(strings.Fields(res.Stdout+res.Stderr), " ")
		if err == nil && (res.Code != code || !strings.Contains(text, want)) {
			err = fmt.Errorf("exit code %d: %s", res.Code, text)
		}
		return err
	}))
}

// smallDisk is the size of each volume in MB: a member that is away may keep 120 of it.
const smallDisk = 600

// absent freezes a standby until the others have given up the WAL that it would need. It comes back by itself, as a clone.
func absent(w *world) {
	p := w.primary()
	away, other := w.standbys(p)[0], w.standbys(p)[1]
	c := w.container(away)
	w.must(c.Pause(w.ctx))
	write := func(mb int) {
		for range mb / 16 {
			_, err := w.sql(w.ctx, p, "select pg_logical_emit_message(false, '', ''), pg_switch_wal()")
			w.must(err)
		}
	}
	write(64)
	w.tells(p, "pgquorum status", away+": ", 0)
	w.tells(p, "pgquorum status", "MB of WAL are kept for it, at most 120 MB", 0)
	write(96)
	w.tells(p, "pgquorum status", "no WAL is kept for it", 0)
	for _, n := range []string{p, other} {
		waitLog(w.t, w.container(n), "wal is not kept for a member any more", 1)
	}
	_, err := w.sql(w.ctx, p, "checkpoint")
	w.must(err)
	w.must(c.Unpause(w.ctx))
	w.settle("the member is back", time.Minute)
	if !strings.Contains(logs(w.t, c), clones) {
		w.t.Errorf("%s did not clone: the WAL that it needed was there", away)
	}
}
