// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/replication/slotguard"
	"github.com/pgquorum/pgquorum/pgctl/replication/slots"
	"github.com/pgquorum/pgquorum/pgctl/replication/upstream"
	"github.com/pgquorum/pgquorum/pgctl/server/pgconfig"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// A logical replication slot exists only on the primary, so a failover would cut off its consumer. From Postgres 17,
// standbys can keep copies of failover slots, by the slot sync worker. This file runs periodically on every node:
//
//   - The primary makes consumers wait for standbys (synchronized_standby_slots), so that they see nothing that a
//     failover could lose. It makes failover slots of the others (logical_convert.go), records all their names
//     (logical_lost.go), and reports which slots would survive a failover.
//   - A standby runs the worker while there is something to copy or to drop, removes slots from its own time as
//     primary, and reports the copies that are not usable yet.

// LogicalSlotSpec is the input of MaintainLogicalSlots.
type LogicalSlotSpec struct {
	Primary bool
	Slots   []string // on a standby: the primary's logical slots that are to survive a failover; on a primary: those that some standby lacks
	Names   []string // on a primary: the standbys that commits wait for, and
	Awaited []string // the slots of those that logical consumers wait for
}

// LogicalSlotStatus is the state of the logical slots.
type LogicalSlotStatus struct {
	Keep, End []string // on a primary: the slots that are to survive, and the others
	Unready   []string // on a standby: those that would not survive if it won
	Advice    []string
	Problems  cluster.Problems // on a primary: slots that were lost
	Decoding  bool             // wal_level allows logical slots
	Dormant   bool             // but there is none, and the first one will write WAL to turn logical decoding on
}

// MaintainLogicalSlots maintains the users' logical slots, so that their consumers continue after a failover (PROTOCOL
// 12.7 to 12.10).
func (p *Postgres) MaintainLogicalSlots(ctx context.Context, c LogicalSlotSpec) (LogicalSlotStatus, error) {
	found, err := p.maintainLogicalSlots(ctx, c)
	if err != nil {
		return LogicalSlotStatus{}, fmt.Errorf("keep logical slots: %w", err)
	}
	return found, nil
}

func (p *Postgres) maintainLogicalSlots(ctx context.Context, c LogicalSlotSpec) (out LogicalSlotStatus, err error) {
	have, err := p.listLogicalSlots(ctx, &out)
	if err != nil {
		return out, err
	}
	if c.Primary {
		err = p.maintainPrimarySlots(ctx, c, have, &out)
		return out, err
	}
	if err := slotguard.Release(ctx, slotServer{p, forMonitoring}); err != nil {
		return out, err
	}
	for _, name := range slots.StaleOnStandby(c.Slots, have, p.major()) {
		if _, err := p.queryPooled(ctx, forMonitoring, "SELECT pg_drop_replication_slot("+conf.QuoteLiteral(name)+")"); err != nil {
			return out, err
		}
		p.opt.Log.Info("dropped a logical slot left from this node's time as primary", "slot", name)
	}
	out.Unready, out.Advice = slots.NotFailoverReady(c.Slots, have)
	// Only now: a slot of the same name would make the slot sync worker exit, and Postgres starts the next one 10 s
	// later. Only that worker can drop a synchronized slot, so it runs until the last one is gone. But it cannot run once
	// the primary has turned logical decoding off; the copies are then invalid, and hold nothing back.
	needsWorker := func(s slots.Logical) bool { return s.Copy && s.Lost != "wal_level_insufficient" }
	copies := pgmajors.FailoverSlots.In(p.major()) && (len(c.Slots) > 0 || slices.ContainsFunc(have, needsWorker))
	if err = p.config.ApplyLogicalSettings(p.logicalSettings(c, copies)); err == nil && copies {
		err = p.wakeSlotSync(ctx)
	}
	return out, errors.Join(err, p.releaseSlotXmin(ctx, 0))
}

// listLogicalSlots also notes in out whether there can be any.
func (p *Postgres) listLogicalSlots(ctx context.Context, out *LogicalSlotStatus) (have []slots.Logical, err error) {
	rows, err := p.queryPeriodic(ctx, forMonitoring, slots.LogicalSQL, "SHOW wal_level")
	if err != nil {
		return nil, err
	}
	for _, r := range rows[0] {
		have = append(have, slots.ParseLogical(r))
	}
	level := rows[1][0][0]
	out.Decoding = conf.AllowsLogicalSlots(p.major(), level)
	out.Dormant = out.Decoding && level != "logical" && !slices.ContainsFunc(have, func(s slots.Logical) bool { return s.Lost == "" })
	return have, nil
}

// maintainPrimarySlots is the primary's part. It adds what it finds to out.
func (p *Postgres) maintainPrimarySlots(ctx context.Context, c LogicalSlotSpec, have []slots.Logical, out *LogicalSlotStatus) error {
	if err := p.config.ApplyLogicalSettings(p.logicalSettings(c, false)); err != nil {
		return err
	}
	lost, err := p.slotGuard.Maintain(ctx, slotServer{p, forMonitoring})
	if err != nil {
		return err
	}
	out.Problems = lost.Problems()
	p.converter.convert(ctx, p, have)
	out.Keep, out.End, out.Advice = slots.ClassifyOnPrimary(have, p.major())
	out.Advice = append(out.Advice, p.databases.advice()...)
	// Some standby still lacks a copy of a slot that is in use.
	if slices.ContainsFunc(have, func(s slots.Logical) bool { return s.Active && slices.Contains(c.Slots, s.Name) }) {
		// A synchronized slot starts at a running-transactions record, and Postgres writes one only every 15 s.
		if _, err := p.queryPooled(ctx, forMonitoring, "SELECT pg_log_standby_snapshot()"); err != nil {
			return err
		}
	}
	// The physical slot of a member that has long been absent must not hold back VACUUM.
	return p.releaseSlotXmin(ctx, absentXminRetention)
}

// logicalSettings sends the slot sync worker to template1 if database postgres is gone.
func (p *Postgres) logicalSettings(c LogicalSlotSpec, copies bool) pgconfig.LogicalSettings {
	return pgconfig.LogicalSettings{Primary: c.Primary, Names: c.Names, Awaited: c.Awaited, Copies: copies, InTemplate: p.databases.mainGone()}
}

// wakeSlotSync makes the slot sync worker poll now. By itself it sleeps for up to 30 s, and the consumer receives again
// whatever was not synchronized when the primary dies. If no worker runs, a new connection prompts the postmaster to
// start one.
func (p *Postgres) wakeSlotSync(ctx context.Context) error {
	found, err := upstream.SignalSlotSync(p.Pid(), syscall.SIGHUP)
	if err == nil && !found {
		_, err = p.execFresh(ctx, "wake", "SELECT")
	}
	return err
}
