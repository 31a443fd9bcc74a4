// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	document "github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/internal/e2e/release"
)

// TestReleaseRolling: a cluster of each release that has levels is updated node by node, while clients write through a gateway. Gateways
// of either version lead to nodes of the other, and the release's backup is restored by the build under test.
func TestReleaseRolling(t *testing.T) {
	for _, r := range release.All() {
		if r != release.Format1 {
			t.Run(r.Commit, func(t *testing.T) { rollFrom(t, r) })
		}
	}
}

func rollFrom(t *testing.T, r release.Release) {
	bucket, secrets := startStore(t, ""), filepath.Join(t.TempDir(), "secrets")
	w := releasedWorld(t, r, setup{project: "pgq-release-rolling", port: 27171, image: releasedImage(t, r), env: bucket.env()}, secrets)
	old := w.image
	w.gatewayOn(image())
	address, err := w.Address()
	w.must(err)
	w.ledger, err = ledger.Start(w.ctx, ledger.Options{DSN: address, Writers: 2})
	w.must(err)
	w.onPrimary(`psql -XqU postgres -c "CREATE EXTENSION pgquorum" && pgquorum store put lock held`)
	w.backedUp(func(line string) bool { return strings.Contains(line, "; restored as a trial on ") })
	w.write("old")
	w.sessionSurvives("a new gateway, old nodes", func() { w.onPrimary("pgquorum switchover") })
	w.redundant(3 * time.Minute)
	before := w.remembered()

	w.gatewayOn(old)
	first := w.primary()
	for _, node := range append([]string{w.standbys(first)[0], first}, w.standbys(first)[1:]...) { // so that both versions follow one another
		w.sessionSurvives("an old gateway, "+node+" is updated", func() {
			w.must(w.On(image()).Up(w.ctx, node))
			w.updated(node, r)
		})
	}
	w.sessionSurvives("an old gateway, new nodes", func() { w.onPrimary("pgquorum switchover") })
	w.settle("updated", 3*time.Minute)
	w.levelRaised()
	w.stillHas(before)
	if got := w.onPrimary(`psql -XAtqU postgres -c "SELECT value FROM pgquorum.store_get('lock')"`); got != "held" {
		t.Errorf("the release's extension reads %q from the release's store", got)
	}

	notes := w.write("new")
	w.finish()
	w.onPrimary(`psql -XqU postgres -c "SELECT pg_switch_wal()"`)
	w.backedUp(func(line string) bool { return strings.Contains(line, " 0 s behind") })
	if last := w.document().Backups.Last; last != before.doc.Backups.Last {
		t.Fatalf("the newest base backup is of %s, and not the release's, of %s", last, before.doc.Backups.Last)
	}
	w.must(w.Down(w.ctx, true))
	env := bucket.env()
	env["PGQUORUM_RESTORE"] = "latest"
	restored := releasedWorld(t, r, setup{project: "pgq-release-restored", port: 27171, image: image(), env: env}, secrets)
	restored.everywhere(notes)
	restored.ledger = w.ledger
	restored.everyNode(w.ledger.Snapshot())
}

// releasedImage is a release on the base of the image under test.
func releasedImage(t *testing.T, r release.Release) string {
	t.Helper()
	ctx := deadline(t, 10*time.Minute)
	env, err := docker.Command(ctx, "image", "inspect", "-f", `{{join .Config.Env " "}} `, image())
	if err != nil {
		t.Fatal(err)
	}
	_, major, _ := strings.Cut(env.Stdout, "PG_MAJOR=")
	major, _, _ = strings.Cut(major, " ")
	name, err := r.Image(ctx, "..", official(t, major))
	if err != nil {
		t.Fatal(err)
	}
	return name
}

// releasedWorld is quietWorld with the compose file of a release, which its users still have. Secrets that are in the directory stay.
func releasedWorld(t *testing.T, r release.Release, set setup, secrets string) *world {
	t.Helper()
	ctx, root := deadline(t, 10*time.Minute), t.TempDir()
	w := &world{t: t, ctx: ctx, image: set.image}
	file, err := docker.Run(ctx, nil, "git", "show", r.Commit+":compose/docker-compose.yml")
	w.must(errors.Join(err, os.Mkdir(filepath.Join(root, "compose"), 0o755)))
	w.must(os.WriteFile(filepath.Join(root, "compose", "docker-compose.yml"), []byte(file.Stdout), 0o644))
	set.page = true
	override, err := set.override(root)
	w.must(err)
	w.Stack, err = stack.New(ctx, stack.Options{Project: set.project, Root: root, Image: set.image, Port: set.port, Secrets: secrets, Files: []string{override}})
	w.must(err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(w.Logs(context.Background()))
		}
		if err := w.Discard(context.Background()); err != nil {
			t.Error(err)
		}
	})
	w.must(w.Down(ctx, true))
	w.must(w.Up(ctx, w.Nodes()...))
	w.redundant(3 * time.Minute)
	return w
}

