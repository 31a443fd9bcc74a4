// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgctl/replication/xactstatus"
	"github.com/pgquorum/pgquorum/pgctl/server/logfilter"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// An election relies on knowing which standbys have acknowledged every commit. So a change of synchronous_standby_names
// counts only once it is settled, and a reload is not enough for that (PROTOCOL 3.3):
//
//  1. Wait until a new session shows the list, and end the older WAL senders, which may still release commits by the
//     old.
//  2. If the list was empty, checkpoint twice: commits do not wait before the checkpointer has seen the change.
//  3. If commits were asynchronous, wait for the statements that began before, which still commit that way.
//  4. Write a barrier, a commit that waits for the listed standbys. When it returns, they have all earlier WAL too.

// SettleSpec describes a change of synchronous_standby_names.
type SettleSpec struct {
	FromZero  bool // commits waited for no standby before (PROTOCOL 3.3.e)
	FromAsync bool // sessions may still run with synchronous_commit=local (PROTOCOL 3.3.f)
	NoBarrier bool // commits wait for no standby from now on, or the mode is async
}

// Settle returns once every later commit waits for the standbys of the last applied settings, and these have
// acknowledged a barrier written after that (PROTOCOL 3.3.a (2) and (3)). It may be retried after an error.
// show is told which statements it waits for.
func (p *Postgres) Settle(ctx context.Context, spec SettleSpec, show func(string)) (cluster.LSN, error) {
	loaded, err := p.config.AwaitSettings(ctx)
	if err != nil {
		return 0, fmt.Errorf("settle: %w", err)
	}
	s, err := evenIfFull(p.connect)(ctx, "settle", nil)
	if err != nil {
		return 0, fmt.Errorf("settle: %w", err)
	}
	defer s.close()
	if err := terminateStaleSenders(ctx, s, loaded, &p.ending); err != nil {
		return 0, fmt.Errorf("settle: %w", err)
	}
	if spec.FromZero {
		if _, err := s.query(ctx, "CHECKPOINT; CHECKPOINT"); err != nil {
			return 0, fmt.Errorf("settle: %w", err)
		}
	}
	if spec.FromAsync {
		if err := awaitStatements(ctx, s, show); err != nil {
			return 0, fmt.Errorf("settle: wait for running statements: %w", err)
		}
	}
	commit := "on"
	if spec.NoBarrier {
		commit = "local"
	}
	return p.writeBarrier(ctx, settleBarrier, commit)
}

// terminateStaleSenders terminates every WAL sender that is older than the reload, because each has its own copy of
// synchronous_standby_names. Those of a base backup or a rewind have a name that is in no list, and may stay.
func terminateStaleSenders(ctx context.Context, s *session, loaded string, ending *logfilter.Window) error {
	defer ending.Open()()
	return poll.Until(ctx, 2*time.Millisecond, func() (bool, error) {
		out, err := s.query(ctx, `SELECT pg_terminate_backend(pid) FROM pg_stat_replication
			WHERE backend_start < '`+loaded+`'::timestamptz AND state <> 'backup'
			AND NOT (application_name = 'pg_basebackup' AND sync_priority = 0)
			AND NOT (application_name ~ '^`+rewindApp+`[0-9a-f]+$' AND state = 'startup')`)
		return err == nil && len(out[0]) == 0, err
	})
}

// earlierStatementsSQL finds the clients that may still commit with the settings from before a reload. The start of our
// session is the bound, because the postmaster signals its children only after pg_conf_load_time. Without track_activities,
// any client that is not idle counts.
const earlierStatementsSQL = `SELECT coalesce(string_agg(pid::text, ', ' ORDER BY pid), '') FROM pg_stat_activity
	WHERE backend_type = 'client backend' AND usename IS DISTINCT FROM '` + conf.LocalRole + `'
	AND (state IN ('active', 'fastpath function call') AND query_start < (SELECT backend_start FROM pg_stat_get_activity(pg_backend_pid()))
		OR state = 'disabled' AND (wait_event IS DISTINCT FROM 'ClientRead' OR backend_xid IS NOT NULL OR backend_xmin IS NOT NULL))`

