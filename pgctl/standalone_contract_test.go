// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/replication/pgremote"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// TestContractRelease: killed data keeps every row and loses what the cluster has added, also at a second attempt.
func TestContractRelease(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.sql(a, "CREATE ROLE u LOGIN SUPERUSER")
	s, c := StandaloneOf(a.Postgres), w.connectAs(a, "u", "postgres", "options='-c synchronous_commit=local'")
	w.ensureSlots(a, activeMember(0xb))
	w.exec(c, `CREATE DATABASE "-o'dd ü" OWNER pgquorum_local`)
	w.exec(c, "SELECT pg_create_physical_replication_slot('mine')")
	w.exec(c, "CREATE TABLE t AS SELECT 'kept' x; ALTER TABLE t OWNER TO pgquorum_local")
	w.exec(w.connectAs(a, "u", templateDB, "options='-c synchronous_commit=local'"), "GRANT USAGE ON SCHEMA public TO pgquorum_local")
	w.exec(c, "ALTER ROLE u SET synchronous_commit = local")
	if raised, err := CommitDefaultsOf(a.Postgres).Raise(w.ctx); err != nil || !raised {
		t.Fatal(raised, err)
	}
	w.must(a.GuardLostSlots(w.ctx, []string{"lost"}))
	w.must(a.Kill())
	w.must(a.Gone(w.ctx))
	w.waitFor("the exit", func() bool { return !a.Running() })
	w.must(os.WriteFile(a.dataFile("standby.signal"), nil, 0o600)) // a restarted primary has it
	for range 2 {
		if notes, err := s.Release(w.ctx); err != nil || len(notes) != 1 || !strings.Contains(notes[0], "pg_drop_replication_slot('lost')") {
			t.Fatal(notes, err)
		}
	}
	entries, _ := os.ReadDir(a.opt.DataDir)
	for _, e := range entries {
		if strings.Contains(e.Name(), "pgquorum") || strings.HasSuffix(e.Name(), ".signal") {
			t.Errorf("%s is left", e.Name())
		}
	}
	got, err := s.run(w.ctx, "postgres", "SELECT "+answerSQL("x")+" FROM (TABLE public.t UNION SELECT slot_name::text FROM pg_replication_slots "+
		"UNION SELECT unnest(rolconfig) FROM pg_roles WHERE rolname = 'u' "+
		"UNION SELECT rolname::text FROM pg_roles WHERE rolname !~ '^pg_') a ORDER BY 1\n")
	if err != nil || !slices.Equal(got, []string{"kept", "lost", "mine", "postgres", "synchronous_commit=local", "u"}) {
		t.Error(got, err)
	}
}

// TestContractReleaseSkipsCleanDatabases: only a database that may have something of ours gets a server of its own.
func TestContractReleaseSkipsCleanDatabases(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	const local = "options='-c synchronous_commit=local'"
	c := w.connectAs(a, "postgres", "postgres", local)
	for name, statement := range map[string]string{
		"clean":     "CREATE TABLE pgquorum ()",
		"granted":   "GRANT USAGE ON SCHEMA public TO pgquorum_local",
		"extended":  "INSERT INTO pg_extension SELECT 99999, 'pgquorum', extowner, extnamespace, false, '1' FROM pg_extension",
		"rewritten": "VACUUM FULL pg_extension",
	} {
		w.exec(c, "CREATE DATABASE "+name+" TEMPLATE template0")
		w.exec(w.connectAs(a, "postgres", name, local), statement)
	}
	w.exec(w.connectAs(a, "postgres", templateDB, local), "GRANT USAGE ON SCHEMA public TO pgquorum_local") // the last server runs there
	w.must(a.Kill())
	w.must(a.Gone(w.ctx))
	w.waitFor("the exit", func() bool { return !a.Running() })
	names, hasRaised, err := StandaloneOf(a.Postgres).findRemains(w.ctx, "SELECT 'pgquorum_local'")
	names = slices.DeleteFunc(names, func(name string) bool { return name == "postgres" })
	if slices.Sort(names); err != nil || hasRaised || !slices.Equal(names, []string{"extended", "granted", "rewritten"}) {
		t.Error(names, hasRaised, err)
	}
}

// TestContractAdoptKilledData: recovery, and checksums after an interrupted attempt.
func TestContractAdoptKilledData(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	s := StandaloneOf(a.Postgres)
	w.must(a.Kill())
	w.must(a.Gone(w.ctx))
	checksums := func(mode string) error {
		_, err := a.runTool(w.ctx, toolSpec{name: "pg_checksums", args: []string{mode, "--no-sync", a.opt.DataDir}})
		return err
	}
	if checksums("--disable") == nil {
		t.Fatal("the data is shut down: the test shows nothing")
	}
	w.must(s.RecoverKilled(w.ctx, a.opt.DataDir))
	w.must(checksums("--disable"))
	ctx, cancel := context.WithCancel(w.ctx)
	defer cancel()
	err := s.EnableChecksums(ctx, func(string) { cancel() })
	c, _ := wal.ReadControl(a.opt.DataDir)
	t.Logf("the first attempt: %v, enabled: %t", err, c.DataChecksums)
	w.must(a.Gone(w.ctx))
	for range 2 {
		w.must(s.EnableChecksums(w.ctx, nil))
	}
	w.must(checksums("--check"))
}

