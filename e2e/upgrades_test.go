// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// newerThan18 are marks that some minor versions of 17 put on columns, and that 18.6 does not know: pg_upgrade fails with them.
const newerThan18 = "SET allow_system_table_mods = on; UPDATE pg_attribute SET attoptions = NULL WHERE attoptions::text LIKE '%pg_attver%'"

const (
	ofVersion = "SELECT current_setting('server_version_num')::int / 10000"
	// corrupt counts the indexes whose entries are not in order. bt_index_check fails at the first.
	inOrder = `CREATE EXTENSION IF NOT EXISTS amcheck; SELECT count(bt_index_check(i.indexrelid)) > 100 FROM pg_index i
		JOIN pg_class c ON c.oid = i.indexrelid JOIN pg_am a ON a.oid = c.relam WHERE a.amname = 'btree' AND c.relpersistence = 'p' AND i.indisvalid`
)

// TestUpgradeCommand takes a cluster under a writer from Postgres 17 to 18 with one command, back, and there again (PROTOCOL 20). A first
// attempt fails in the rehearsal, and changes nothing.
func TestUpgradeCommand(t *testing.T) {
	onlyVariants(t)
	w := startWorld(t, setup{project: "pgq-major", port: 25481, image: imageOf("17")})
	for _, n := range w.Nodes() {
		_, err := w.exec(w.ctx, n, "pgquorum kit")
		w.must(err)
	}
	old := w.primary()
	_, err := w.sql(w.ctx, old, "CREATE TABLE big AS SELECT g, md5(g::text) AS m FROM generate_series(1, 200000) g; CREATE INDEX ON big (m); CREATE UNLOGGED TABLE passing AS SELECT 1 AS x")
	w.must(err)
	w.must(w.On(imageOf("18")).Up(w.ctx, w.Nodes()...))
	w.redundant(90 * time.Second)
	w.version("17")

	said, err := w.exec(w.ctx, w.Nodes()[0], "pgquorum upgrade")
	if err == nil || !strings.Contains(err.Error(), "pg_attver") {
		t.Logf("the upgrade did not fail as it does from 17.12 to 18.6: %s, %v", said, err)
	} else {
		w.version("17")
		_, err = w.sql(w.ctx, w.primary(), newerThan18)
		w.must(err)
		w.upgrades("")
	}
	w.redundant(90 * time.Second)
	w.version("18")
	if got, err := w.sql(w.ctx, w.primary(), inOrder); err != nil || got != "t" {
		t.Errorf("indexes after the upgrade: %s, %v", got, err)
	}
	w.steps([]step{step1(killPrimary)})
	w.finish()

	_, err = w.sql(w.ctx, w.primary(), "CREATE TABLE late AS SELECT 1 AS x")
	w.must(err)
	if said := w.upgrades("--undo"); !strings.Contains(said, "everything is lost that was written since the upgrade at") || !strings.Contains(said, "Nothing was done yet") {
		t.Errorf("before the way back: %s", said)
	}
	w.version("18")
	w.upgrades("--undo --may-lose-commits")
	w.redundant(90 * time.Second)
	w.version("17")
	if got, err := w.sql(w.ctx, w.primary(), "SELECT to_regclass('late') IS NULL AND (SELECT count(*) FROM big) = 200000"); err != nil || got != "t" {
		t.Errorf("after the way back: %s, %v", got, err)
	}
	w.upgrades("")
	w.redundant(90 * time.Second)
	w.version("18")
	w.upgrades("--finish")
	w.redundant(90 * time.Second)
}

func (w *world) upgrades(flags string) string {
	w.t.Helper()
	said, err := w.exec(w.ctx, w.Nodes()[1], strings.TrimSpace("pgquorum upgrade "+flags))
	w.must(err)
	last, err := w.exec(w.ctx, w.Nodes()[1], "pgquorum history | tail -1")
	w.must(err)
	w.t.Logf("pgquorum upgrade %s: %s\n%s", flags, said, last)
	return said
}

func (w *world) version(want string) {
	w.t.Helper()
	for _, n := range w.Nodes() {
		if got, err := w.sql(w.ctx, n, ofVersion); err != nil || got != want {
			w.t.Fatalf("%s runs Postgres %s, not %s: %v", n, got, want, err)
		}
	}
}

// duringUpgrade returns when pg_upgrade runs on the primary p, from Postgres 15 to 18. ended gets the outcome of the command.
func duringUpgrade(t *testing.T, project string, port int) (w *world, p string, ended chan error) {
	w = startWorld(t, setup{project: project, port: port, image: imageOf("15")})
	for _, n := range w.Nodes() {
		_, err := w.exec(w.ctx, n, "pgquorum kit")
		w.must(err)
	}
	w.must(w.On(imageOf("18")).Up(w.ctx, w.Nodes()...))
	w.redundant(90 * time.Second)
	w.version("15")

	p, ended = w.primary(), make(chan error, 1)
	go func() {
		_, err := w.exec(w.ctx, w.other(p), "pgquorum upgrade")
		ended <- err
	}()
	ctx, cancel := w.limit(3 * time.Minute)
	defer cancel()
	w.must(docker.Wait(ctx, "pg_upgrade to run in the election", func(ctx context.Context) error {
		_, err := w.exec(ctx, p, "grep -l '[-]-old-datadir' /proc/[0-9]*/cmdline") // the rehearsal was on a standby
		return err
	}))
	return w, p, ended
}

// TestLostInUpgrade kills the standby that leads raft, and with it what that has reported. The two others take writes, with the old data.
func TestLostInUpgrade(t *testing.T) {
	onlyVariants(t)
	w, p, _ := duringUpgrade(t, "pgq-lost-in-upgrade", 26391)
	st, err := w.Status(w.ctx, p)
	w.must(err)
	lost := st.Leader
	if lost == p {
		lost = w.other(p)
	}
	w.must(w.container(lost).Kill(w.ctx))
	left := slices.DeleteFunc(w.standbys(p), func(n string) bool { return n == lost })[0]
	ctx, cancel := w.limit(3 * time.Minute)
	defer cancel()
	w.must(docker.Wait(ctx, "a commit on "+left, func(ctx context.Context) error {
		_, err := w.sql(ctx, left, "SELECT pg_logical_emit_message(true, '', '') FROM txid_current()")
		return err
	}))
	w.must(w.container(lost).Restart(w.ctx))
	w.redundant(3 * time.Minute)
	w.version("15")
	w.finish()
}

// TestUpgradeCutOff kills the primary while it upgrades the data. The others go on with the old data. The next upgrade works.
func TestUpgradeCutOff(t *testing.T) {
	w, p, ended := duringUpgrade(t, "pgq-cutoff", 25491)
	w.must(w.container(p).KillInit(w.ctx))
	w.redundant(3 * time.Minute)
	w.version("15")
	if err := <-ended; err == nil {
		t.Error("the upgrade is said to have worked")
	}
	w.upgrades("")
	w.redundant(3 * time.Minute)
	w.version("18")
	w.finish()
}
