// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/replication/slotguard"
	"github.com/pgquorum/pgquorum/pgctl/replication/slots"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// The SQL behind package slotguard, which makes the consumer of a lost logical slot fail (PROTOCOL 12.10.a). Its record of
// the slots' names is a setting of the local role: that is in a shared catalog, and ends with the role when the data
// leaves the cluster.

const slotRecordSetting = "pgquorum.logical_slots"

// slotListingSQL returns the slots, and then the record.
var slotListingSQL = []string{
	`SELECT slot_name, slot_type = 'logical', restart_lsn IS NULL AND wal_status IS NULL FROM pg_get_replication_slots() WHERE NOT temporary`,
	`SELECT split_part(setting, '=', 2) FROM pg_db_role_setting, unnest(setconfig) setting
	WHERE setdatabase = 0 AND setrole = to_regrole('` + conf.LocalRole + `') AND split_part(setting, '=', 1) = '` + slotRecordSetting + `'`,
}

// validSlotName is what Postgres accepts. A record with anything else, which only a superuser can write, must not keep
// clients out.
var validSlotName = regexp.MustCompile(`^[a-z0-9_]{1,63}$`)

// GuardLostSlots creates a placeholder for each logical slot that this primary has lost. Call it before each admission of
// clients. heard are those that the last primary's status has named.
func (p *Postgres) GuardLostSlots(ctx context.Context, heard []string) error {
	if err := p.slotGuard.Admit(ctx, slotServer{p, forUrgent}, heard); err != nil {
		return fmt.Errorf("guard lost logical slots: %w", err)
	}
	return nil
}

// GiveUpSlots lets the next primary do without placeholders for the logical slots of this one. Call it right before Stop.
func (p *Postgres) GiveUpSlots(ctx context.Context) error {
	if err := p.slotGuard.GiveUp(ctx, slotServer{p, forUrgent}); err != nil {
		return fmt.Errorf("give up logical slots: %w", err)
	}
	return nil
}

// slotServer is a slotguard.Server in one of the pooled sessions.
type slotServer struct {
	p       *Postgres
	session poolSlot
}

// marker is the file that tells a placeholder from a user's physical slot. Postgres deletes it with the slot's directory.
func (s slotServer) marker(name string) string {
	return s.p.dataFile(filepath.Join("pg_replslot", name, "pgquorum.placeholder"))
}

func (s slotServer) Run() int { return s.p.Pid() }

func (s slotServer) List(ctx context.Context) (slotguard.Listing, error) {
	out, err := s.p.queryPeriodic(ctx, s.session, slotListingSQL...)
	if err != nil {
		return slotguard.Listing{}, err
	}
	l := slotguard.Listing{Slots: map[string]slotguard.Kind{}, HasRecord: len(out[1]) > 0}
	for _, r := range out[0] {
		name, isLogical, isUnused := r[0], r[1] == "t", r[2] == "t"
		switch {
		case slots.CopiesTable(name):
		case isLogical:
			l.Slots[name] = slotguard.Logical
		case isUnused && fsinfo.HasEntry(s.marker(name)):
			l.Slots[name] = slotguard.Placeholder
		case isUnused:
			l.Slots[name] = slotguard.Unused
		default:
			l.Slots[name] = slotguard.Physical
		}
	}
	if l.HasRecord {
		l.Record = slices.DeleteFunc(strings.Fields(out[1][0][0]), func(name string) bool {
			return !validSlotName.MatchString(name) || cluster.IsSlotName(name) || slots.CopiesTable(name)
		})
		slices.Sort(l.Record)
		l.Record = slices.Compact(l.Record)
	}
	return l, nil
}

func (s slotServer) WriteRecord(ctx context.Context, names []string) error {
	// This session also monitors Postgres, so it must not wait for a lock on the role.
	_, err := s.p.queryPooled(ctx, s.session, "SET LOCAL lock_timeout = '200ms'; ALTER ROLE "+conf.LocalRole+
		" SET "+slotRecordSetting+" = "+conf.QuoteLiteral(strings.Join(names, " ")))
	return err
}

// classInsufficientResources begins the SQLSTATEs of a full disk and of an exceeded max_replication_slots.
const classInsufficientResources = "53"

func (s slotServer) CreatePlaceholder(ctx context.Context, name string) error {
	literal := conf.QuoteLiteral(name)
	_, err := s.p.queryPooled(ctx, s.session, "SELECT pg_create_physical_replication_slot("+literal+
		") WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = "+literal+" AND NOT temporary)")
	if err == nil {
		err = durable.WriteFile(s.marker(name), nil)
	}
	if strings.HasPrefix(sqlState(err), classInsufficientResources) || errors.Is(err, syscall.ENOSPC) {
		return errors.Join(slotguard.ErrNoRoom, err)
	}
	if err == nil {
		s.p.opt.Log.Warn("a logical slot was lost: a placeholder keeps its consumer from skipping changes", "slot", name)
	}
	return err
}

func (s slotServer) DropPlaceholder(ctx context.Context, name string) error {
	_, err := s.p.queryPooled(ctx, s.session, "SELECT pg_drop_replication_slot("+conf.QuoteLiteral(name)+")")
	return err
}
