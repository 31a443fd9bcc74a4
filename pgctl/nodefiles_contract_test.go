// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/server/pgconfig"
)

// TestContractOwnFiles: pg_rewind and pg_basebackup bring the database, and leave the node's files and links alone
// (PROTOCOL 8.10). Its pg_wal is a relative link, which must work wherever pg_rewind does.
func TestContractOwnFiles(t *testing.T) {
	w := newTestCluster(t)
	b, c, src, want := w.standbyPastFork()
	rules, err := os.ReadFile(c.dataFile("pg_hba.conf"))
	w.must(err)
	settings, err := os.ReadFile(c.dataFile("postgresql.conf"))
	w.must(err)
	own := map[string]string{
		"tls/server.key": "c's key", "log/crash.log": "why c died", "notes.txt": "only c has this", "pg_hba.conf": string(rules) + "# c's\n",
		"postgresql.conf": string(settings) + "work_mem = '7MB'\n",
	}
	linked := c.dataFile("../pg_hba.conf")
	w.must(errors.Join(os.Rename(c.dataFile("pg_hba.conf"), linked), os.Symlink(linked, c.dataFile("pg_hba.conf")),
		os.Rename(c.dataFile("pg_wal"), c.dataFile("../wal")), os.Symlink("../wal", c.dataFile("pg_wal"))))
	write := func(path, text string) {
		w.must(errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)))
	}
	for name, text := range own {
		write(c.dataFile(name), text)
	}
	w.must(os.Chmod(c.dataFile("tls/server.key"), 0o400))
	write(b.dataFile("tls/server.key"), "b's key")
	write(b.dataFile("log/b.log"), "b's log")

	works := func(after string) {
		t.Helper()
		for name, want := range own {
			if got, err := os.ReadFile(c.dataFile(name)); err != nil || string(got) != want {
				t.Errorf("after the %s, %s has %d bytes and had %d: %v", after, name, len(got), len(want), err)
			}
		}
		if target, err := os.Readlink(c.dataFile("pg_hba.conf")); target != linked || fsinfo.HasEntry(c.dataFile("log/b.log")) {
			t.Errorf("after the %s the link leads to %q (%v), or the source's log is here", after, target, err)
		}
		started := make(chan error, 1)
		go func() { started <- c.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}) }()
		w.waitFor("c has begun to start", func() bool { return c.Running() && fsinfo.HasEntry(c.dataFile("postmaster.pid")) })
		w.must(c.SetUpstream("127.0.0.1", b.port, "c."+after))
		w.must(<-started)
		w.awaitStreaming(c, b, "c."+after)
		if got := w.sql(c, "SELECT current_setting('work_mem'), count(*) FROM t")[0]; got[0] != "7MB" || got[1] != w.sql(b, "SELECT count(*) FROM t")[0][0] {
			t.Errorf("after the %s: %q", after, got)
		}
		w.must(c.ConfirmStreaming())
		_, err := c.Stop(w.ctx, StopSpec{})
		w.must(err)
	}
	w.must(c.Rewind(w.ctx, src, want))
	if target, err := os.Readlink(c.dataFile("pg_wal")); target != "../wal" {
		t.Errorf("pg_wal leads to %q: %v", target, err)
	}
	works("rewind")
	w.must(c.Clone(w.ctx, b.source(), want.SystemID, nil))
	works("clone")
}

// TestContractNoClientRule: Postgres accepts our copy of an empty pg_hba.conf, because our own lines are in it.
func TestContractNoClientRule(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	for _, c := range []struct{ rules, want string }{
		{"host all all all trusty\n", "pg_hba.conf lets no client in: " + a.dataFile("pg_hba.conf") + " has an error"}, // and there is no last valid copy
		{"", "pg_hba.conf lets no client in: add a line to " + a.dataFile("pg_hba.conf")},
		{"host all all all md5\n", ""},
	} {
		w.must(os.WriteFile(a.dataFile("pg_hba.conf"), []byte(c.rules), 0o600))
		_, err := a.RefreshHBA()
		w.must(err)
		if why, nobody, err := a.CheckLogins(w.ctx); err != nil || nobody != strings.HasPrefix(why, pgconfig.NoClientRule) || !strings.HasPrefix(why, c.want) || (why == "") != (c.want == "") {
			t.Errorf("%q: %q, %v", c.rules, why, err)
		}
	}
}
