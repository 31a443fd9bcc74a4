// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestOwnFiles: a rewind, a clone over old data and a clone onto a new volume preserve the user's mounts and files in
// PGDATA (PROTOCOL 8.10). All nodes share one writable pg_hba.conf, so that file is both source and target of
// pg_rewind.
func TestOwnFiles(t *testing.T) {
	tc := startIdleCluster(t, clusterOptions{project: "pgq-own-files", port: 27311})
	h := tc.mountOwnFiles()

	old := tc.primary()
	_, err := tc.exec(tc.ctx, old, `cd $PGDATA && mkdir log && echo mine | tee log/crash.log >node.key && chmod 400 node.key && ln -s log/crash.log last && chown -hR postgres log node.key last`)
	tc.must(err)
	const own = `cd $PGDATA && cat log/crash.log node.key && readlink last`
	tc.rewindPrimary()
	h.checkStillMounted(old)
	tc.waitOutput(old, own, "mine mine log/crash.log", 0)

	_, err = tc.sql(tc.ctx, old, "select pg_promote(false)") // so it is cloned
	tc.must(err)
	waitLog(t, tc.container(old), "replaced data directory is kept", 1)
	tc.waitRedundant(90 * time.Second)
	h.checkStillMounted(old)
	tc.waitOutput(old, own, "mine mine log/crash.log", 0)

	tc.must(tc.container(old).Kill(tc.ctx))
	tc.must(tc.Wipe(tc.ctx, old))
	tc.must(tc.Up(tc.ctx, old))
	tc.waitRedundant(90 * time.Second)
	h.checkStillMounted(old)

	tc.must(os.Truncate(h.file("pg_hba.conf"), 0))
	for _, n := range tc.Nodes() {
		tc.waitOutput(n, "pgquorum health --ready", "pg_hba.conf lets no client in", 1)
	}
	tc.waitOutput(old, "pgquorum status || true", "pg_hba.conf lets no client in", 0)
	tc.must(os.WriteFile(h.file("pg_hba.conf"), []byte(h.content["pg_hba.conf"]), 0o644))
	tc.waitOutput(old, "pgquorum health --ready", "", 0)
}

// TestOwnFilesInRestore: the restored nodes have the mounts from their first start, and a separate WAL volume.
func TestOwnFilesInRestore(t *testing.T) {
	onlyVariants(t)
	share := t.TempDir()
	if err := os.Chmod(share, 0o777); err != nil {
		t.Fatal(err)
	}
	tc := startIdleCluster(t, clusterOptions{project: "pgq-own-restore", port: 27321, backupDir: share, env: map[string]string{"PGQUORUM_BACKUP": "file:///backup"}})
	_, err := tc.sql(tc.ctx, tc.primary(), "create table saved as select 7")
	tc.must(err)
	h := tc.mountOwnFiles()
	backups, err := bucket.Open("file://"+share, bucket.Credentials{})
	tc.must(err)
	tc.waitArchived(backups)
	tc.must(tc.Down(tc.ctx, true))
	tc.editOverride("PGQUORUM_BACKUP:", "PGQUORUM_RESTORE: latest\n      PGQUORUM_RESTORE_FROM:")
	tc.editOverride("    volumes:\n", "    volumes:\n      - "+h.pgdata+"/pg_wal\n")
	tc.must(tc.Up(tc.ctx, tc.Nodes()...))
	tc.waitRedundant(90 * time.Second)
	tc.rewindPrimary()
	for _, n := range tc.Nodes() {
		h.checkStillMounted(n)
		tc.waitOutput(n, `mountpoint -q $PGDATA/pg_wal && psql -XAtU postgres -c "table saved"`, "7", 0)
	}
}

// TestOwnFilesInUpgrade: two nodes install the upgraded data, and the third clones it. Then all roll back.
func TestOwnFilesInUpgrade(t *testing.T) {
	onlyVariants(t)
	tc := startIdleCluster(t, clusterOptions{project: "pgq-own-upgrade", port: 27331, image: imageOf("15")})
	h := tc.mountOwnFiles()
	for _, n := range tc.Nodes() {
		_, err := tc.exec(tc.ctx, n, "pgquorum kit && echo "+n+" >"+h.pgdata+"/node.key")
		tc.must(err)
	}
	tc.must(tc.WithImage(imageOf("18")).Up(tc.ctx, tc.Nodes()...))
	tc.waitRedundant(90 * time.Second)
	for _, c := range []struct{ flags, version string }{{"", "18"}, {"--undo --may-lose-commits", "15"}} {
		tc.runUpgrade(c.flags)
		tc.waitRedundant(90 * time.Second)
		tc.checkMajorVersion(c.version)
		for _, n := range tc.Nodes() {
			h.checkStillMounted(n)
			tc.waitOutput(n, "cat "+h.pgdata+"/node.key", n, 0)
		}
	}
}