func (w *world) onPrimary(line string) string {
	w.t.Helper()
	out, err := w.exec(w.ctx, w.primary(), line)
	w.must(err)
	return out
}

func (w *world) document() document.Doc {
	w.t.Helper()
	doc, err := w.Doc(w.ctx, w.primary())
	w.must(err)
	return doc
}

// gatewayOn starts the gateway from an image, and leaves the nodes as they are.
func (w *world) gatewayOn(image string) {
	w.t.Helper()
	_, err := w.On(image).Compose(w.ctx, "up", "-d", "--no-deps", stack.Gateway)
	w.must(err)
	w.must(w.WaitGateway(deadline(w.t, 3*time.Minute)))
}

// sessionSurvives checks that a session through the gateway is on the primary after a change, and that the writers go on.
func (w *world) sessionSurvives(what string, change func()) {
	w.t.Helper()
	ctx := deadline(w.t, 2*time.Minute)
	address, err := w.Address()
	w.must(err)
	c, err := w.connect(ctx, address)
	w.must(err)
	defer c.Close(ctx)
	change()
	if _, err := c.Exec(ctx, "SELECT pg_current_xact_id()"); err != nil { // which a standby refuses
		w.t.Fatalf("%s: %v", what, err)
	}
	w.must(w.ledger.WaitAck(ctx))
}

// updated waits until the cluster is redundant with a node that has left a release.
func (w *world) updated(node string, from release.Release) {
	w.t.Helper()
	w.must(docker.Wait(deadline(w.t, 3*time.Minute), node+" to be updated", func(ctx context.Context) error {
		st, err := w.AnyStatus(ctx)
		if version := st.Member(node).Version; err == nil && (version == "" || version == from.Commit) {
			err = fmt.Errorf("it runs %q", version)
		}
		return errors.Join(err, st.Whole(len(w.Nodes())))
	}))
}

func (w *world) levelRaised() {
	w.t.Helper()
	if update := w.document().Update; update != "" {
		w.t.Errorf("the update is not finished: %s", update)
	}
}

// memory is what an update must keep, beside the rows.
type memory struct {
	doc     document.Doc
	schema  string   // roles with their passwords, databases and grants
	metrics []string // of libraries: package release knows our own
}

func (w *world) remembered() memory {
	w.t.Helper()
	m := memory{doc: w.document()}
	// The lines around a dump have a random key.
	m.schema = w.onPrimary(`set -o pipefail; pg_dumpall -U postgres --schema-only | grep -v '^\\\(un\)\?restrict'`)
	ip, err := w.container(w.primary()).IP(w.ctx)
	w.must(err)
	request, err := http.NewRequestWithContext(w.ctx, http.MethodGet, "http://"+ip+":8008/metrics", nil)
	w.must(err)
	answer, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	w.must(err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	w.must(err)
	for line := range strings.Lines(string(text)) {
		if metric, ok := strings.CutPrefix(line, "# TYPE "); ok && !strings.HasPrefix(metric, "pgquorum_") {
			m.metrics = append(m.metrics, strings.TrimSpace(metric))
		}
	}
	if len(m.doc.History) == 0 || len(m.metrics) == 0 || !strings.Contains(m.schema, "CREATE ROLE reporter") {
		w.t.Fatalf("there is too little to compare: %+v", m)
	}
	return m
}

func (w *world) stillHas(before memory) {
	w.t.Helper()
	now := w.remembered()
	if now.doc.Cluster != before.doc.Cluster {
		w.t.Errorf("cluster %s has become %s", before.doc.Cluster, now.doc.Cluster)
	}
	for _, event := range before.doc.History {
		if !slices.ContainsFunc(now.doc.History, func(e document.Event) bool { return fmt.Sprint(e) == fmt.Sprint(event) }) {
			w.t.Errorf("the history has lost %+v", event)
		}
	}
	lines := strings.Split(now.schema, "\n")
	for line := range strings.SplitSeq(before.schema, "\n") {
		if !slices.Contains(lines, line) {
			w.t.Errorf("pg_dumpall has lost: %s", line)
		}
	}
	for _, metric := range before.metrics {
		if !slices.Contains(now.metrics, metric) {
			w.t.Errorf("metric %s is gone", metric)
		}
	}
}
