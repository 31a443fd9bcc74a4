// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/pgquorum/pgquorum/e2e/ceph"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

func awaitRestorable(tc *harness.Cluster) {
	tc.T.Helper()
	tc.WaitBackupStatus(func(line string) bool { return strings.Contains(line, "restorable to any time") })
}

func clock(tc *harness.Cluster) string {
	return tc.MustSQL(tc.PrimaryNode(), "SELECT clock_timestamp()")
}

const leftovers = "find /var/lib/postgresql -maxdepth 2 -name '*.scratch-*' -o -name '*.restore' -o -name '*.way-back*' | wc -l | sed 's/.*/& left/'"

func awaitNoLeftovers(tc *harness.Cluster) {
	tc.T.Helper()
	for _, node := range tc.Nodes() {
		tc.Eventually(node+" to clean up", func(context.Context) error {
			out := tc.ExecAsPostgres(node, leftovers)
			return harness.ErrorIf(out != "0 left", out)
		})
	}
}

// TestTableBack follows docs/guides/restore.md for a dropped table and a staging copy, and dumps each kind of target.
func TestTableBack(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := harness.StartS3(t, "")
	tc := harness.StartIdleCluster(t, harness.Options{ShippedCaps: true, Env: s.Env()})
	awaitRestorable(tc)
	primary := tc.PrimaryNode()
	standby := tc.OtherNode(primary)
	tc.ExecOnPrimary("pgquorum config set work_mem=13MB")
	tc.MustSQL(primary, "CREATE SUBSCRIPTION feed CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false); ALTER SUBSCRIPTION feed ENABLE")
	tc.AddNote("a")
	tc.MustSQL(primary, "SELECT pg_create_restore_point('it''s v2')")
	tc.AddNote("b")
	lsn := tc.MustSQL(primary, "SELECT pg_current_wal_lsn()")
	tc.MustSQL(primary, "CREATE ROLE shop LOGIN; GRANT CREATE ON SCHEMA public TO shop; SET ROLE shop; CREATE TABLE invoices AS SELECT generate_series(1, 1000) id")
	tc.MustSQL(primary, "DROP TABLE invoices")
	all := tc.AddNote("c")

	p := harness.NewDocShell(t, append(tc.Environ(), "BACKUP="+s.Address, "AWS_ACCESS_KEY_ID="+harness.S3KeyID, "AWS_SECRET_ACCESS_KEY="+harness.S3Secret,
		"IMAGE="+tc.Image, "PRIMARY="+primary, "NODE="+standby, "OWNER=shop", "DATABASE=postgres", "TABLE=invoices"))
	p.Node = standby
	drops := p.Run("restore-drops")
	found := regexp.MustCompile(`(\S+) +postgres +public\.invoices\n`).FindStringSubmatch(drops)
	if t.Log(drops); found == nil {
		t.Fatal("the drop is not listed")
	}
	p.SetEnv("MOMENT", found[1])
	p.Run("restore-table", " db pgquorum psql ", " $PRIMARY pgquorum psql ")
	if n := tc.MustSQL(primary, "SELECT count(*) FROM invoices"); n != "1000" {
		t.Errorf("%s rows are back", n)
	}
	tc.WaitNotesOnAllNodes(all)

	for at, notes := range map[string]string{"": all, "--at latest": all, "--at '1ms ago'": all, "--at=" + lsn: "a b", `--at "point:it's v2"`: "a"} {
		tc.CheckOutput(standby, 0, "pgquorum dump -a -t notes "+at, "stdin; "+notes+` \.`)
	}
	if out := p.RunScript("a container of its own", `docker compose run --rm -T --no-deps $NODE pgquorum dump --at "$MOMENT" -t invoices`); !strings.Contains(out, "\n1000\n") {
		t.Errorf("the dump is:\n%s", out)
	}
	checkListedNamesAreAccepted(tc, p, standby)
	tc.CheckOutput(standby, 1, "pgquorum dump --at "+lsn+" -t absent", "no matching tables")
	tc.CheckOutput(standby, 1, "pgquorum dump --at "+lsn+" --tabel notes", "nothing was restored, because pg_dump refuses its arguments")
	tc.CheckOutput(standby, 1, "pgquorum dump --at '9d ago'", "the earliest recovery target is")
	tc.CheckOutput(standby, 1, "TMPDIR=/dev/shm pgquorum dump --at "+lsn, "too little space")
	tc.CheckOutput(standby, 1, "pgquorum copy --at latest", "one of its own")
	for signal, code := range map[string]int{"TERM": 1, "KILL": 137} {
		tc.CheckOutput(standby, code, "su postgres -pc 'PATH='$PATH'; pgquorum dump --at "+lsn+" & until grep -qsx postgres /dev/null $(cat /proc/$!/task/*/children | xargs printf \"/proc/%s/comm \"); do :; done; kill -"+signal+" $!; wait $!'", "downloading")
	}

	staging := docker.Container{ID: p.Rename("staging", tc.Slot)}
	t.Cleanup(func() {
		_, _ = docker.Command(context.Background(), "rm", "-f", staging.ID)
		_, _ = docker.Command(context.Background(), "volume", "rm", staging.ID)
	})
	awaitNoLeftovers(tc)
	tc.Must(tc.Down(tc.Ctx, false))
	folder := s.Folders(tc)[0]
	stored := s.Listing(tc, folder)
	p.Run("restore-copy")
	harness.WaitLocalLogin(t, staging)
	harness.ExecIn(tc, staging, `pgquorum psql -c "INSERT INTO notes VALUES ('staged')"`)
	tc.Must(staging.Kill(tc.Ctx))
	tc.Must(staging.Restart(tc.Ctx))
	harness.WaitLocalLogin(t, staging)
	password, err := tc.Password()
	tc.Must(err)
	got := harness.ExecIn(tc, staging, "PGPASSWORD="+password+` psql -XAt -h $(hostname -i) -U postgres -c "`+harness.ListNotes+
		`" -c "SHOW work_mem" -c "SELECT subenabled FROM pg_subscription" -c "SHOW max_worker_processes"`)
	if got != "a b staged 13MB f 0" {
		t.Errorf("the copy has %q", got)
	}
	if len(s.Folders(tc)) != 1 || s.Listing(tc, folder) != stored {
		t.Error("the copy has written to the bucket")
	}
}

