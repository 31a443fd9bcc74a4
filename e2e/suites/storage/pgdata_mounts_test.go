// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestOwnFiles: a rewind, a clone over old data and a clone onto a new volume preserve the user's mounts and files in
// PGDATA (PROTOCOL 8.10). All nodes share one writable pg_hba.conf, so that file is both source and target of
// pg_rewind.
func TestOwnFiles(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartIdleCluster(t, harness.Options{})
	h := mountOwnFiles(tc)

	old := tc.PrimaryNode()
	_, err := tc.Exec(tc.Ctx, old, `cd $PGDATA && mkdir log && echo mine | tee log/crash.log >node.key && chmod 400 node.key && ln -s log/crash.log last && chown -hR postgres log node.key last`)
	tc.Must(err)
	const own = `cd $PGDATA && cat log/crash.log node.key && readlink last`
	rewindPrimary(tc)
	h.checkStillMounted(old)
	tc.WaitOutput(old, own, "mine mine log/crash.log", 0)

	_, err = tc.SQL(tc.Ctx, old, "select pg_promote(false)") // so it is cloned
	tc.Must(err)
	harness.WaitLog(t, tc.ContainerOf(old), "replaced data directory is kept", 1)
	tc.AwaitRedundancy()
	h.checkStillMounted(old)
	tc.WaitOutput(old, own, "mine mine log/crash.log", 0)

	tc.Must(tc.ContainerOf(old).Kill(tc.Ctx))
	tc.Must(tc.Wipe(tc.Ctx, old))
	tc.Must(tc.Up(tc.Ctx, old))
	tc.AwaitRedundancy()
	h.checkStillMounted(old)

	tc.Must(os.Truncate(h.file("pg_hba.conf"), 0))
	for _, n := range tc.Nodes() {
		tc.WaitOutput(n, "pgquorum health --ready", "pg_hba.conf lets no client in", 1)
	}
	tc.WaitOutput(old, "pgquorum status || true", "pg_hba.conf lets no client in", 0)
	tc.Must(os.WriteFile(h.file("pg_hba.conf"), []byte(h.content["pg_hba.conf"]), 0o644))
	tc.WaitOutput(old, "pgquorum health --ready", "", 0)
}

// TestOwnFilesInRestore: the restored nodes have the mounts from their first start, and a separate WAL volume.
func TestOwnFilesInRestore(t *testing.T) {
	needs.Declare(t, needs.Long)
	share := t.TempDir()
	if err := os.Chmod(share, 0o777); err != nil {
		t.Fatal(err)
	}
	tc := harness.StartIdleCluster(t, harness.Options{BackupDir: share, Env: map[string]string{"PGQUORUM_BACKUP": "file:///backup"}})
	_, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), "create table saved as select 7")
	tc.Must(err)
	h := mountOwnFiles(tc)
	backups, err := bucket.Open("file://"+share, bucket.Credentials{})
	tc.Must(err)
	tc.WaitArchived(backups)
	tc.Must(tc.Down(tc.Ctx, true))
	editOverride(tc, "PGQUORUM_BACKUP:", "PGQUORUM_RESTORE: latest\n      PGQUORUM_RESTORE_FROM:")
	editOverride(tc, "    volumes:\n", "    volumes:\n      - "+h.pgdata+"/pg_wal\n")
	tc.Must(tc.Up(tc.Ctx, tc.Nodes()...))
	tc.AwaitRedundancy()
	rewindPrimary(tc)
	for _, n := range tc.Nodes() {
		h.checkStillMounted(n)
		tc.WaitOutput(n, `mountpoint -q $PGDATA/pg_wal && psql -XAtU postgres -c "table saved"`, "7", 0)
	}
}

// TestOwnFilesInUpgrade: two nodes install the upgraded data, and the third clones it. Then all roll back.
func TestOwnFilesInUpgrade(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartIdleCluster(t, harness.Options{Image: harness.ImageOf(t, "15")})
	h := mountOwnFiles(tc)
	for _, n := range tc.Nodes() {
		_, err := tc.Exec(tc.Ctx, n, "pgquorum kit && echo "+n+" >"+h.pgdata+"/node.key")
		tc.Must(err)
	}
	tc.Must(tc.WithImage(harness.ImageOf(t, "18")).Up(tc.Ctx, tc.Nodes()...))
	tc.AwaitRedundancy()
	for _, c := range []struct{ flags, version string }{{"", "18"}, {"--undo --may-lose-commits", "15"}} {
		tc.RunUpgrade(c.flags)
		tc.AwaitRedundancy()
		tc.CheckMajorVersion(c.version)
		for _, n := range tc.Nodes() {
			h.checkStillMounted(n)
			tc.WaitOutput(n, "cat "+h.pgdata+"/node.key", n, 0)
		}
	}
}

