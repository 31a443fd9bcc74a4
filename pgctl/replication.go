// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// These are the statements with which a node keeps physical replication going: on the upstream side it clears the way
// for a member's standby, and on a standby it removes what holds up replay. Each member streams through a slot of its
// own, under an application_name that synchronous_standby_names lists, and as the cluster's replication role.

// senderPID is the PID of the WAL sender that uses a slot. It is 0 if there is none or Postgres does not respond.
func (p *Postgres) senderPID(ctx context.Context, slot string) int {
	out, err := p.queryPooled(ctx, forUrgent, "SELECT active_pid FROM pg_replication_slots WHERE slot_name = "+conf.QuoteLiteral(slot))
	if err != nil || len(out[0]) == 0 {
		return 0
	}
	return int(parseUint(out[0][0][0]))
}

// TerminateSender terminates the WAL sender that uses a slot, because one of an earlier connection would keep the
// member from using it (PROTOCOL 3.1.d). Once that is gone, it returns the flush LSN, or zero in recovery. It also
// creates the slot if it is missing: the member is about to stream, and EnsureSlots may not know a new member yet.
func (p *Postgres) TerminateSender(ctx context.Context, slot string) (flush cluster.LSN, err error) {
	// Meanwhile the filter of the server log takes terminations for our doing.
	defer p.ending.Open()()
	err = poll.Until(ctx, 2*time.Millisecond, func() (bool, error) {
		p.slotLock.mu.Lock()
		out, err := p.queryPooled(ctx, forUrgent, `SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots
			WHERE active_pid IS NOT NULL AND slot_name = `+conf.QuoteLiteral(slot)+`;
			`+createSlotSQL(slot)+`;
			SELECT CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_flush_lsn() END`)
		p.slotLock.mu.Unlock()
		if err != nil {
			return false, err
		}
		flush = parseLSN(out[2][0][0])
		return len(out[0]) == 0, nil
	})
	if err != nil {
		return 0, fmt.Errorf("terminate wal sender of %s: %w", slot, err)
	}
	return flush, nil
}

// TerminateRogueSenders terminates all WAL senders that pose as a member's. Postgres goes by application_name alone, so
// any role with REPLICATION could acknowledge commits that no member has.
func (p *Postgres) TerminateRogueSenders(ctx context.Context) error {
	_, err := p.queryPooled(ctx, forMonitoring, `SELECT pg_terminate_backend(pid) FROM pg_stat_get_wal_senders() JOIN pg_stat_get_activity(NULL) USING (pid)
		WHERE sync_state <> 'async' AND `+hasLoggedIn+` AND pg_get_userbyid(usesysid) <> '`+p.opt.ReplUser+"'")
	if err != nil {
		return fmt.Errorf("terminate rogue wal senders: %w", err)
	}
	return nil
}

// Checkpoint runs CHECKPOINT. On a standby that creates a restartpoint.
func (p *Postgres) Checkpoint(ctx context.Context) error {
	if _, err := p.execFresh(ctx, "checkpoint", "CHECKPOINT"); err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}
	return nil
}

// ResumeReplay resumes a paused replay and terminates the sessions that conflict with recovery, because Postgres starts
// a WAL receiver only after it has replayed everything (PROTOCOL 5.5.g). It returns how many it terminated.
// pg_blocking_pids does not cover the startup process, but replay waits for relation locks, so every holder of such a
// lock counts as a blocker.
func (p *Postgres) ResumeReplay(ctx context.Context) (ended int, err error) {
	rows, err := p.execFresh(ctx, "replay", `SELECT CASE WHEN pg_is_in_recovery() AND pg_is_wal_replay_paused() THEN pg_wal_replay_resume()::text END;
		WITH startup AS (SELECT pid, wait_event_type AS t, wait_event AS e FROM pg_stat_activity WHERE backend_type = 'startup'
			AND (wait_event_type = 'Lock' OR wait_event = '`+pgmajors.Nearest(p.major()).PinWait+`' OR wait_event LIKE 'RecoveryConflict%'))
		SELECT pg_terminate_backend(a.pid) FROM pg_stat_activity a, startup
		WHERE a.backend_type IN ('client backend', 'parallel worker') AND a.pid <> pg_backend_pid() AND a.usename <> '`+conf.LocalRole+`'
		AND CASE WHEN t = 'Lock' THEN a.backend_xmin IS NOT NULL OR EXISTS (SELECT FROM pg_locks w JOIN pg_locks h
				ON h.database = w.database AND h.relation = w.relation AND h.granted
				WHERE w.pid = startup.pid AND NOT w.granted AND h.pid = a.pid)
			ELSE a.backend_xmin IS NOT NULL OR a.state <> 'idle' END`)
	if err != nil {
		return 0, fmt.Errorf("resume replay: %w", err)
	}
	return len(rows), nil
}

// AwaitReplay waits until a standby has replayed all WAL that it has received. It returns at once if Postgres is not
// running.
func (p *Postgres) AwaitReplay(ctx context.Context) error {
	err := poll.Until(ctx, 5*time.Millisecond, func() (bool, error) {
		if !p.Running() {
			return true, nil
		}
		st, err := p.Observe(ctx)
		return err == nil && st.Replay >= st.Receive, err
	})
	if err != nil {
		return fmt.Errorf("wait for replay: %w", err)
	}
	return nil
}

// exitIfLimitsTooLow makes a standby exit whose replay has paused because a limit such as max_connections is lower than
// the primary's. The next start raises the limit (PROTOCOL 12.3). A replay that a user has paused stays paused.
func (p *Postgres) exitIfLimitsTooLow(ctx context.Context) error {
	c, err := wal.ReadControl(p.opt.DataDir)
	if err != nil {
		return err
	}
	out, err := p.queryPooled(ctx, forMonitoring, "SELECT name, setting FROM pg_settings WHERE name LIKE 'max%'")
	if err != nil {
		return fmt.Errorf("read the limits: %w", err)
	}
	for _, r := range out[0] {
		if need, ok := c.Limits[r[0]]; ok && int(parseUint(r[1])) < need {
			p.opt.Log.Info("postgres restarts with the primary's limits", "setting", r[0], "from", r[1], "to", need)
			_, err = p.execFresh(ctx, "replay", "SELECT pg_wal_replay_resume()") // this makes Postgres exit
			return err
		}
	}
	return nil
}