// checkListedNamesAreAccepted drops a table of a LATIN1 database, and dumps it by the names that the list of drops prints. A
// container of its own has no server to tell it the database's name and encoding.
func checkListedNamesAreAccepted(tc *harness.Cluster, p *harness.DocShell, node string) {
	primary := tc.PrimaryNode()
	tc.MustSQL(primary, "CREATE DATABASE büro TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'")
	tc.MustExec(primary, `PGCLIENTENCODING=UTF8 pgquorum psql -d büro -v ON_ERROR_STOP=1 -c 'CREATE SCHEMA verträge' `+
		`-c 'CREATE TABLE verträge."Aufträge" AS SELECT 4711' -c 'DROP TABLE verträge."Aufträge"'`)
	listed := tc.MustExec(node, "pgquorum backups --drops | tail -n 1")
	target, names, _ := strings.Cut(strings.Join(strings.Fields(listed), " "), " ")
	if names != `büro verträge."Aufträge"` {
		tc.T.Fatalf("the drop is listed as %s", listed)
	}
	tc.CheckOutput(node, 0, "pgquorum dump -a --at "+target+` -d büro -t 'verträge."Aufträge"'`, `stdin; 4711 \.`)

	const unconverted = `vertr*ge."Auftr"*ge`
	if out := p.RunScript("the list in a container of its own", "docker compose run --rm -T --no-deps $NODE pgquorum backups --drops"); !strings.Contains(out, unconverted) {
		tc.T.Errorf("the list is:\n%s", out)
	}
	oid := tc.MustSQL(primary, "SELECT oid FROM pg_database WHERE datname = 'büro'")
	tc.CheckOutput(node, 0, "pgquorum dump -a --at "+target+" -d 'OID "+oid+"' -t '"+unconverted+"'", `stdin; 4711 \.`)
}

