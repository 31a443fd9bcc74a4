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

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestOwnFiles: a rewind, a clone over old data and a clone onto a new volume leave alone what is mounted or kept in the data directory, and it
// stays in use (PROTOCOL 8.10). All nodes share one writable pg_hba.conf, so that file is both the source and the target of pg_rewind.
func TestOwnFiles(t *testing.T) {
	w := quietWorld(t, setup{project: "pgq-own-files", port: 27311})
	h := w.mountOwnFiles()

	old := w.primary()
	_, err := w.exec(w.ctx, old, `cd $PGDATA && mkdir log && echo mine | tee log/crash.log >node.key && chmod 400 node.key && ln -s log/crash.log last && chown -hR postgres log node.key last`)
	w.must(err)
	const own = `cd $PGDATA && cat log/crash.log node.key && readlink last`
	w.rewindPrimary()
	h.inUse(old)
	w.tells(old, own, "mine mine log/crash.log", 0)

	_, err = w.sql(w.ctx, old, "select pg_promote(false)") // so it is cloned
	w.must(err)
	waitLog(t, w.container(old), "replaced data directory is kept", 1)
	w.redundant(90 * time.Second)
	h.inUse(old)
	w.tells(old, own, "mine mine log/crash.log", 0)

	w.must(w.container(old).Kill(w.ctx))
	w.must(w.Wipe(w.ctx, old))
	w.must(w.Up(w.ctx, old))
	w.redundant(90 * time.Second)
	h.inUse(old)

	w.must(os.Truncate(h.file("pg_hba.conf"), 0))
	for _, n := range w.Nodes() {
		w.tells(n, "pgquorum health --ready", "pg_hba.conf lets no client in", 1)
	}
	w.tells(old, "pgquorum status || true", "pg_hba.conf lets no client in", 0)
	w.must(os.WriteFile(h.file("pg_hba.conf"), []byte(h.has["pg_hba.conf"]), 0o644))
	w.tells(old, "pgquorum health --ready", "", 0)
}

// TestOwnFilesInRestore: new volumes have the mounts from their first start on, and a volume of its own for the WAL.
func TestOwnFilesInRestore(t *testing.T) {
	onlyVariants(t)
	share := t.TempDir()
	if err := os.Chmod(share, 0o777); err != nil {
		t.Fatal(err)
	}
	w := quietWorld(t, setup{project: "pgq-own-restore", port: 27321, share: share, env: map[string]string{"PGQUORUM_BACKUP": "file:///backup"}})
	_, err := w.sql(w.ctx, w.primary(), "create table saved as select 7")
	w.must(err)
	h := w.mountOwnFiles()
	_, err = w.sql(w.ctx, w.primary(), "select pg_switch_wal()")
	w.must(err)
	w.backedUp(func(line string) bool { return strings.Contains(line, " 0 s behind") })
	w.must(w.Down(w.ctx, true))
	w.editOverride("PGQUORUM_BACKUP:", "PGQUORUM_RESTORE: latest\n      PGQUORUM_RESTORE_FROM:")
	w.editOverride("    volumes:\n", "    volumes:\n      - "+h.pgdata+"/pg_wal\n")
	w.must(w.Up(w.ctx, w.Nodes()...))
	w.redundant(90 * time.Second)
	w.rewindPrimary()
	for _, n := range w.Nodes() {
		h.inUse(n)
		w.tells(n, `mountpoint -q $PGDATA/pg_wal && psql -XAtU postgres -c "table saved"`, "7", 0)
	}
}

// TestOwnFilesInUpgrade: two nodes install upgraded data, and the third copies them. Then all go back.
func TestOwnFilesInUpgrade(t *testing.T) {
	onlyVariants(t)
	w := quietWorld(t, setup{project: "pgq-own-upgrade", port: 27331, image: imageOf("15")})
	h := w.mountOwnFiles()
	for _, n := range w.Nodes() {
		_, err := w.exec(w.ctx, n, "pgquorum kit && echo "+n+" >"+h.pgdata+"/node.key")
		w.must(err)
	}
	w.must(w.On(imageOf("18")).Up(w.ctx, w.Nodes()...))
	w.redundant(90 * time.Second)
	for _, c := range []struct{ flags, version string }{{"", "18"}, {"--undo --may-lose-commits", "15"}} {
		w.upgrades(c.flags)
		w.redundant(90 * time.Second)
		w.version(c.version)
		for _, n := range w.Nodes() {
			h.inUse(n)
			w.tells(n, "cat "+h.pgdata+"/node.key", n, 0)
		}
	}
}

