// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestLastWALAtStop: the nodes are stopped one by one, so that the last primary has never written to the bucket, and loses its lease
// before it is stopped. Its last commit is restored. The base backup for that is one that `pgquorum backup --wait` has vouched for.
func TestLastWALAtStop(t *testing.T) {
	s := startStore(t, "")
	w := quietWorld(t, setup{project: "pgq-last-wal", port: 28181, env: s.env()})
	first := w.primary()
	asked := time.Now()
	if res := w.backup(w.other(first), "--wait"); res.Code != 0 || !strings.Contains(res.Stdout, "can be restored: ") || !strings.Contains(res.Stdout, " MB") {
		t.Errorf("backup --wait: %+v", res)
	}
	if !s.hasBaseSince(w, asked) {
		t.Error("backup --wait has ended, and the bucket has no new base backup")
		w.backedUp(func(line string) bool { return strings.Contains(line, "; restored as a trial on ") })
	}

	st, err := w.AnyStatus(w.ctx)
	w.must(err)
	if log := w.stopNode(first); !strings.Contains(log, "all wal is archived") {
		t.Error("the primary that has handed over does not say that its WAL is archived")
	}
	w.must(s.Fault("away", -1)) // only the stop can send what follows
	_, err = w.waitEpoch(deadline(t, time.Minute), st.Epoch)
	w.must(err)
	last, all := w.primary(), w.write("last")
	for _, n := range w.standbys(last) {
		if n != first {
			w.stopNode(n)
		}
	}
	w.must(docker.Wait(deadline(t, time.Minute), "the end of the lease", func(ctx context.Context) error {
		_, err := w.sql(ctx, last, "SELECT 1")
		return not(err == nil, "postgres answers")
	}))
	w.must(s.Fault("away", 0))
	if log := w.stopNode(last); !strings.Contains(log, "all wal is archived") {
		t.Errorf("the log of the last primary ends:\n%s", log[max(0, len(log)-3000):])
	}
	w.must(w.Down(w.ctx, false))
	restored := w.sibling("pgq-last-wal-restored")
	restored.upWith(map[string]string{"PGQUORUM_RESTORE": "latest"})
	restored.everywhere(all)
}

// TestCopiedVolumes: a copy of the volumes that runs while the original is down leaves the original's backups alone, and the original needs
// no takeover. A takeover leaves them alone too.
func TestCopiedVolumes(t *testing.T) {
	onlyVariants(t)
	s := startStore(t, "")
	setenv(t, s.env())
	w := quietWorld(t, setup{project: "pgq-copied", port: 28281})
	w.backedUp(func(line string) bool { return strings.Contains(line, "; restored as a trial on ") })
	w.must(w.Down(w.ctx, false))
	folder := s.folders(w)[0]
	staging := w.copyVolumes("pgq-staging")
	refused := func(why string) {
		t.Helper()
		before := s.contents(w, folder)
		staging.upWith(nil)
		staging.write("staging")
		w.must(docker.Wait(deadline(t, time.Minute), "the refusal", func(ctx context.Context) error {
			if s.contents(w, folder) != before {
				t.Fatal("the copy has written to the backups of the original")
			}
			return staging.troubleOf(ctx, staging.primary(), why)
		}))
	}

	before := s.contents(w, folder)
	refused("the volumes were copied")
	if res := staging.backup(staging.primary(), "--wait"); res.Code != 1 || !strings.Contains(res.Stderr, "--take-over") {
		t.Errorf("backup --wait on the copy: %+v", res)
	}
	w.must(staging.Down(w.ctx, false))
	if s.contents(w, folder) != before {
		t.Fatal("the copy has written to the backups of the original when it was stopped")
	}

	token := s.object(w, folder+"/claim.json")
	w.upWith(nil)
	if res := w.backup(w.primary(), "--wait"); res.Code != 0 {
		t.Fatalf("the original, after a restart: %+v", res)
	}
	if res := w.backup(w.primary(), "--take-over"); res.Code != 1 || !strings.Contains(res.Stderr, "nothing to take over") {
		t.Errorf("a takeover without a doubt: %+v", res)
	}
	w.must(docker.Wait(deadline(t, time.Minute), "a new claim", func(context.Context) error {
		return not(s.object(w, folder+"/claim.json") == token, "it is the old one")
	}))
	w.must(s.Fault("away", -1))
	if log := w.stopNode(w.primary()); !strings.Contains(log, "the last wal before the stop is not archived") {
		t.Errorf("stopped while the store is away, its log ends:\n%s", log[max(0, len(log)-3000):])
	}
	w.must(w.Down(w.ctx, false))
	w.must(s.Fault("away", 0))

	for _, n := range w.Nodes() { // a snapshot of the disks does not show in the files
		_, err := docker.Command(w.ctx, "run", "--rm", "--network", "none", "-v", staging.Volume(n)+":/v", "--entrypoint", "rm", w.image, "/v/pgquorum/backups-volume")
		w.must(err)
	}
	before = s.contents(w, folder)
	refused("is not from this cluster's history")
	if res := staging.backup(staging.other(staging.primary()), "--take-over --wait"); res.Code != 0 || len(s.folders(w)) != 2 || s.contents(w, folder) != before {
		t.Errorf("the takeover: %+v; folders %v", res, s.folders(w))
	}
}