// TestClusterBack follows docs/guides/restore.md for the whole cluster. Later restores then choose among its folders.
func TestClusterBack(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartIdleCluster(t, harness.Options{ShippedCaps: true, Env: harness.StartS3(t, "").Env()})
	awaitRestorable(tc)
	p := harness.NewDocShell(t, tc.Environ())
	p.Node = "pg2"
	settle := func(notes string) {
		t.Helper()
		tc.AwaitRedundancy()
		tc.WaitNotesOnAllNodes(notes)
		awaitRestorable(tc)
	}
	tc.AddNote("a")
	p.SetEnv("MOMENT", "'"+clock(tc)+"'")
	tc.AddNote("b")
	tc.MustSQL(tc.PrimaryNode(), "CREATE TABLE album AS SELECT 4711")
	tc.MustSQL(tc.PrimaryNode(), "DROP TABLE album")
	tc.ExecOnPrimary("pgquorum rotate-keys && pgquorum rotate-keys --finish && pgquorum config set work_mem=13MB")
	tc.Must(tc.Up(tc.Ctx, stack.Gateway))
	tc.Must(tc.WaitGateway(tc.Ctx))
	dsn, err := tc.Address()
	tc.Must(err)
	session, err := tc.Connect(tc.Ctx, dsn)
	tc.Must(err)
	defer session.Close(tc.Ctx)

	tc.CheckOutput("pg1", 1, "pgquorum restore --at yesterday", "a time with its zone")
	tc.CheckOutput("pg1", 1, "pgquorum restore --at 2099-01-01T00:00Z --may-lose-commits", "in the future")
	tc.CheckOutput("pg1", 1, "pgquorum restore --at point:none --may-lose-commits & until pgquorum restore --cancel; do :; done; wait $!", "an operator cancelled it")
	awaitNoLeftovers(tc)
	t.Log(p.Run("restore-plan"))
	tc.Must(session.Ping(tc.Ctx))
	t.Log(p.Run("restore-confirm"))
	if _, err := session.Exec(tc.Ctx, "SELECT 1"); err == nil {
		t.Error("a session has outlived the restore")
	}
	settle("a")
	tc.CheckOutput(tc.PrimaryNode(), 0, "pgquorum psql -c 'SHOW work_mem'", "13MB")
	tc.CheckOutput("pg3", 0, "pgquorum status", "keeps the data from before the restore")
	tc.CheckOutput("pg3", 1, "pgquorum upgrade --finish", "use pgquorum restore")
	tc.CheckOutput("pg3", 1, "pgquorum restore --at latest", "restore --finish` first")
	tc.CheckOutput("pg3", 0, `pgquorum backups --drops | grep album | sed -E 's/  +/\t/g' | { IFS=$'\t' read -r at database table; `+
		`pgquorum dump -a --at "$at" -d "$database" -t "$table"; }`, `stdin; 4711 \.`) // from the folder before the restore
	tc.AddNote("undone")
	p.Run("restore-forth")
	settle("a b")

	tc.AddNote("c")
	afterUndo := clock(tc)
	tc.AddNote("d")
	p.Run("restore-confirm")
	settle("a")
	p.Run("restore-finish")
	awaitNoLeftovers(tc)
	tc.Confirm("pg1", "pgquorum restore --at '"+afterUndo+"'")
	settle("a b c")
	tc.KillAndAwaitFailover(tc.PrimaryNode())
	notes := tc.AddNote("e")
	tc.MustSQL(tc.PrimaryNode(), "SELECT pg_create_restore_point('last')")
	tc.AddNote("f")
	tc.RestoreInto(func() {
		p.Run("restore-stop")
		p.Run("restore-start", harness.ExampleTarget, "point:last")
	}, notes)
}

// TestSingleNodeBack: the only node restores, and keeps the old data too. Its user has no name.
func TestSingleNodeBack(t *testing.T) {
	needs.Declare(t, needs.Long)
	flags := []string{"--user", "4321"}
	for name, value := range harness.StartS3(t, "").Env() {
		flags = append(flags, "-e", name+"="+value)
	}
	c := harness.StartOneNodeCluster(t, flags...)
	res, err := c.Exec(harness.Deadline(t, 2*harness.HangTimeout), "bash", "-ec", `sql() { pgquorum psql -XAtqc "$1"; }
		pgquorum backup --wait >&2
		sql "CREATE TABLE t AS SELECT 'old' a"; at=$(sql "SELECT now()"); sql "UPDATE t SET a = 'new'"
		pgquorum dump --at "$at" -a | grep -x old
		pgquorum restore --at "$at" --may-lose-commits >&2; sql "TABLE t"
		pgquorum restore --undo --may-lose-commits >&2`) // the fence kills all processes of this user
	if err != nil || res.Stdout != "old\nold\n" {
		t.Fatalf("%+v, %v", res, err)
	}
	if got := harness.QueryWithRetry(t, c, "TABLE t"); got != "new" {
		t.Errorf("after the undo: %s", got)
	}
}