// TestContractChecksumsLeaveOtherFiles: pg_checksums does not run on data with a file that it would damage, and the
// advice does not ask for it.
func TestContractChecksumsLeaveOtherFiles(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	s, space := StandaloneOf(a.Postgres), filepath.Join(w.dir, "space")
	w.must(os.Mkdir(space, 0o700))
	c := w.connectAs(a, "postgres", "postgres", "options='-c synchronous_commit=local'")
	w.exec(c, "CREATE TABLESPACE s LOCATION '"+space+"'")
	w.exec(c, "CREATE TABLE t TABLESPACE s AS SELECT i, array[i] a, point(i, i) p FROM generate_series(1, 5000) i; CREATE UNLOGGED TABLE u (i serial PRIMARY KEY)")
	for _, index := range []string{"btree (i)", "hash (i)", "brin (i)", "gin (a)", "gist (p)", "spgist (p)"} {
		w.exec(c, "CREATE INDEX ON t USING "+index)
	}
	w.exec(c, "VACUUM t")
	other := filepath.Join(filepath.Dir(a.dataFile(w.sql(a, "SELECT pg_relation_filepath('t')")[0][0])), "99999")
	enabled := func() bool {
		_, err := a.Stop(w.ctx, StopSpec{})
		w.must(err)
		if control, _ := wal.ReadControl(a.opt.DataDir); control.DataChecksums {
			_, err = a.runTool(w.ctx, toolSpec{name: "pg_checksums", args: []string{"--disable", "--no-sync", a.opt.DataDir}})
			w.must(err)
		}
		w.must(s.EnableChecksums(w.ctx, nil))
		w.must(a.Start(w.ctx, StartSpec{}))
		return w.sql(a, "SHOW data_checksums")[0][0] == "on"
	}
	w.must(os.WriteFile(other, pgtest.GarbagePage(), 0o600))
	if enabled() {
		t.Error("checksums are on")
	}
	if now, _ := os.ReadFile(other); !bytes.Equal(now, pgtest.GarbagePage()) {
		t.Error("the file was rewritten")
	}
	advice, err := s.Advice(w.ctx)
	if text := strings.Join(advice, "\n"); err != nil || !strings.Contains(text, "/99999") || strings.Contains(text, "#enable-checksums") {
		t.Errorf("the advice is %q, %v", advice, err)
	}
	w.must(os.Remove(other))
	if !enabled() {
		advice, _ = s.Advice(w.ctx)
		t.Errorf("ordinary data gets no checksums: %q", advice)
	}
}

// TestContractAlterSystemRuleFiles: the rules that ALTER SYSTEM names are in force at once and after a restart, and become
// those of the cluster and of a standby cluster.
func TestContractAlterSystemRuleFiles(t *testing.T) {
	l := newConfigLab(t)
	const rule = "host all banned 192.0.2.7/32 reject\n"
	rules, err := os.ReadFile(l.n.dataFile("pg_hba.conf"))
	l.must(err)
	l.must(os.WriteFile(l.n.dataFile("rules.conf"), append([]byte(rule), rules...), 0o600))
	l.must(os.WriteFile(l.n.dataFile("maps.conf"), []byte("staff ann postgres\n"), 0o600))
	l.alterSystem(l.n, "hba_file = '"+l.n.dataFile("rules.conf")+"'")
	l.alterSystem(l.n, "ident_file = '"+l.n.dataFile("maps.conf")+"'")
	if undone, err := l.n.UndoOverrides(l.ctx); err != nil || len(undone) > 0 {
		t.Fatalf("taken back: %v, %v", undone, err)
	}
	l.must(l.n.ReloadConfig(l.ctx))
	for _, stage := range []string{"the reload", "a restart"} {
		l.until("the rules after "+stage, func() bool {
			return strings.HasPrefix(l.value(cluster.FileHBA.Key("")), rule) && strings.Contains(l.value(cluster.FileIdent.Key("")), "staff") &&
				l.status.Version == l.state.Config().Version
		})
		if got := l.sql(l.n, "SELECT count(*) FROM pg_hba_file_rules WHERE address = '192.0.2.7'")[0][0]; got != "1" {
			t.Errorf("after %s, Postgres has the rule %s times", stage, got)
		}
		if s := l.status; len(s.Pending) > 0 || s.Own["pg_hba.conf"]+s.Invalid+s.Refused != "" {
			t.Errorf("after %s, the status is %+v", stage, s)
		}
		l.restart()
	}

	l.exec(l.connectAs(l.n, "postgres", "postgres", "options='-c synchronous_commit=local'"), "ALTER ROLE postgres PASSWORD 'secret'")
	_, err = l.n.CheckHBA(l.ctx)
	l.must(err)
	source, err := pgremote.Parse("postgres://postgres:secret@127.0.0.1/postgres")
	l.must(err)
	shown, err := source.Config(l.ctx, pgremote.Host{Name: "127.0.0.1", Port: l.n.port})
	if err != nil || !strings.HasPrefix(shown.Rules[cluster.FileHBA], rule) || !strings.Contains(shown.Rules[cluster.FileIdent], "staff") {
		t.Errorf("a standby cluster gets %q, %v", shown.Rules, err)
	}
}
