// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestPages does what docs/copy.md and docs/way-back.md say, on one stack.
func TestPages(t *testing.T) {
	w := quietWorld(t, setup{project: "pgq-pages", port: 25391, page: true})
	w.steps([]step{
		{"backup", backupPage},
		{"two volumes are lost", twoVolumesLost},
		{"the way back", wayBackPage},
	})
}

// write adds a note and returns all notes.
func (w *world) write(note string) string {
	w.t.Helper()
	_, err := w.sql(w.ctx, w.primary(), "CREATE TABLE IF NOT EXISTS notes (note text); INSERT INTO notes VALUES ('"+note+"')")
	w.must(err)
	all, err := w.sql(w.ctx, w.primary(), listNotes)
	w.must(err)
	return all
}

const listNotes = "SELECT string_agg(note, ' ' ORDER BY ctid) FROM notes"

func (w *world) everywhere(want string) {
	w.t.Helper()
	for _, n := range w.Nodes() {
		ctx, cancel := w.limit(20 * time.Second)
		w.must(docker.Wait(ctx, n+" to hold "+want, func(ctx context.Context) error {
			got, err := w.sql(ctx, n, listNotes)
			if err == nil && got != want {
				err = errors.New("it holds " + got)
			}
			return err
		}))
		cancel()
	}
}

func backupPage(w *world) {
	p := openPage(w.t, "copy.md", w.Environ())
	before := w.write("before")
	w.everywhere(before) // the page asks a standby
	p.next("pg_basebackup")
	since := w.write("since")
	restored, err := w.Sibling(w.ctx, "restored", w.image)
	w.must(err)
	w.t.Cleanup(func() {
		if err := restored.Discard(context.Background()); err != nil {
			w.t.Error(err)
		}
	})
	p.next("tar -xz")
	second := *w
	second.Stack = restored
	second.redundant(90 * time.Second)
	second.everywhere(before)
	p.next("up -d")
	w.redundant(90 * time.Second)
	w.everywhere(since)
}

// twoVolumesLost: pg3 is a standby, and the only node that still has data. An operator has it go on alone, and the others join again.
func twoVolumesLost(w *world) {
	w.leadsFrom("pg1")
	all := w.write("kept by pg3")
	w.everywhere(all)
	w.must(w.container("pg3").Kill(w.ctx))
	for _, n := range []string{"pg1", "pg2"} {
		w.must(w.Wipe(w.ctx, n))
	}
	w.must(w.container("pg3").Restart(w.ctx))
	w.recover("pg3")
	w.must(w.Up(w.ctx))
	w.redundant(90 * time.Second)
	w.everywhere(all)
}

// recover has a node go on alone, with the command that it prints.
func (w *world) recover(node string) {
	w.t.Helper()
	w.tells(node, "pgquorum health", "pgquorum recover", 0)
	said, err := w.exec(w.ctx, node, "pgquorum recover")
	w.must(err)
	w.t.Log(said)
	_, command, _ := strings.Cut(said, "To do it: ")
	said, err = w.exec(w.ctx, node, strings.TrimSpace(command))
	w.must(err)
	w.t.Log(said)
	w.tells(node, "pgquorum health --ready", "", 0)
}

// leadsFrom makes a node the primary.
func (w *world) leadsFrom(node string) {
	w.t.Helper()
	if w.primary() != node {
		_, err := w.exec(w.ctx, node, "pgquorum switchover "+node)
		w.must(err)
	}
}

// single starts the single server of docs/way-back.md, which goes with the test.
func (w *world) single(p *page) docker.Container {
	w.t.Helper()
	w.t.Cleanup(func() {
		if w.t.Failed() {
			res, _ := docker.Command(context.Background(), "logs", "single")
			w.t.Log(res.Stdout + res.Stderr)
		}
		if _, err := docker.Command(context.Background(), "rm", "-fv", "single"); err != nil {
			w.t.Error(err)
		}
	})
	p.next("docker run")
	c := docker.Container{ID: "single"}
	waitUp(w.t, c)
	return c
}

