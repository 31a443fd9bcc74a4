// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestContractCorrections: with each of these settings, no standby could be made or pgquorum could not log in
// (PROTOCOL 12.2.e).
func TestContractCorrections(t *testing.T) {
	needs.Declare(t, needs.Postgres14)
	w := newTestCluster(t)
	a, b, c := w.initPrimary("a", 0xa), w.node("b", 0xb), w.node("c", 0xc)
	w.sql(a, "CREATE TABLE t (x int)")
	w.must(errors.Join(a.Kill(), a.Gone(w.ctx)))
	included := "unix_socket_permissions = 0\npost_auth_delay = 6\nssl_min_protocol_version = TLSv1\nssl_max_protocol_version = TLSv1\n"
	if a.major() < 17 {
		included += "db_user_namespace = on\n"
	} else {
		included += "transaction_timeout = 1\n"
	}
	for name, text := range map[string]string{
		"postgresql.conf": "include 'more.conf'\n", "more.conf": included, "postgresql.auto.conf": "max_wal_senders = 0x1\nmax_replication_slots = '1'\n",
	} {
		w.must(os.WriteFile(a.dataFile(name), []byte(text), 0o600))
	}
	var err error
	a.config.Args, err = conf.ParseArgs(slices.Concat(a.opt.ServerArgs, []string{"-k", "@" + filepath.Base(w.dir), "-N", "4", "--wal-sender-timeout=1"}))
	w.must(err)
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	w.must(a.Start(ctx, StartSpec{}))
	w.ensureSlots(a, activeMember(b.inc), activeMember(c.inc))
	for _, n := range []*node{b, c} {
		w.must(n.Clone(ctx, a.source(), 0, nil))
		w.must(n.Start(ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
		w.follow(n, a, n.name+".e1")
	}
}

// TestContractSessionDefaults: settings that break every session do not break a clone (PROTOCOL 12.2.e). On Postgres 14,
// a missing library of the whole server does: the error names it, and the clone works once the setting is repaired.
func TestContractSessionDefaults(t *testing.T) {
	needs.Declare(t, needs.Postgres14)
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	w.sql(a, "ALTER DATABASE template1 SET session_preload_libraries = missing_too")
	settings := "session_preload_libraries = missing\n"
	if a.major() >= 17 {
		settings += "transaction_timeout = '2s'\n"
	}
	w.must(errors.Join(a.Kill(), a.Gone(w.ctx), os.WriteFile(a.dataFile("postgresql.auto.conf"), []byte(settings), 0o600)))
	w.must(os.Remove(a.dataFile("pgquorum.settings"))) // as in adopted data: there is nothing to fall back to
	w.must(a.Start(w.ctx, StartSpec{}))
	env, err := b.sourceEnv(a.source(), "test")
	w.must(err)
	const timeout = "SELECT coalesce(current_setting('transaction_timeout', true), '0')"
	ordinary := toolSpec{name: "psql", env: env, args: []string{"-Xc", timeout, "service=" + sourceService + " dbname=" + mainDB}}
	if _, err := b.runTool(w.ctx, ordinary); err == nil || !strings.Contains(err.Error(), "missing") { // a WAL sender may load no library
		t.Fatal("the settings do no harm")
	}
	for _, want := range []bool{true, false} {
		if changed, err := a.EnsureRoles(w.ctx); err != nil || changed != want {
			t.Fatalf("the role is changed: %t, want %t (%v)", changed, want, err)
		}
	}
	for _, db := range []string{mainDB, templateDB} {
		if got, err := b.querySource(w.ctx, db, env, timeout); err != nil || strings.TrimSpace(got) != "0" {
			t.Fatalf("in %s, transaction_timeout is %q (%v)", db, got, err)
		}
	}
	w.ensureSlots(a, activeMember(b.inc))
	if a.major() < 15 { // its physical WAL senders load the server's libraries, and read no settings of a role
		if err := b.Clone(w.ctx, a.source(), 0, nil); err == nil || !strings.Contains(err.Error(), `"missing"`) {
			t.Fatalf("the clone does not name the library: %v", err)
		}
		_, err := a.execFresh(w.ctx, "test", "ALTER SYSTEM RESET session_preload_libraries")
		w.must(errors.Join(err, a.Reload()))
		w.waitFor("the library is no longer loaded", func() bool {
			_, err := b.runTool(w.ctx, toolSpec{name: "psql", env: env, args: []string{"-Xc", "IDENTIFY_SYSTEM", "service=" + sourceService + " replication=true"}})
			return err == nil
		})
	}
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
}

// TestContractReservedPort: a port of ours in a configuration file is refused by name.
func TestContractReservedPort(t *testing.T) {
	w := newTestCluster(t)
	a := w.node("a", 0xa)
	w.initOrCopy(a)
	w.must(os.WriteFile(a.dataFile("postgresql.auto.conf"), []byte("port = '7432'\n"), 0o600))
	a.config.Args.Settings, a.opt.ReservedPorts = nil, map[int]string{7432: "PGQUORUM_RAFT_PORT"}
	if err := a.Start(w.ctx, StartSpec{}); err == nil || !strings.Contains(err.Error(), "PGQUORUM_RAFT_PORT") || a.Running() {
		t.Fatalf("Start returned %v", err)
	}
}

// TestContractInitWithoutStandbys: the configuration of another cluster names standbys, and the first start has none.
func TestContractInitWithoutStandbys(t *testing.T) {
	w := newTestCluster(t)
	a, file := w.node("a", 0xa), filepath.Join(w.dir, "theirs.conf")
	w.must(os.WriteFile(file, []byte("synchronous_standby_names = 'replica1'\n"), 0o600))
	a.opt.ServerArgs = append(a.opt.ServerArgs, "-c", "config_file="+file)
	a.opt.Env = append(a.opt.Env, "POSTGRES_DB=shop")
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	w.must(a.Init(ctx))
}

func TestOverrideIsUndone(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("n", 0xd)
	w.must(n.Apply(w.ctx, Settings{SyncNames: []string{"x"}, SyncK: 1}))
	for _, q := range []string{"ALTER SYSTEM SET synchronous_standby_names = ''", "ALTER SYSTEM SET work_mem = '5MB'"} {
		if _, err := n.execFresh(w.ctx, "test", q); err != nil {
			t.Fatal(err)
		}
	}
	w.sql(n, "SELECT pg_reload_conf()")
	w.waitFor("the override shows", func() bool { return n.CheckSettings(w.ctx) != nil })
	undone, err := n.UndoOverrides(w.ctx)
	if err != nil || len(undone) != 1 {
		t.Fatalf("undone %v, %v", undone, err)
	}
	w.waitFor("the override is undone", func() bool { return n.CheckSettings(w.ctx) == nil })
	if got := w.sql(n, "SHOW work_mem")[0][0]; got != "5MB" {
		t.Errorf("work_mem is %s", got)
	}
	checkPassword(w, n)
	lockedRole(w, n)
}

// TestContractConfigErrors: a line with which Postgres would not start is reported at once, and one that only needs a
// restart is not. With an error in pg_hba.conf a start works, also if the log goes elsewhere.
func TestContractConfigErrors(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	with := func(file, line string) (undo func()) {
		old, err := os.ReadFile(file)
		w.must(errors.Join(err, os.WriteFile(file, []byte(string(old)+line+"\n"), 0o600)))
		return func() { w.must(os.WriteFile(file, old, 0o600)) }
	}
	for line, want := range map[string]string{"work_men = 8MB": "unrecognized", "work_mem = 8 MB": "syntax error", "max_files_per_process = 4G": "could not be applied",
		"Work_Mem = 64mb": "could not be applied", "wal_buffers = 1MB": "", "default_text_search_config = 'of.another_database'": ""} {
		undo := with(a.dataFile("postgresql.conf"), line)
		if why, err := a.ReplicationBlocker(w.ctx, nil); err != nil || !strings.Contains(why, want) || want == "" && why != "" {
			t.Errorf("%s: %q, %v", line, why, err)
		}
		undo()
		if why, err := a.ReplicationBlocker(w.ctx, nil); err != nil || why != "" {
			t.Errorf("without %s: %q, %v", line, why, err)
		}
	}
	for _, line := range []string{"", "host all all 10.0.0.0/8 scram-sha256"} {
		with(a.config.UserFile("pg_hba.conf"), line)
		_, err := a.RefreshHBA()
		w.must(err)
		_, err = a.CheckHBA(w.ctx)
		w.must(err)
	}
	_, err := a.Stop(w.ctx, StopSpec{})
	w.must(err)
	with(a.dataFile("postgresql.conf"), "logging_collector = on")
	w.must(a.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
}

// TestContractSourceSettings: what was set on the source by ALTER SYSTEM comes with a clone. The clone still uses its
// own upstream and quorum settings (PROTOCOL 8.2).
func TestContractSourceSettings(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	for _, s := range []string{"primary_conninfo = 'host=evil'", "primary_slot_name = 'other'", "synchronous_standby_names = ''", "work_mem = '5MB'"} {
		w.alterSystem(a, s)
	}
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	rows, err := b.execFresh(w.ctx, "test", `SELECT current_setting('primary_conninfo'), current_setting('primary_slot_name'),
		current_setting('synchronous_standby_names') <> '', current_setting('work_mem'), current_setting('config_file')`)
	w.must(err)
	if r := rows[0]; r[0] != "service=pgquorum dbname=postgres" || r[1] != cluster.SlotName(b.inc) || r[2] != "t" || r[3] != "5MB" || r[4] != b.confFile("postgresql.conf") {
		t.Errorf("%q", r)
	}
	w.follow(b, a, "b.e1")
}

// TestCustomFileLocations: a configuration written for a single server, such as that of supabase/postgres, has its own file
// locations. The server starts on our data, with the rules for clients from there, and finds nothing wrong with any
// line.
func TestCustomFileLocations(t *testing.T) {
	w := newTestCluster(t)
	n := w.node("n", 0x10)
	dir := filepath.Join(w.dir, "etc")
	w.must(os.Mkdir(dir, 0o700))
	for name, text := range map[string]string{
		"postgresql.conf": fmt.Sprintf("data_directory = '/nowhere'\nhba_file = '%[1]s/pg_hba.conf'\nident_file = '%[1]s/pg_ident.conf'\n", dir),
		"pg_hba.conf":     "local all all trust\nhost all nobody 192.0.2.7/32 reject\n", "pg_ident.conf": "",
	} {
		w.must(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	n.opt.ServerArgs = append(n.opt.ServerArgs, "-c", "config_file="+filepath.Join(dir, "postgresql.conf"))
	var err error
	n.config.Args, err = conf.ParseArgs(n.opt.ServerArgs)
	w.must(err)
	w.must(n.Init(w.ctx))
	w.must(n.Prepare(w.ctx))
	w.must(n.Start(w.ctx, StartSpec{}))
	got := w.sql(n, "SELECT current_setting('data_directory'), (SELECT count(*) FROM pg_file_settings WHERE error IS NOT NULL), "+
		"(SELECT count(*) FROM pg_hba_file_rules WHERE address = '192.0.2.7')")
	if want := "[[" + n.opt.DataDir + " 0 1]]"; fmt.Sprint(got) != want {
		t.Errorf("the server has %v, not %s", got, want)
	}
}