// rewindPrimary kills the primary while it has unreplicated WAL, and waits until it has rejoined by pg_rewind.
func (tc *testCluster) rewindPrimary() {
	tc.t.Helper()
	old, st := tc.primary(), tc.waitRedundant(time.Minute)
	_, err := tc.diverge(tc.ctx, old)
	tc.must(err)
	tc.must(tc.container(old).Kill(tc.ctx))
	_, err = tc.waitEpoch(tc.ctx, st.Epoch)
	tc.must(err)
	cloned := strings.Count(logs(tc.t, tc.container(old)), cloneRule)
	tc.must(tc.container(old).Restart(tc.ctx))
	tc.waitRedundant(90 * time.Second)
	if text := logs(tc.t, tc.container(old)); !strings.Contains(text, rewindRule) || strings.Count(text, cloneRule) > cloned {
		tc.t.Fatalf("%s was not repaired by a rewind", old)
	}
}

// editOverride changes the test's compose file, for the next containers.
func (tc *testCluster) editOverride(old, now string) {
	tc.t.Helper()
	path := filepath.Join(filepath.Dir(tc.hooks), "override.yml")
	text, err := os.ReadFile(path)
	tc.must(err)
	tc.must(os.WriteFile(path, []byte(strings.ReplaceAll(string(text), old, now)), 0o644))
}

// hostFiles are host files that all nodes mount in their data directories.
type hostFiles struct {
	tc          *testCluster
	dir, pgdata string
	content     map[string]string
}

func (h hostFiles) file(name string) string { return filepath.Join(h.dir, name) }

// mountOwnFiles gives all nodes new containers with a writable file, a read-only file, a directory, and a directory that Postgres writes to.
func (tc *testCluster) mountOwnFiles() hostFiles {
	tc.t.Helper()
	pgdata, err := tc.exec(tc.ctx, "pg1", "echo $PGDATA")
	tc.must(err)
	h := hostFiles{tc, tc.t.TempDir(), pgdata, map[string]string{"audit/1.log": "the host's\n"}}
	for name, more := range map[string]string{"pg_hba.conf": "# reviewed\n", "postgresql.conf": "work_mem = '7MB'\n"} {
		text, err := tc.exec(tc.ctx, "pg1", "cat $PGDATA/"+name)
		tc.must(err)
		h.content[name] = text + "\n" + more
	}
	for name, text := range h.content {
		tc.must(os.MkdirAll(filepath.Dir(h.file(name)), 0o755))
		tc.must(os.WriteFile(h.file(name), []byte(text), 0o644))
	}
	_, err = docker.Command(tc.ctx, "run", "--rm", "-v", h.dir+":/h", "--entrypoint", "sh", tc.image, "-ec", "chown -R postgres /h/*; chmod -R a+rwX /h/*")
	tc.must(err)

	mounts := fmt.Sprintf("    tmpfs: [%[2]s/pg_stat_tmp]\n    volumes:\n      - %[1]s/pg_hba.conf:%[2]s/pg_hba.conf\n"+
		"      - %[1]s/postgresql.conf:%[2]s/postgresql.conf:ro\n      - %[1]s/audit:%[2]s/audit\n", h.dir, pgdata)
	tc.editOverride("    volumes:\n", mounts)
	tc.must(tc.Down(tc.ctx, false))
	tc.must(tc.Up(tc.ctx, tc.Nodes()...))
	tc.waitRedundant(90 * time.Second)
	return h
}

// checkStillMounted checks that the files are unchanged, and that a node still sees the host's copies.
func (h hostFiles) checkStillMounted(node string) {
	h.tc.t.Helper()
	for name, want := range h.content {
		if got, err := os.ReadFile(h.file(name)); err != nil || string(got) != want {
			h.tc.t.Fatalf("the host's %s has %d bytes, and had %d: %v", name, len(got), len(want), err)
		}
		h.content[name] += "# later\n"
		h.tc.must(os.WriteFile(h.file(name), []byte(h.content[name]), 0o644))
		if got, err := h.tc.exec(h.tc.ctx, node, "cat "+h.pgdata+"/"+name); err != nil || got != strings.TrimSpace(h.content[name]) {
			h.tc.t.Fatalf("%s does not see the host's %s: %v", node, name, err)
		}
	}
	if got, err := h.tc.sql(h.tc.ctx, node, "show work_mem"); err != nil || got != "7MB" {
		h.tc.t.Errorf("work_mem of %s is %s: %v", node, got, err)
	}
}
