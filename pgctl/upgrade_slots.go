// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/replication/slots"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/major"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/slotupgrade"
)

// A major upgrade should not cost the consumers of logical replication their slots. A slot cannot read the old
// version's WAL afterwards, so it is created again at the start of the upgraded data. That skips nothing only if its
// consumer has confirmed every change, and the upgrade is refused otherwise. The slots are checked twice: while the
// server still runs, when a refusal costs no outage, and after its shutdown, when the answer is final.

// preparedUpgrade is an upgrade on the primary, which takes its logical slots along (PROTOCOL 20.12).
type preparedUpgrade struct {
	*major.Upgrade
	p         *Postgres
	databases map[uint32]string
	slots     []slotupgrade.Slot
}

// surveySlots refuses, while the server still runs, what would end the upgrade later. A consumer that is connected gets its
// last changes during the shutdown.
func (u *preparedUpgrade) surveySlots(ctx context.Context) (err error) {
	out, err := u.p.queryPooled(ctx, forUrgent, `SELECT oid, datname FROM pg_database;
		SELECT slot_name, confirmed_flush_lsn - '0/0', f - '0/0', ('x' || left(pg_walfile_name(f), 8))::bit(32)::int8
		FROM pg_replication_slots, pg_current_wal_flush_lsn() f WHERE slot_type = 'logical' AND NOT active`)
	if err != nil {
		return err
	}
	u.databases = map[uint32]string{}
	for _, row := range out[0] {
		u.databases[uint32(parseUint(row[0]))] = row[1]
	}
	if u.slots, err = slotupgrade.Read(u.Old); err != nil {
		return err
	}
	for _, s := range u.slots {
		if i := slices.IndexFunc(out[1], func(r row) bool { return r[0] == s.Name }); i >= 0 {
			row := out[1][i]
			s.Confirmed = cluster.LSN(parseUint(row[1]))
			if err := s.Check(ctx, u.Old, cluster.Position{LSN: cluster.LSN(parseUint(row[2])), Timeline: cluster.Timeline(parseUint(row[3]))}); err != nil {
				return err
			}
		}
	}
	return nil
}

// tryPlugins has the new version load the output plugins, on the empty data directory. The dry run's copy has no slots.
func (u *preparedUpgrade) tryPlugins(ctx context.Context) error {
	var script strings.Builder
	for _, s := range u.slots {
		script.WriteString(s.CreateSQL() + s.DropSQL())
	}
	if script.Len() == 0 {
		return nil
	}
	var settings []string
	for _, s := range u.Settings {
		settings = append(settings, s.Name+"="+s.Value)
	}
	return u.runOnNew(ctx, "template1", script.String(), settings...)
}

// checkSlots reads the slots of the stopped server, whose WAL ends at end.
func (u *preparedUpgrade) checkSlots(ctx context.Context, end cluster.Position) (err error) {
	if u.slots, err = slotupgrade.Read(u.Old); err != nil {
		return err
	}
	for _, s := range u.slots {
		if u.databases[s.Database] == "" {
			return fmt.Errorf("the database of the logical replication slot %s was created meanwhile: try again", s.Name)
		}
		if err := s.Check(ctx, u.Old, end); err != nil {
			return err
		}
	}
	return nil
}

// run removes the logical slots from the old data, runs pg_upgrade --link, and creates them in the new data. That uses
// up the old data. The new data is durable only after Sync.
func (u *preparedUpgrade) run(ctx context.Context, t cluster.Timeline) (err error) {
	for _, name := range slots.LogicalOnDisk(u.Old) {
		err = errors.Join(err, os.RemoveAll(filepath.Join(u.Old, "pg_replslot", name)))
	}
	if err == nil {
		err = u.Link(ctx, t)
	}
	if err != nil {
		return err
	}
	scripts := map[string]string{}
	for _, s := range u.slots {
		scripts[u.databases[s.Database]] += s.CreateSQL()
	}
	for database, script := range scripts {
		if err := u.runOnNew(ctx, database, script, "config_file="+u.ConfigFile()); err != nil {
			return err
		}
	}
	return durable.Remove(filepath.Join(u.New, "postmaster.opts"))
}

// runOnNew uses a single-user server, which runs no trigger and no worker.
func (u *preparedUpgrade) runOnNew(ctx context.Context, database, script string, settings ...string) error {
	args := []string{"--single", "-D", u.New}
	for _, s := range append(settings, "wal_level=logical", "max_replication_slots="+strconv.Itoa(len(u.slots)), "exit_on_error=on") {
		args = append(args, "-c", s)
	}
	if _, err := u.p.runTool(ctx, toolSpec{name: filepath.Join(u.NewBin, "postgres"), args: append(args, "--", database), env: u.p.envWithUserName(), input: script}); err != nil {
		return fmt.Errorf("create the logical replication slots with postgres %d: %w", u.Major, err)
	}
	return nil
}