// TestLostBackupSetting: nodes that start without their PGQUORUM_BACKUP are in trouble, until it is off. A PGQUORUM_RESTORE that comes too
// late is named by every node, also by one with an empty volume.
func TestLostBackupSetting(t *testing.T) {
	onlyVariants(t)
	s := startStore(t, "")
	setenv(t, s.env())
	w := quietWorld(t, setup{project: "pgq-lost-setting", port: 28481})
	w.upWith(map[string]string{"PGQUORUM_BACKUP": ""})
	for _, n := range w.Nodes() {
		if err := w.troubleOf(w.ctx, n, "PGQUORUM_BACKUP was set on this node and is missing now"); err != nil {
			t.Error(err)
		}
	}
	w.must(w.Wipe(w.ctx, "pg3"))
	w.upWith(map[string]string{"PGQUORUM_BACKUP": "off", "PGQUORUM_RESTORE": "latest", "PGQUORUM_RESTORE_FROM": s.address})
	d, err := w.Doc(w.ctx, "pg3")
	w.must(err)
	if text, err := w.exec(w.ctx, "pg3", "pgquorum status"); err != nil || strings.Count(text, "PGQUORUM_RESTORE has no effect") != len(d.Members) || strings.Contains(text, "TROUBLE") {
		t.Errorf("switched off, and with a restore that is ignored: %v\n%s", err, text)
	}
}

// backup runs `pgquorum backup` with flags.
func (w *world) backup(node, flags string) docker.Result {
	w.t.Helper()
	res, err := w.container(node).Exec(deadline(w.t, 3*time.Minute), append([]string{"pgquorum", "backup"}, strings.Fields(flags)...)...)
	w.must(err)
	w.t.Logf("pgquorum backup %s: code %d\n%s%s", flags, res.Code, res.Stderr, res.Stdout)
	return res
}

// stopNode stops a container in order, and returns its log.
func (w *world) stopNode(node string) string {
	w.t.Helper()
	c, began := w.container(node), time.Now()
	code, err := c.Stop(w.ctx, 2*time.Minute)
	w.must(err)
	w.t.Logf("%s has stopped in %s", node, time.Since(began).Round(100*time.Millisecond))
	log, err := c.Logs(w.ctx)
	if w.must(err); code != 0 {
		w.t.Fatalf("%s has ended with %d:\n%s", node, code, log)
	}
	return log
}

// upWith starts the nodes with more variables, which the shipped file takes from the shell.
func (w *world) upWith(env map[string]string) {
	w.t.Helper()
	setenv(w.t, env)
	w.must(w.Up(w.ctx, w.Nodes()...))
	w.redundant(2 * time.Minute)
}

func setenv(t *testing.T, env map[string]string) {
	for name, value := range env {
		t.Setenv(name, value)
	}
}

// troubleOf fails unless the trouble of a node has a text in it.
func (w *world) troubleOf(ctx context.Context, node, part string) error {
	d, err := w.Doc(ctx, node)
	for _, m := range d.Members {
		if m.Name == node && strings.Contains(m.Trouble, part) {
			return nil
		}
	}
	return fmt.Errorf("%s does not say %q: %+v, %w", node, part, d.Members, err)
}

// sibling is a second project, which is not started yet.
func (w *world) sibling(project string) *world {
	w.t.Helper()
	other, err := w.Sibling(w.ctx, project, w.image)
	w.must(err)
	w.t.Cleanup(func() {
		if w.t.Failed() {
			w.t.Log(other.Logs(context.Background()))
		}
		if err := other.Discard(context.Background()); err != nil {
			w.t.Error(err)
		}
	})
	w.must(other.Down(w.ctx, true))
	second := *w
	second.Stack = other
	return &second
}

// copyVolumes makes a sibling with copies of the volumes.
func (w *world) copyVolumes(project string) *world {
	w.t.Helper()
	other := w.sibling(project)
	_, err := other.Compose(w.ctx, append([]string{"up", "--no-start"}, w.Nodes()...)...)
	w.must(err)
	for _, n := range w.Nodes() {
		_, err := docker.Command(w.ctx, "run", "--rm", "--network", "none", "-v", w.Volume(n)+":/from:ro", "-v", other.Volume(n)+":/to", "--entrypoint", "cp", w.image, "-a", "/from/.", "/to")
		w.must(err)
	}
	return other
}

// folders are those of all clusters in the store.
func (s *store) folders(w *world) (ids []string) {
	w.t.Helper()
	lines, err := s.local.List(w.ctx, "lines/")
	w.must(err)
	for _, l := range lines {
		ids = append(ids, strings.TrimSuffix(strings.TrimPrefix(l.Key, "lines/"), ".json"))
	}
	return ids
}

// contents changes whenever an object of a folder is written or deleted.
func (s *store) contents(w *world, folder string) string {
	w.t.Helper()
	list, err := s.local.List(w.ctx, folder+"/")
	w.must(err)
	return fmt.Sprint(list)
}

// object is the text of one; empty: it cannot be read.
func (s *store) object(w *world, key string) string {
	r, _, err := s.local.Get(w.ctx, key)
	if err != nil {
		return ""
	}
	defer r.Close()
	text, err := io.ReadAll(r)
	w.must(err)
	return string(text)
}

// hasBaseSince reports whether a complete base backup began at or after a time. Its name begins with that.
func (s *store) hasBaseSince(w *world, since time.Time) bool {
	w.t.Helper()
	all, err := s.local.List(w.ctx, "")
	w.must(err)
	for _, o := range all {
		if _, name, ok := strings.Cut(o.Key, "/backups/"); ok && name >= since.UTC().Format("20060102T150405Z") {
			return true
		}
	}
	return false
}