// wayBackPage is the life of one volume: a member's, the official image's, a founder's, and a single server's of ours.
func wayBackPage(w *world) {
	w.leadsFrom("pg1") // the page is about it
	all := w.write("cluster")
	_, err := w.sql(w.ctx, "pg1", "SELECT pg_create_physical_replication_slot('mine')")
	w.must(err)
	_, err = w.sql(w.ctx, "pg1", "COPY (SELECT) TO PROGRAM 'mkdir /var/lib/postgresql/extra'")
	w.must(err)
	_, err = w.sql(w.ctx, "pg1", "CREATE TABLESPACE extra LOCATION '/var/lib/postgresql/extra'")
	w.must(err)
	w.tells("pg1", "cat /var/lib/postgresql/extra/pgquorum.owner", "pg1", 0)
	p := openPage(w.t, "way-back.md", w.Environ())
	p.next("compose stop")
	c := w.single(p)
	if got := inside(w, c, listSlots); got != "mine pgq_ pgq_" {
		w.t.Fatalf("the slots are %s: the test shows nothing", got)
	}
	p.next("pg_drop_replication_slot")
	if got := inside(w, c, listSlots+` -c "SELECT rolname FROM pg_roles WHERE rolname !~ '^pg_' ORDER BY 1" -c "INSERT INTO notes VALUES ('single')"; ls /var/lib/postgresql`); got != "mine postgres reporter writers 18 extra" {
		w.t.Errorf("what is left: %s", got)
	}
	w.noTrace(c)
	p.next("volume rm")
	p.next("up -d")
	w.redundant(90 * time.Second)
	w.everywhere(all + " single")

	if got := inside(w, w.container("pg1"), listSlots); got != "mine pgq_ pgq_" {
		w.t.Fatalf("the slots are %s: the test shows nothing", got)
	}
	_, err = w.Compose(w.ctx, "stop")
	w.must(err)
	c = start(w.t, docker.Options{Image: w.image, Flags: []string{"-v", w.Volume("pg1") + ":/var/lib/postgresql"}})
	waitUp(w.t, c)
	if got := inside(w, c, listSlots); got != "mine" {
		w.t.Errorf("in a single server with our image the slots are %s", got)
	}
	w.neverRewound(c)
}

// noTrace compares the data of a server that was in a cluster with what initdb makes, and looks for our name.
func (w *world) noTrace(c docker.Container) {
	w.t.Helper()
	const names = `cd /var/lib/postgresql/18/docker && ls -A`
	fresh := start(w.t, docker.Options{Image: official(w.t, "18"), Env: []string{"POSTGRES_PASSWORD=" + password}})
	waitLog(w.t, fresh, "PostgreSQL init process complete", 1) // the server that the scripts start for themselves is gone
	waitUp(w.t, fresh)
	known := strings.Fields(inside(w, fresh, names) + " backup_label.old backup_manifest tablespace_map.old") // Postgres' own, of a copy
	for _, name := range strings.Fields(inside(w, c, names)) {
		if !slices.Contains(known, name) {
			w.t.Errorf("%s is left in the data directory", name)
		}
	}
	for _, look := range []string{
		// Not in tables, which keep deleted rows for a while. Postgres has written the second name, and counts by the files of the first.
		"grep -rlI --exclude=*.history --exclude=backup_label.old pgquorum /var/lib/postgresql || true",
		`psql -XAtqU postgres -c "SELECT name, setting FROM pg_settings WHERE name || setting || coalesce(sourcefile, '') ~ 'pgq'"`,
		`psql -XAtqU postgres -c "SELECT setconfig FROM pg_db_role_setting WHERE setconfig::text ~ 'pgq'"`,
		`psql -XAtqU postgres -c "SELECT proname, proacl FROM pg_proc p JOIN pg_init_privs i ON objoid = p.oid AND classoid = 'pg_proc'::regclass WHERE proacl::text <> initprivs::text"`,
		"pg_dumpall -U postgres | grep pgq || true",
	} {
		if got := inside(w, c, look); got != "" {
			w.t.Errorf("%s: %s", look, got)
		}
	}
}

// neverRewound writes to the server that runs alone on pg1's volume, and starts the old cluster again. The others are a majority and
// go on without it. What it wrote exists nowhere else, so it must stay.
func (w *world) neverRewound(alone docker.Container) {
	w.t.Helper()
	const look = `psql -XAtqU postgres -c "SELECT note FROM notes WHERE note = 'alone'"`
	inside(w, alone, `psql -XAtqU postgres -c "INSERT INTO notes VALUES ('alone')"`)
	_, err := docker.Command(w.ctx, "stop", alone.ID)
	w.must(err)
	w.must(w.Up(w.ctx))
	ctx, cancel := w.limit(90 * time.Second)
	defer cancel()
	w.must(docker.Wait(ctx, "another node to serve", func(context.Context) error {
		if p := w.primary(); p == "" || p == "pg1" {
			return errors.New("the primary is " + p)
		}
		return nil
	}))
	waitLog(w.t, w.container("pg1"), "Postgres has run on this volume outside the cluster", 1)
	_, err = w.Compose(w.ctx, "stop")
	w.must(err)
	c := start(w.t, docker.Options{Image: w.image, Flags: []string{"-v", w.Volume("pg1") + ":/var/lib/postgresql"}})
	waitUp(w.t, c)
	if got := inside(w, c, look); got != "alone" {
		w.t.Errorf("what was written alone is gone: %q", got)
	}
}

const listSlots = `psql -XAtqU postgres -c "SELECT string_agg(left(slot_name, 4), ' ' ORDER BY slot_name) FROM pg_replication_slots"`

// inside runs a shell line in a container and returns the words of its output.
func inside(w *world, c docker.Container, line string) string {
	w.t.Helper()
	res, err := c.Exec(w.ctx, "bash", "-c", line)
	if err != nil || res.Code != 0 || res.Stderr != "" {
		w.t.Fatalf("%s: %+v, %v", line, res, err)
	}
	return strings.Join(strings.Fields(res.Stdout), " ")
}
