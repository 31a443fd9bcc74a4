// SPDX-License-Identifier: Apache-2.0

package pgremote

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A "standby cluster" is a set of nodes that each follow a server outside the cluster. These are the requests that they
// make of that server besides streaming: where its WAL ends, the slots that retain WAL for them, and whether a node can
// still catch up or be rewound.

// Replicate opens a replication connection.
func (u URL) Replicate(ctx context.Context, h Host) (*Session, error) { return u.connect(ctx, h, "") }

// Identity is what a server tells a standby about itself.
type Identity struct {
	System  cluster.SystemID
	End     cluster.Position // of its flushed WAL
	History cluster.History  // of that timeline
	Standby bool
}

// Identify asks a replication connection. The history of before is reused if the timeline is the same.
func (s *Session) Identify(ctx context.Context, before Identity) (id Identity, err error) {
	row, err := s.row(ctx, "IDENTIFY_SYSTEM", 3)
	if err != nil {
		return id, err
	}
	system, badSystem := strconv.ParseUint(row[0], 10, 64)
	timeline, badTimeline := strconv.ParseUint(row[1], 10, 32)
	end, badEnd := cluster.ParseLSN(row[2])
	if err := errors.Join(badSystem, badTimeline, badEnd); err != nil {
		return id, fmt.Errorf("identify the server: %w", err)
	}
	id = Identity{System: cluster.SystemID(system), End: cluster.Position{Timeline: cluster.Timeline(timeline), LSN: end}, History: before.History}
	id.Standby = s.conn.ParameterStatus("in_hot_standby") == "on"
	switch {
	case timeline == 1:
		id.History = nil
	case id.System != before.System || id.End.Timeline != before.End.Timeline:
		if row, err = s.row(ctx, "TIMELINE_HISTORY "+strconv.FormatUint(timeline, 10), 2); err == nil {
			id.History, err = wal.ParseHistory(id.End.Timeline, []byte(row[1]))
		}
	}
	return id, err
}

// Slot is a replication slot of a standby cluster.
type Slot struct {
	Name   string
	From   cluster.LSN // where the WAL begins that it retains; zero: it retains none
	Active bool
}

// Slots lists the slots of standby clusters on a server.
func (u URL) Slots(ctx context.Context, h Host) (all []Slot, err error) {
	s, err := u.connect(ctx, h, u.Database)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	rows, err := s.query(ctx, "SELECT slot_name, restart_lsn, active FROM pg_replication_slots WHERE starts_with(slot_name, '"+cluster.FollowSlotPrefix+"')")
	for _, r := range rows {
		from, _ := cluster.ParseLSN(r[1])
		all = append(all, Slot{r[0], from, r[2] == "t"})
	}
	return all, err
}

// CreateSlot creates a physical slot, unless it exists.
func (s *Session) CreateSlot(ctx context.Context, name string) error {
	_, err := s.query(ctx, "CREATE_REPLICATION_SLOT "+name+" PHYSICAL RESERVE_WAL")
	switch sqlState(err) {
	case "42710": // duplicate_object
		return nil
	case "53400", "55000":
		return errors.New("it has no replication slot left: raise max_replication_slots there by one for each node here, and restart it")
	}
	return err
}

// CanRewind reports whether the role has what pg_rewind needs on a server, and that has a checkpoint on its timeline.
func (u URL) CanRewind(ctx context.Context, h Host, t cluster.Timeline) bool {
	s, err := u.connect(ctx, h, "postgres")
	if err != nil {
		return false
	}
	defer s.Close()
	row, err := s.row(ctx, fmt.Sprintf("SELECT bool_and(has_function_privilege(f, 'execute')) AND (pg_control_checkpoint()).timeline_id = %d FROM %s", t, RewindFunctions), 1)
	return err == nil && row[0] == "t"
}

// RewindFunctions is a table f of the functions that pg_rewind calls on its source.
const RewindFunctions = `unnest(ARRAY['pg_catalog.pg_ls_dir(text, boolean, boolean)', 'pg_catalog.pg_stat_file(text, boolean)',
	'pg_catalog.pg_read_binary_file(text)', 'pg_catalog.pg_read_binary_file(text, bigint, bigint, boolean)']) f`

// HasRemoved reports whether a server says that it no longer has the WAL at a position.
func (u URL) HasRemoved(ctx context.Context, h Host, at cluster.Position) bool {
	s, err := u.Replicate(ctx, h)
	if err != nil {
		return false
	}
	defer s.Close()
	s.conn.Frontend().Send(&pgproto3.Query{String: fmt.Sprintf("START_REPLICATION %s TIMELINE %d", at.LSN, at.Timeline)})
	for err = s.conn.Frontend().Flush(); err == nil; {
		var m pgproto3.BackendMessage
		switch m, err = s.conn.ReceiveMessage(ctx); m := m.(type) {
		case *pgproto3.ErrorResponse:
			return m.Code == "58P01" // undefined_file
		case *pgproto3.CopyData:
			if len(m.Data) > 0 && m.Data[0] == 'w' {
				return false
			}
		}
	}
	return sqlState(err) == "58P01"
}

// DropSlot drops a slot, if it exists.
func (s *Session) DropSlot(ctx context.Context, name string) error {
	if _, err := s.query(ctx, "DROP_REPLICATION_SLOT "+name); sqlState(err) != "42704" { // undefined_object
		return err
	}
	return nil
}
