// SPDX-License-Identifier: Apache-2.0

package slotupgrade

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/replication/slots"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// Upgraded data begins with a WAL of its own, so a logical slot cannot keep its position. It can be created again at
// the start of that WAL, but its consumer would never get the changes that it had not confirmed by then. So an upgrade
// reads the slots from their files, checks in the old WAL that no such change exists, and only then drops and recreates
// them (PROTOCOL 20.12).

// Slot is a persistent logical slot.
type Slot struct {
	Name, Plugin                string
	Database                    uint32
	Confirmed                   cluster.LSN // exact only after a shutdown
	TwoPhase, Failover, Invalid bool
}

// stateFile is the layout of a slot's file from Postgres 17 on.
type stateFile struct {
	_, _, Version, _ uint32
	Name             [64]byte
	Database         uint32
	Persistency      uint32 // zero: persistent
	_                [16]byte
	Invalidated, _   uint32
	Confirmed, _     uint64
	TwoPhase         bool
	Plugin           [64]byte
	_, Failover      bool
}

const stateVersion = 5

// Read lists the slots of a data directory.
func Read(pgdata string) (all []Slot, err error) {
	for _, name := range slots.LogicalOnDisk(pgdata) {
		text, err := os.ReadFile(filepath.Join(pgdata, "pg_replslot", name, "state"))
		if err != nil {
			return nil, err
		}
		var s stateFile
		if _, err := binary.Decode(text, binary.NativeEndian, &s); err != nil || s.Version != stateVersion {
			return nil, fmt.Errorf("the logical replication slot %s would be lost, because only those of Postgres 17 or later are upgraded: "+
				"drop it, and resynchronize its consumer afterwards", name)
		}
		plugin, _, _ := bytes.Cut(s.Plugin[:], []byte{0})
		if s.Persistency == 0 {
			all = append(all, Slot{name, string(plugin), s.Database, cluster.LSN(s.Confirmed), s.TwoPhase, s.Failover, s.Invalidated != 0})
		}
	}
	return all, nil
}

// Check fails if the consumer would miss changes on data that begins at end.
func (s Slot) Check(ctx context.Context, pgdata string, end cluster.Position) error {
	if s.Invalid {
		return fmt.Errorf("the logical replication slot %s is invalid: drop it, and resynchronize its consumer", s.Name)
	}
	switch unread, err := wal.Decodable(ctx, pgdata, s.Database, s.Confirmed, end); {
	case err != nil:
		return fmt.Errorf("check the logical replication slot %s: %w", s.Name, err)
	case unread:
		return fmt.Errorf("the consumer of the logical replication slot %s has not confirmed all changes: "+
			"start it, or stop the writes until it has caught up, or drop the slot", s.Name)
	}
	return nil
}

// CreateSQL creates the slot at the end of the WAL.
func (s Slot) CreateSQL() string {
	return fmt.Sprintf("SELECT pg_catalog.pg_create_logical_replication_slot(%s, %s, false, %t, %t)\n",
		conf.QuoteLiteral(s.Name), conf.QuoteLiteral(s.Plugin), s.TwoPhase, s.Failover)
}

// DropSQL drops it.
func (s Slot) DropSQL() string {
	return "SELECT pg_catalog.pg_drop_replication_slot(" + conf.QuoteLiteral(s.Name) + ")\n"
}