// TestRestoreNeedsSpace: a node that could not clone the restored data stops the restore before it begins.
func TestRestoreNeedsSpace(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartIdleCluster(t, harness.Options{Disk: 700, Env: harness.StartS3(t, "").Env()})
	awaitRestorable(tc)
	for _, node := range tc.Nodes() {
		tc.ExecAsPostgres(node, "cd /var/lib/postgresql; fallocate -l $(($(df -m --output=avail . | tail -n 1) - 200))M filler")
		tc.WaitOutput("pg1", "pgquorum restore --at latest", "too little space", 1)
		tc.CheckOutput("pg1", 1, "pgquorum restore --at latest --may-lose-commits", "too little space")
		tc.ExecAsPostgres(node, "rm /var/lib/postgresql/filler")
		tc.WaitOutput("pg1", "pgquorum restore --at latest", "To do it", 0)
	}
	awaitNoLeftovers(tc)
}

// TestRestoreUndoneEarly: the old data comes back while its keeper still clones, also if the restored data is lost. A
// transaction is prepared at the target.
func TestRestoreUndoneEarly(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartIdleCluster(t, harness.Options{Env: harness.StartS3(t, "").Env(), Args: []string{"-c", "max_prepared_transactions=2"}})
	awaitRestorable(tc)
	tc.AddNote("a")
	tc.MustSQL(tc.PrimaryNode(), "BEGIN; LOCK notes; INSERT INTO notes VALUES ('prepared'); PREPARE TRANSACTION 'x'")
	at := " --at '" + clock(tc) + "'"
	tc.MustSQL(tc.PrimaryNode(), "ROLLBACK PREPARED 'x'")
	old := tc.AddNote("b")
	tc.MustExec("pg1", "pgquorum switchover") // a timeline begins in the segment of the PREPARE
	tc.AwaitRedundancy()
	tc.CheckOutput("pg1", 0, "pgquorum dump -a -t notes"+at, `stdin; a \.`)
	for _, lost := range []bool{false, true} {
		keeper := tc.PrimaryNode()
		tc.MustExec(keeper, "pgquorum restore --may-lose-commits"+at+` &
			until f=$(grep -lsx pg_basebackup /proc/[0-9]*/comm); [ "$f" ] || ((SECONDS > 180)); do :; done; kill -STOP $(echo "$f" | cut -d/ -f3) && wait $!`)
		restorer := tc.PrimaryNode()
		tc.MustSQL(restorer, "COMMIT PREPARED 'x'")
		if got := tc.MustSQL(restorer, harness.ListNotes); got != "a prepared" {
			t.Errorf("the restored data has %q", got)
		}
		if lost {
			tc.KillNodes(restorer)
			tc.WaitOutput(keeper, "pgquorum restore --undo", "To do it", 0) // Raft has a leader again
		}
		tc.MustExec(keeper, "pgquorum restore --undo --may-lose-commits")
		tc.Must(tc.Up(tc.Ctx, tc.Nodes()...))
		tc.AwaitRedundancy()
		tc.WaitNotesOnAllNodes(old)
		awaitNoLeftovers(tc)
	}
}

// TestRestoreKilled kills containers as soon as the files of a step appear. All nodes must then have the old data, or the
// restored data and the way back.
func TestRestoreKilled(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	volumes := map[string]string{}
	for _, node := range harness.HostNames {
		volumes[node] = t.TempDir()
	}
	tc := harness.StartIdleCluster(t, harness.Options{Volumes: volumes, Env: harness.StartS3(t, "").Env(), Minutes: 40})
	awaitRestorable(tc)
	restored := tc.AddNote("first")
	restore := "pgquorum restore --may-lose-commits --at '" + clock(tc) + "'"
	const undo = "pgquorum restore --may-lose-commits --undo"
	for i, c := range []struct {
		step killStep
		ends string // empty: either way
	}{
		{killStep{file: "*/*.restore/base"}, "old"},
		{killStep{file: "*/*.restore/pgquorum_restore", victims: "primary"}, "old"},
		{killStep{file: "pgquorum/other.json"}, "old"},
		{killStep{file: "pgquorum/other.json", victims: "all"}, "old"},
		{killStep{file: "*/docker/postmaster.pid", onPrimary: true, vanishes: true}, ""},
		{killStep{file: "*/*.way-back*"}, "restored"},
		{killStep{file: "*/*.way-back*", victims: "all"}, "restored"},
		{killStep{file: "*/*.clone*", onPrimary: true, victims: "all"}, "restored"},
		{killStep{file: "*/*.way-back*", onPrimary: true}, "restored"},
	} {
		old := tc.AddNote(fmt.Sprint(i))
		c.step.killDuring(tc, volumes, restore)
		ends := "old"
		if tc.StatusDoc().Restore != "" {
			ends = "restored"
			tc.WaitNotesOnAllNodes(restored)
			if c.step.victims == "all" {
				killStep{file: "pgquorum/plan.json", victims: "all"}.killDuring(tc, volumes, undo)
			} else {
				tc.MustExec("pg1", undo)
				tc.AwaitRedundancy()
			}
		}
		if t.Logf("%+v leaves the %s data", c.step, ends); c.ends != "" && ends != c.ends {
			t.Errorf("it should leave the %s data", c.ends)
		}
		tc.WaitNotesOnAllNodes(old)
		awaitNoLeftovers(tc)
	}
}

