// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
	"github.com/pgquorum/pgquorum/pgctl/replication/rewindrelay"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// takeAllSlots connects as a superuser until every connection slot is taken, and none by a session that is ending.
func (w *testCluster) takeAllSlots(n *node) {
	w.t.Helper()
	for slot := range poolSize {
		_, err := n.queryPooled(w.ctx, slot, "SELECT")
		w.must(err)
	}
	taken := int(poolSize)
	w.waitFor("all connection slots are taken", func() bool {
		c, err := pgconn.Connect(w.ctx, fmt.Sprintf("host=%s port=%d user=postgres", filepath.Join(w.dir, n.name, "sock"), n.port))
		if err == nil {
			taken++
			w.t.Cleanup(func() { _ = c.Close(context.Background()) })
		}
		return taken == 20 && sqlState(err) == codeTooManyConnections
	})
}

// TestContractRepairWithoutSlots: superusers hold every connection of the primary (PROTOCOL 8.12).
func TestContractRepairWithoutSlots(t *testing.T) {
	needs.Declare(t, needs.Postgres14)
	w := newTestCluster(t)
	b, c, src, want := w.standbyPastFork()
	w.sql(b, "CREATE TABLE won AS SELECT generate_series(1, 50000)")
	const oddName = `it's "$2", a\b`
	content := bytes.Repeat([]byte{0, 0xff, '\\'}, 1<<20)
	w.must(os.WriteFile(b.dataFile(oddName), content, 0o600))
	w.must(b.OpenGate(w.ctx))
	w.takeAllSlots(b)

	if err := c.Rewind(w.ctx, src, want); err != nil {
		t.Error(err)
	}
	if got, err := os.ReadFile(c.dataFile(oddName)); !bytes.Equal(got, content) {
		t.Errorf("the rewind has copied %d of %d bytes, or other ones: %v", len(got), len(content), err)
	}
	if err := w.node("d", 0xd).Clone(w.ctx, b.source(), want.SystemID, nil); err != nil {
		t.Error(err)
	}
	if _, _, _, err := basebackup.Run(w.ctx, b.Local(), false, &catalogExtractor{dir: t.TempDir(), count: func(_, _ int64) {}}); err != nil {
		t.Error(err)
	}
	if _, err := b.Settle(w.ctx, SettleSpec{NoBarrier: true}, func(string) {}); err != nil || t.Failed() {
		t.Fatal(err)
	}

	started := make(chan error, 1)
	go func() { started <- c.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}) }()
	w.waitFor("c has begun to start", func() bool { return c.Running() && fsinfo.HasEntry(c.dataFile("postmaster.pid")) })
	w.follow(c, b, "c.e2")
	w.must(<-started)
	if got := w.sql(c, "SELECT count(*) FROM won")[0][0]; got != "50000" {
		t.Errorf("the rewound node has %s rows", got)
	}

	// c becomes synchronous while another node rewinds.
	relay, err := rewindrelay.Open(w.ctx, filepath.Join(w.dir, "relay"), mainDB, c.sourceLogin(src, rewindApp+c.inc.String()), nil)
	w.must(err)
	defer relay.Close()
	rewinding, err := pgconn.Connect(w.ctx, relay.ConnInfo())
	w.must(err)
	w.must(b.Apply(w.ctx, Settings{SyncNames: []string{"c.e2"}, SyncK: 1}))
	_, err = b.Settle(w.ctx, SettleSpec{FromZero: true}, func(string) {})
	w.must(err)
	w.exec(rewinding, "SELECT")
}

// TestContractInaccessibleFiles: no data is given up for a copy that cannot succeed (PROTOCOL 8.13).
func TestContractInaccessibleFiles(t *testing.T) {
	w := newTestCluster(t)
	b, c, src, want := w.standbyPastFork()
	rewind := func() error { return c.Rewind(w.ctx, src, want) }
	makeRoom := func() error {
		dirs := []string{c.opt.DataDir}
		free, err := freeSpace(dirs)
		w.must(err)
		c.shortfall = spaceShortfall{free + 20<<20, time.Now(), dirs}
		from := b.source()
		from.GivenUp = true
		return c.clone(w.ctx, from, want.SystemID, nil)
	}
	for _, x := range []struct {
		on     *node
		name   string
		mode   os.FileMode
		repair func() error
	}{
		{b, "postgresql.conf.bak", 0, rewind},
		{b, "base/1/dump", 0, rewind},
		{b, "keys", os.ModeDir, rewind},
		{c, "global/copy", 0o400, rewind},
		{c, "base/saved", os.ModeDir, rewind},
		{b, "postgresql.conf.bak", 0, makeRoom},
		{c, "base/saved", os.ModeDir, makeRoom},
	} {
		path := x.on.dataFile(x.name)
		if x.mode.IsDir() {
			w.must(os.Mkdir(path, 0))
		} else {
			w.must(os.WriteFile(path, nil, x.mode))
		}
		if found := FileCheckOf(x.on.Postgres).Run(time.Now()); !slices.Equal(found, []string{path}) {
			t.Errorf("%s on %s: the check finds %q", x.name, x.on.name, found)
		}
		if err := x.repair(); !errors.Is(err, ErrFileAccess) || !strings.Contains(err.Error(), x.name) {
			t.Errorf("%s on %s is not named: %v", x.name, x.on.name, err)
		}
		if d, err := c.Disk(w.ctx); err != nil || d.Kind != Present {
			t.Fatalf("%s on %s: the data is %s: %v", x.name, x.on.name, d.Kind, err)
		}
		w.must(os.Remove(path))
	}
	w.must(errors.Join(os.WriteFile(c.dataFile("own.bak"), nil, 0), rewind())) // a rewind leaves the node's own files alone
}