// rewindPrimary kills the primary while it has WAL of its own, and waits until a rewind has repaired it.
func (w *world) rewindPrimary() {
	w.t.Helper()
	old, st := w.primary(), w.redundant(time.Minute)
	_, err := w.diverge(w.ctx, old)
	w.must(err)
	w.must(w.container(old).Kill(w.ctx))
	_, err = w.waitEpoch(w.ctx, st.Epoch)
	w.must(err)
	cloned := strings.Count(logs(w.t, w.container(old)), clones)
	w.must(w.container(old).Restart(w.ctx))
	w.redundant(90 * time.Second)
	if text := logs(w.t, w.container(old)); !strings.Contains(text, rewinds) || strings.Count(text, clones) > cloned {
		w.t.Fatalf("%s was not repaired by a rewind", old)
	}
}

// editOverride changes the test's compose file, for the next containers.
func (w *world) editOverride(old, now string) {
	w.t.Helper()
	path := filepath.Join(filepath.Dir(w.hooks), "override.yml")
	text, err := os.ReadFile(path)
	w.must(err)
	w.must(os.WriteFile(path, []byte(strings.ReplaceAll(string(text), old, now)), 0o644))
}

// hostFiles are files of this machine that all nodes have in their data directories.
type hostFiles struct {
	w           *world
	dir, pgdata string
	has         map[string]string
}

func (h hostFiles) file(name string) string { return filepath.Join(h.dir, name) }

// mountOwnFiles gives all nodes new containers with a writable file, a read-only file, a directory, and a directory that Postgres writes to.
func (w *world) mountOwnFiles() hostFiles {
	w.t.Helper()
	pgdata, err := w.exec(w.ctx, "pg1", "echo $PGDATA")
	w.must(err)
	h := hostFiles{w, w.t.TempDir(), pgdata, map[string]string{"audit/1.log": "the host's\n"}}
	for name, more := range map[string]string{"pg_hba.conf": "# reviewed\n", "postgresql.conf": "work_mem = '7MB'\n"} {
		text, err := w.exec(w.ctx, "pg1", "cat $PGDATA/"+name)
		w.must(err)
		h.has[name] = text + "\n" + more
	}
	for name, text := range h.has {
		w.must(os.MkdirAll(filepath.Dir(h.file(name)), 0o755))
		w.must(os.WriteFile(h.file(name), []byte(text), 0o644))
	}
	_, err = docker.Command(w.ctx, "run", "--rm", "-v", h.dir+":/h", "--entrypoint", "sh", w.image, "-ec", "chown -R postgres /h/*; chmod -R a+rwX /h/*")
	w.must(err)

	mounts := fmt.Sprintf("    tmpfs: [%[2]s/pg_stat_tmp]\n    volumes:\n      - %[1]s/pg_hba.conf:%[2]s/pg_hba.conf\n"+
		"      - %[1]s/postgresql.conf:%[2]s/postgresql.conf:ro\n      - %[1]s/audit:%[2]s/audit\n", h.dir, pgdata)
	w.editOverride("    volumes:\n", mounts)
	w.must(w.Down(w.ctx, false))
	w.must(w.Up(w.ctx, w.Nodes()...))
	w.redundant(90 * time.Second)
	return h
}

// inUse checks that the files are as they were, and that a node still sees these very files.
func (h hostFiles) inUse(node string) {
	h.w.t.Helper()
	for name, want := range h.has {
		if got, err := os.ReadFile(h.file(name)); err != nil || string(got) != want {
			h.w.t.Fatalf("the host's %s has %d bytes, and had %d: %v", name, len(got), len(want), err)
		}
		h.has[name] += "# later\n"
		h.w.must(os.WriteFile(h.file(name), []byte(h.has[name]), 0o644))
		if got, err := h.w.exec(h.w.ctx, node, "cat "+h.pgdata+"/"+name); err != nil || got != strings.TrimSpace(h.has[name]) {
			h.w.t.Fatalf("%s does not see the host's %s: %v", node, name, err)
		}
	}
	if got, err := h.w.sql(h.w.ctx, node, "show work_mem"); err != nil || got != "7MB" {
		h.w.t.Errorf("work_mem of %s is %s: %v", node, got, err)
	}
}