// killStep is a moment at which a file appears on a volume.
type killStep struct {
	file                string
	onPrimary, vanishes bool
	victims             string // primary, all, or by default the node with that file
}

// seenOn returns the node that is at the step, or "".
func (k killStep) seenOn(volumes map[string]string, primary string) string {
	for node, dir := range volumes {
		if found, _ := filepath.Glob(filepath.Join(dir, k.file)); (len(found) == 0) == k.vanishes && (node == primary || !k.onPrimary) {
			return node
		}
	}
	return ""
}

func (k killStep) killDuring(tc *harness.Cluster, volumes map[string]string, command string) {
	primary, pids := tc.PrimaryNode(), map[string]int{}
	for node := range volumes {
		state, err := tc.ContainerOf(node).State(tc.Ctx)
		tc.Must(err)
		pids[node] = state.Pid
	}
	tc.Eventually("no node to be at that step", func(context.Context) error { return harness.ErrorIf(k.seenOn(volumes, primary) != "", k.file) })
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { tc.T.Log(tc.Exec(ctx, primary, command)) })
	at := ""
	for tick := time.Tick(time.Millisecond); at == ""; at = k.seenOn(volumes, primary) {
		<-tick
		tc.Must(ctx.Err())
	}
	victims := map[string][]string{"": {at}, "primary": {primary}, "all": tc.Nodes()}[k.victims]
	for _, node := range victims {
		tc.Must(syscall.Kill(pids[node], syscall.SIGKILL))
	}
	for _, node := range victims {
		tc.Eventually(node+" to die", func(ctx context.Context) error {
			state, err := tc.ContainerOf(node).State(ctx)
			return cmp.Or(err, harness.ErrorIf(state.Pid == pids[node], "it runs"))
		})
	}
	tc.Must(tc.Up(tc.Ctx, tc.Nodes()...))
	running.Wait()
	tc.AwaitRedundancy()
}

// TestPastOnMachines gets a table back, and goes back and forth, on three machines with encrypted backups in Ceph.
func TestPastOnMachines(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root, needs.Alone)
	gateway, lab := startCeph(t), harness.StartLab(t)
	endpoint, err := lab.Forward(t.Context(), gateway.Plain)
	key, errKey := age.GenerateX25519Identity()
	if err = errors.Join(err, errKey, gateway.MakeBucket(t.Context(), "past")); err != nil {
		t.Fatal(err)
	}
	tc := harness.StartCluster(t, harness.Options{Lab: lab, Env: map[string]string{
		"PGQUORUM_BACKUP": "s3://past/shop?tls=off&endpoint=" + endpoint, "PGQUORUM_BACKUP_KEY": key.String(),
		"AWS_ACCESS_KEY_ID": ceph.KeyID, "AWS_SECRET_ACCESS_KEY": ceph.Secret,
	}})
	settle := func(ctx context.Context) error {
		tc.WaitBackupStatus(func(line string) bool {
			return harness.ContainsAll(line, []string{"restorable to any time", "encrypted since"}) == nil
		})
		_, err := tc.WaitRedundant(ctx, nil)
		return err
	}
	tc.Must(settle(tc.Ctx))
	tc.Must(tc.BringTableBack())
	tc.Must(tc.GoBackAndForth(settle))
	tc.WaitSettled("back and forth")
	tc.StopAndVerify()
}