// rewindPrimary kills the primary while it has unreplicated WAL, and waits until it has rejoined by pg_rewind.
func rewindPrimary(tc *harness.Cluster) {
	tc.T.Helper()
	old, st := tc.PrimaryNode(), tc.AwaitRedundancy()
	_, err := tc.Diverge(tc.Ctx, old)
	tc.Must(err)
	tc.Must(tc.ContainerOf(old).Kill(tc.Ctx))
	_, err = tc.WaitEpoch(tc.Ctx, st.Epoch)
	tc.Must(err)
	cloned := strings.Count(harness.Logs(tc.T, tc.ContainerOf(old)), harness.CloneRule)
	tc.Must(tc.ContainerOf(old).Restart(tc.Ctx))
	tc.AwaitRedundancy()
	if text := harness.Logs(tc.T, tc.ContainerOf(old)); !strings.Contains(text, harness.RewindRule) || strings.Count(text, harness.CloneRule) > cloned {
		tc.T.Fatalf("%s was not repaired by a rewind", old)
	}
}

// editOverride changes the test's compose file, for the next containers.
func editOverride(tc *harness.Cluster, old, now string) {
	tc.T.Helper()
	path := filepath.Join(filepath.Dir(tc.Hooks), "override.yml")
	text, err := os.ReadFile(path)
	tc.Must(err)
	tc.Must(os.WriteFile(path, []byte(strings.ReplaceAll(string(text), old, now)), 0o644))
}

// hostFiles are host files that all nodes mount in their data directories.
type hostFiles struct {
	tc          *harness.Cluster
	dir, pgdata string
	content     map[string]string
}

func (h hostFiles) file(name string) string { return filepath.Join(h.dir, name) }

// mountOwnFiles gives all nodes new containers with a writable file, a read-only file, a directory, and a directory that Postgres writes to.
func mountOwnFiles(tc *harness.Cluster) hostFiles {
	tc.T.Helper()
	pgdata, err := tc.Exec(tc.Ctx, "pg1", "echo $PGDATA")
	tc.Must(err)
	h := hostFiles{tc, tc.T.TempDir(), pgdata, map[string]string{"audit/1.log": "the host's\n"}}
	for name, more := range map[string]string{"pg_hba.conf": "# reviewed\n", "postgresql.conf": "work_mem = '7MB'\n"} {
		text, err := tc.Exec(tc.Ctx, "pg1", "cat $PGDATA/"+name)
		tc.Must(err)
		h.content[name] = text + "\n" + more
	}
	for name, text := range h.content {
		tc.Must(os.MkdirAll(filepath.Dir(h.file(name)), 0o755))
		tc.Must(os.WriteFile(h.file(name), []byte(text), 0o644))
	}
	_, err = docker.Command(tc.Ctx, "run", "--rm", "-v", h.dir+":/h", "--entrypoint", "sh", tc.Image, "-ec", "chown -R postgres /h/*; chmod -R a+rwX /h/*")
	tc.Must(err)

	mounts := fmt.Sprintf("    tmpfs: [%[2]s/pg_stat_tmp]\n    volumes:\n      - %[1]s/pg_hba.conf:%[2]s/pg_hba.conf\n"+
		"      - %[1]s/postgresql.conf:%[2]s/postgresql.conf:ro\n      - %[1]s/audit:%[2]s/audit\n", h.dir, pgdata)
	editOverride(tc, "    volumes:\n", mounts)
	tc.Must(tc.Down(tc.Ctx, false))
	tc.Must(tc.Up(tc.Ctx, tc.Nodes()...))
	tc.AwaitRedundancy()
	return h
}

// checkStillMounted checks that the files are unchanged, and that a node still sees the host's copies.
func (h hostFiles) checkStillMounted(node string) {
	h.tc.T.Helper()
	for name, want := range h.content {
		if got, err := os.ReadFile(h.file(name)); err != nil || string(got) != want {
			h.tc.T.Fatalf("the host's %s has %d bytes, and had %d: %v", name, len(got), len(want), err)
		}
		const line = "# later\n"
		h.content[name] += line
		f, err := os.OpenFile(h.file(name), os.O_WRONLY|os.O_APPEND, 0) // a reload for the last file must not find this one empty
		h.tc.Must(err)
		_, err = f.WriteString(line)
		h.tc.Must(errors.Join(err, f.Close()))
		if got, err := h.tc.Exec(h.tc.Ctx, node, "cat "+h.pgdata+"/"+name); err != nil || got != strings.TrimSpace(h.content[name]) {
			h.tc.T.Fatalf("%s does not see the host's %s: %v", node, name, err)
		}
	}
	if got, err := h.tc.SQL(h.tc.Ctx, node, "show work_mem"); err != nil || got != "7MB" {
		h.tc.T.Errorf("work_mem of %s is %s: %v", node, got, err)
	}
}
