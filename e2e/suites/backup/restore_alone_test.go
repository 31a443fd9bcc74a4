// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package backup

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestRestoreAlone: a node that lists no peers restores a backup, and its cluster grows. When it then loses its volume, it
// still has PGQUORUM_RESTORE, but must join and bring back nothing of the backup (PROTOCOL 19.9).
func TestRestoreAlone(t *testing.T) {
	needs.Declare(t, needs.Long)
	shared := []string{"--network", harness.NewNetwork(t), "-e", "POSTGRES_PASSWORD=" + harness.Password}
	for name, value := range harness.StartS3(t, "").Env() {
		shared = append(shared, "-e", name+"="+value)
	}
	start := func(name, peers, volume string, flags ...string) docker.Container {
		flags = append(flags, "--network-alias", name, "-v", volume+":/var/lib/postgresql")
		return harness.StartContainer(t, docker.Options{Name: harness.UniqueName(t), Flags: harness.MemberFlags(name, peers, append(flags, shared...)...)})
	}
	expect := func(c docker.Container, script, want string) {
		t.Helper()
		const helpers = `sql() { psql -XAtqU postgres -c "$1"; }; await() { until "$@" >/dev/null 2>&1; do sleep 0.5; done; }
			redundant() { pgquorum status --json | grep -q '"redundant": true'; }; `
		res, err := c.Exec(harness.Deadline(t, 2*harness.HangTimeout), "bash", "-ec", helpers+script)
		if got := strings.Join(strings.Fields(res.Stdout), " "); err != nil || res.Code != 0 || got != want {
			t.Fatalf("%s: %+v, %v; want %q\n%s", script, res, err, want, harness.Logs(t, c))
		}
	}
	remove := func(c docker.Container) {
		t.Helper()
		if _, err := c.Stop(t.Context(), harness.HangTimeout); err != nil {
			t.Fatal(err)
		}
		if err := c.Remove(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	original := start("pg1", "pg1", harness.NewVolume(t))
	expect(original, `await pgquorum health --ready; sql "CREATE TABLE t AS SELECT 'old' a"
		{ pgquorum store put colour blue; pgquorum backup --wait; } >&2`, "")
	remove(original)

	restored := start("pg1", "pg1", harness.NewVolume(t), "-e", "PGQUORUM_RESTORE=latest")
	expect(restored, `await pgquorum store get colour; await pgquorum health --ready; sql "TABLE t"; pgquorum store get colour`, "old blue")
	log := harness.Logs(t, restored)
	if strings.Count(log, "restoring a backup") != 1 || strings.Index(log, "restoring a backup") > strings.Index(log, "forming a cluster") {
		t.Errorf("the one download has not begun before the cluster was formed:\n%s", log)
	}
	for _, name := range []string{"pg2", "pg3"} {
		expect(restored, "pgquorum member add "+name+" >&2", "")
		start(name, "pg1,pg2,pg3", harness.NewVolume(t))
	}
	expect(restored, `await redundant; sql "UPDATE t SET a = 'new'"; pgquorum store delete colour >&2`, "")
	remove(restored)

	again := start("pg1", "pg1", harness.NewVolume(t), "-e", "PGQUORUM_RESTORE=latest")
	harness.WaitLog(t, again, "no backup is restored", 1)
	expect(again, `await redundant; sql "TABLE t"; pgquorum store list ''; find /var/lib/postgresql -name 'restored-store*'`, "new")
}