// awaitStatements waits until each client has been seen outside such a statement (PROTOCOL 3.3.f).
func awaitStatements(ctx context.Context, s *session, show func(string)) error {
	defer show("")
	left := ""
	return poll.Until(ctx, 20*time.Millisecond, func() (bool, error) {
		out, err := s.query(ctx, earlierStatementsSQL+left)
		if err != nil || out[0][0][0] == "" {
			return err == nil, err
		}
		if now := " AND pid IN (" + out[0][0][0] + ")"; now != left {
			left = now
			show(fmt.Sprintf("waiting for statements that began in async mode (pid %.200s)", out[0][0][0]))
		}
		return false, nil
	})
}

// settleBarrier names the session of Settle's barrier.
const settleBarrier = "barrier"

// maxBarriers limits how many barriers may wait at once. Each is a session.
const maxBarriers = 3

// openBarrierSession opens a session whose commits may wait forever. maxBarriers applies to each name.
func (p *Postgres) openBarrierSession(ctx context.Context, name, commit string) (*session, error) {
	out, err := p.queryPooled(ctx, forMonitoring, "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgquorum_"+name+"' AND usename = '"+conf.LocalRole+"'")
	if err != nil {
		return nil, err
	}
	// A backend that waits for standbys does not notice that we have gone, so retries would use up the connection
	// slots.
	if n := out[0][0][0]; len(n) > 1 || n > fmt.Sprint(maxBarriers) {
		return nil, fmt.Errorf("%s earlier ones still wait for standbys", n)
	}
	connect := p.connect
	if name == settleBarrier {
		connect = evenIfFull(connect)
	}
	// pgx cancels a statement that runs out of time. In the log, that warning would count as a client's (PROTOCOL 3.7.a).
	return connect(ctx, name, map[string]string{"synchronous_commit": commit, "client_min_messages": "warning", "log_min_messages": "error"})
}

// writeBarrier commits a transaction that waits for the synchronous standbys. It emits a transactional logical message,
// which takes a transaction ID and writes WAL; an ID alone would not wait.
func (p *Postgres) writeBarrier(ctx context.Context, name, commit string) (cluster.LSN, error) {
	b, err := p.openBarrierSession(ctx, name, commit)
	if err != nil {
		return 0, fmt.Errorf("write barrier: %w", err)
	}
	defer b.close()
	out, err := b.commitOwn(ctx, "SELECT pg_logical_emit_message(true, '"+cluster.MessagePrefix+"', 'barrier')")
	if err != nil {
		return 0, fmt.Errorf("write barrier: %w", err)
	}
	// When the wait is cancelled, Postgres reports success with a warning: the message is in our WAL, but no standby
	// has acknowledged it.
	if w := b.warning.Load(); w != nil {
		return 0, fmt.Errorf("write barrier: %s", *w)
	}
	return cluster.ParseLSN(out[0][0][0])
}

// XactStatus reports whether a transaction was committed, for a client that has lost its connection during COMMIT
// (PROTOCOL 17). The answer is valid only if this primary still serves afterwards.
func (p *Postgres) XactStatus(ctx context.Context, id cluster.TransactionID) (cluster.XactStatus, error) {
	ask := func(ctx context.Context, sql string) ([][]string, error) {
		out, err := p.queryPooled(ctx, forMonitoring, sql)
		return lastResult(out), err
	}
	barrier := func(ctx context.Context) error {
		commit := p.config.SyncCommit()
		_, err := p.writeBarrier(ctx, "fate", commit)
		return err
	}
	find := func(t cluster.Timeline, end cluster.LSN, text string) (wal.Found, error) {
		return wal.FindMessage(p.opt.DataDir, t, end, cluster.MessagePrefix, text)
	}
	// The lookup can query Postgres, search the WAL for a logical message, and wait for the standbys by a barrier.
	return xactstatus.Lookup(ctx, xactstatus.Params{Ask: ask, Find: find, Barrier: barrier}, id)
}

// Replication gives gateways the progress of synchronous replication, in the session of their password lookups.
func (p *Postgres) Replication() xactstatus.Replication {
	return xactstatus.Replication{Async: p.config.SyncCommit() == "local", Ask: func(ctx context.Context, sql string) ([][]string, error) {
		out, err := p.queryForGateway(ctx, sql)
		return lastResult(out), err
	}}
}
