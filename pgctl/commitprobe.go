// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// Postgres releases every waiting commit up to the highest LSN that its synchronous standbys have reported, and never
// lowers that LSN. After one forged report from far in the future, commits return at once until the server stops,
// although no standby has them, and no view shows it. So the primary probes: it commits a record, and then reads what
// the standbys have flushed. The commit was early if fewer than k, the number that it should wait for, have the record.

const (
	// forgeryProof is how far apart two early commits must be. A reload can let a single one through.
	forgeryProof = time.Second
	probePause   = 50 * time.Millisecond
	maxProbes    = 100
)

// ProbeCommits reports whether commits return before k standbys have flushed them (PROTOCOL 3.8). It writes nothing unless
// a transaction has ended since its last call, so that an idle cluster stays idle.
func (p *Postgres) ProbeCommits(ctx context.Context, k int) (forged bool, err error) {
	out, err := p.queryPooled(ctx, forMonitoring, "SELECT "+nextXIDSQL)
	if err != nil || parseUint(out[0][0][0]) == p.probedXID.Load() {
		return false, err
	}
	// This session has synchronous_commit on, and its commits may wait without limit. probedXID is the next XID as the
	// last probe left it.
	s, err := p.openBarrierSession(ctx, "probe", "on")
	if err != nil {
		return false, fmt.Errorf("probe commits: %w", err)
	}
	defer s.close()
	// The first plans take longer than a standby needs.
	if _, err := s.query(ctx, "PREPARE senders AS "+p.sendersSQL()+"; EXECUTE senders"); err != nil {
		return false, fmt.Errorf("probe commits: %w", err)
	}
	var first time.Time
	for try := range maxProbes {
		early, err := p.probeOnce(ctx, s, k)
		switch {
		case err != nil:
			return false, fmt.Errorf("probe commits: %w", err)
		case first.IsZero() && early:
			first = time.Now()
		case first.IsZero() && try > 0: // a quick standby can hide one
			return false, nil
		case early && time.Since(first) >= forgeryProof:
			return true, nil
		}
		if !first.IsZero() {
			poll.Sleep(ctx, probePause)
		}
	}
	return false, nil
}

const nextXIDSQL = "pg_snapshot_xmax(pg_current_snapshot())"

// sendersSQL lists what the synchronous standbys say that they have flushed. A WAL sender records that before it releases a
// commit.
func (p *Postgres) sendersSQL() string {
	return `SELECT flush_lsn FROM pg_stat_get_wal_senders() s, pg_stat_get_activity(s.pid) a
		WHERE sync_state IN ('quorum', 'sync') AND pg_get_userbyid(a.usesysid) = ` + conf.QuoteLiteral(p.opt.ReplUser)
}

// probeOnce commits, and looks at the standbys in the same round trip.
func (p *Postgres) probeOnce(ctx context.Context, s *session, k int) (early bool, err error) {
	out, err := s.query(ctx, "BEGIN; SELECT pg_logical_emit_message(true, '"+cluster.MessagePrefix+"', 'barrier'); COMMIT; EXECUTE senders; SELECT "+nextXIDSQL)
	if err != nil {
		return false, err
	}
	if w := s.warning.Load(); w != nil { // somebody has cancelled the wait
		return false, fmt.Errorf("%s", *w)
	}
	if len(out) != 5 {
		return false, fmt.Errorf("%d results", len(out))
	}
	p.probedXID.Store(parseUint(out[4][0][0]))
	written, senders, have := parseLSN(out[1][0][0]), out[3], 0
	for _, r := range senders {
		if parseLSN(r[0]) >= written {
			have++
		}
	}
	// With fewer WAL senders, one may have acknowledged the commit and exited since.
	return len(senders) >= k && have < k, nil
}
