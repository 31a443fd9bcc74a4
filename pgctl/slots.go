// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
	"github.com/pgquorum/pgquorum/pgctl/replication/slots"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// Any node may become the primary, and must then have the WAL that each of the others still needs. Postgres does not
// replicate physical slots, so every node keeps one for every member, and advances those that nobody streams from by
// what their members have reported. A slot that retains too much for an absent member is dropped, so that the disk does
// not fill up. A member's slot is named after its incarnation, the identity of its volume.

// slotLock serializes the creation and removal of replication slots.
type slotLock struct{ mu sync.Mutex }

// codeSlotInUse is the SQLSTATE for a slot that has become active.
const codeSlotInUse = "55006"

// createSlotSQL creates a slot unless it exists. Hold slotLock.mu while it runs: the check and the creation are not
// atomic.
func createSlotSQL(name string) string {
	return "SELECT pg_create_physical_replication_slot(" + conf.QuoteLiteral(name) + `, true)
		WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = ` + conf.QuoteLiteral(name) + ")"
}

// EnsureSlots creates, advances and drops physical slots, so that WAL is retained for the other members
// (PROTOCOL 12.4). Package slots decides what is needed. It returns how much WAL is retained for absent members.
func (p *Postgres) EnsureSlots(ctx context.Context, members []cluster.SlotTarget) ([]cluster.RetainedWAL, error) {
	kept, err := p.ensureSlots(ctx, p.withArchiveSlot(members))
	if err != nil {
		return nil, fmt.Errorf("ensure slots: %w", err)
	}
	return kept, nil
}

func (p *Postgres) ensureSlots(ctx context.Context, members []cluster.SlotTarget) ([]cluster.RetainedWAL, error) {
	s, err := p.acquireSession(ctx, forMonitoring)
	if err != nil {
		return nil, err
	}
	defer p.sessions.release(forMonitoring, s)
	out, err := s.queryPrepared(ctx, `SELECT slot_name, active, restart_lsn, wal_status = 'lost'
		FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary`,
		`SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END`)
	if err != nil {
		return nil, err
	}
	space, err := p.Space()
	if err != nil {
		p.opt.Log.Debug("disk space is not known", "err", err) // then no slot is dropped for retaining too much WAL
	}
	var have []slots.Slot
	for _, r := range out[0] {
		have = append(have, slots.Slot{Name: r[0], Active: r[1] == "t", Restart: parseLSN(r[2]), Lost: r[3] == "t"})
	}
	steps, kept := slots.Plan(have, members, parseLSN(out[1][0][0]), space)
	for _, x := range steps {
		sql := map[slots.Action]string{
			slots.Make: createSlotSQL(x.Slot), slots.Drop: "SELECT pg_drop_replication_slot(" + conf.QuoteLiteral(x.Slot) + ")",
			slots.Advance: fmt.Sprintf("SELECT pg_replication_slot_advance(%s, '%s')", conf.QuoteLiteral(x.Slot), x.To),
		}[x.Act]
		// 55006: the slot became active, so its member advances it. 55000: there is nothing to advance to. 53400:
		// max_replication_slots is reached. That must not fail the start of this node: TerminateSender refuses the member
		// that has none.
		p.slotLock.mu.Lock()
		_, err := s.query(ctx, sql)
		p.slotLock.mu.Unlock()
		if err != nil && !slices.Contains([]string{"55006", "55000", "22023", "53400"}, sqlState(err)) {
			return nil, err
		}
		// Kept is set only for a slot that is dropped because it retains too much.
		if k := x.Kept; k != nil && err == nil {
			p.opt.Log.Warn("wal is no longer retained for a member: it used too much disk space", "slot", x.Slot,
				"kept_mb", k.Bytes>>20, "most_mb", k.Most>>20, "free_mb", space.Free>>20)
		}
	}
	return kept, nil
}

// leftSlotGrace outlasts a follower's move to this node: it creates its slot here while it still streams from the other member.
const leftSlotGrace = 10 * time.Second

// DropLeftSlots drops the slots of standby clusters that have been unused here, and in use on another member, for
// leftSlotGrace (PROTOCOL 23.16). Call it in each round, because one without a name starts that time again.
func (p *Postgres) DropLeftSlots(ctx context.Context, fedElsewhere []string) error {
	var left []row
	if len(fedElsewhere) > 0 {
		out, err := p.queryPeriodic(ctx, forMonitoring, "SELECT slot_name FROM pg_replication_slots "+
			"WHERE slot_type = 'physical' AND NOT active AND starts_with(slot_name, '"+cluster.FollowSlotPrefix+"')")
		if err != nil {
			return fmt.Errorf("list the slots of standby clusters: %w", err)
		}
		left = slices.DeleteFunc(out[0], func(r row) bool { return !slices.Contains(fedElsewhere, r[0]) })
	}
	for name, since := range p.leftSlots.observe(left, time.Now()) {
		if time.Since(since) < leftSlotGrace {
			continue
		}
		out, err := p.queryPooled(ctx, forMonitoring, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots "+
			"WHERE NOT active AND slot_name = "+conf.QuoteLiteral(name))
		if err != nil {
			return fmt.Errorf("drop the slot %s: %w", name, err)
		}
		if len(out[0]) > 0 {
			p.opt.Log.Info("dropped the slot of a standby cluster's node, which streams from another member now", "slot", name)
		}
	}
	return nil
}

// absentXminRetention is how long an absent standby may hold back VACUUM on the primary.
const absentXminRetention = 10 * time.Minute

// idleSlots remembers since when slots have been inactive, which Postgres tells only from version 17 on.
type idleSlots struct {
	mu    sync.Mutex
	since map[string]time.Time // replaced, never changed
}

// observe takes a row for each inactive slot, which begins with its name, and forgets the other slots.
func (s *idleSlots) observe(rows []row, now time.Time) map[string]time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	since := map[string]time.Time{}
	for _, r := range rows {
		since[r[0]] = cmp.Or(s.since[r[0]], now)
	}
	s.since = since
	return since
}

// releaseSlotXmin clears the xmin of the slots of members that have been absent for the given time, so that VACUUM can
// remove dead rows. When such a member returns, it synchronizes the affected logical slots again. A standby must retain
// no dead rows: an xmin from its time as primary would reach the new primary by hot standby feedback, forever (PROTOCOL
// 12.4).
func (p *Postgres) releaseSlotXmin(ctx context.Context, absence time.Duration) error {
	out, err := p.queryPeriodic(ctx, forMonitoring, `SELECT slot_name, CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END
		FROM pg_replication_slots s WHERE slot_type = 'physical' AND NOT active AND coalesce(s.xmin, catalog_xmin) IS NOT NULL`)
	if err != nil {
		return err
	}
	since := p.idleSlots.observe(out[0], time.Now())
	for _, r := range out[0] {
		if !cluster.IsSlotName(r[0]) || time.Since(since[r[0]]) < absence {
			continue
		}
		if err := basebackup.ReleaseSlotXmin(ctx, p.Local(), r[0], parseLSN(r[1])); err != nil && sqlState(err) != codeSlotInUse {
			return err
		}
		p.opt.Log.Info("released the slot xmin of a member that does not stream from here", "slot", r[0])
	}
	return nil
}
