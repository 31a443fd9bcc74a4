// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// onlyNode is a cluster of one node, whose container is replaced for another image.
type onlyNode struct {
	docker.Container
	t     *testing.T
	flags []string
}

// TestUpgradeOfOneNode takes the only node from Postgres 17 to 18, with a tablespace, a logical slot and backups
// (PROTOCOL 20.15).
func TestUpgradeOfOneNode(t *testing.T) {
	needs.Declare(t, needs.Long)
	n := &onlyNode{t: t, flags: harness.MemberFlags("pg1", "pg1", "-p", "127.0.0.1::5432", "-e", "POSTGRES_PASSWORD="+harness.Password,
		"-v", harness.NewVolume(t)+":/var/lib/postgresql", "-v", harness.NewVolume(t)+":/space", "--tmpfs", "/small:size=200m")}
	for name, value := range harness.StartS3(t, "").Env() {
		n.flags = append(n.flags, "-e", name+"="+value)
	}
	n.start("17")
	n.run("pgquorum kit") // no stop waits for the node's own copy (PROTOCOL 20.1)
	n.stop()
	n.start("18")
	n.run(`chown postgres /space /small; sql "CREATE TABLESPACE space LOCATION '/space'"
		sql "CREATE TABLE notes AS SELECT 'old' note; CREATE TABLE big TABLESPACE space AS SELECT generate_series(1, 200000) i; CREATE INDEX ON big (i)"
		sql "` + harness.ClearAttverSQL + `"; pgquorum backup --wait`)

	t.Log("a volume is too small")
	n.run(`sql "CREATE TABLESPACE small LOCATION '/small'"`)
	n.expect("pgquorum upgrade 2>&1 || echo refused", "in /small, which has", "enlarge that volume", "refused")
	n.run(`sql "DROP TABLESPACE small"; sql "SELECT pg_create_logical_replication_slot('feed', 'test_decoding')"`)
	n.await(`sql "SELECT failover FROM pg_replication_slots WHERE slot_name = 'feed'" | grep t`) // which would disconnect its consumer

	t.Log("the node is killed while pg_upgrade writes")
	n.consume()
	n.run(`pgquorum upgrade >/tmp/said 2>&1 &
		until compgen -G '/space/*/PG_18_*/*'; do kill -0 $! || { cat /tmp/said; exit 1; }; sleep 0.02; done`)
	n.must(n.KillInit(t.Context()))
	n.restart()
	n.expectData("17 old 200000 feed")
	n.awaitCopies(1)

	t.Log("upgrade, and undo")
	n.consume()
	n.expect("pgquorum upgrade", "the data is upgraded to Postgres 18. pg1 keeps the old data")
	n.expectData("18 old 200000 feed")
	n.awaitCopies(2)
	n.run(`sql "UPDATE notes SET note = 'new'; DELETE FROM big WHERE i > 1000"; sql "VACUUM big"; sql CHECKPOINT`)
	n.stop()
	n.restart()
	n.expectData("18 new 1000 feed")
	n.expect("pgquorum upgrade --undo --may-lose-commits", "the old data is back")
	n.expectData("17 old 200000 feed")
	n.awaitCopies(1)
	n.expectBackup("undone")

	t.Log("upgrade, and finish")
	n.consume()
	n.run("pgquorum upgrade; pgquorum upgrade --finish")
	n.awaitCopies(1)
	n.must(n.KillInit(t.Context()))
	n.restart()
	n.expectData("18 undone 200000 feed")
	n.expect(`sql "`+harness.CheckIndexesSQL+`" | sed 's/^t$/sound/'`, "sound")
	n.expectBackup("finished")
}

func (n *onlyNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *onlyNode) start(major string) {
	n.t.Helper()
	n.Container = harness.StartContainer(n.t, docker.Options{Image: harness.ImageOf(n.t, major), Flags: n.flags, Args: []string{"-c", "wal_level=logical"}})
	n.waitPrimary()
}

func (n *onlyNode) stop() {
	n.t.Helper()
	_, err := n.Stop(n.t.Context(), harness.HangTimeout)
	n.must(err)
}

// restart starts the container again once it has ended.
func (n *onlyNode) restart() {
	n.t.Helper()
	_, err := n.Wait(harness.Deadline(n.t, harness.HangTimeout))
	n.must(err)
	n.must(n.Restart(harness.Deadline(n.t, harness.HangTimeout)))
	n.waitPrimary()
}

// waitPrimary waits for more than a login: a node may start as a standby, and rejects clients again while it is promoted.
func (n *onlyNode) waitPrimary() {
	n.t.Helper()
	harness.WaitServing(n.t, n.Container)
	n.await(`sql "SELECT pg_is_in_recovery()" | grep -x f`)
}

// try runs a script, in which sql runs a statement.
func (n *onlyNode) try(ctx context.Context, script string) (string, error) {
	res, err := n.Exec(ctx, "bash", "-eo", "pipefail", "-c", `sql() { psql -U postgres -XAtqc "$1"; }; `+script)
	if err != nil || res.Code != 0 {
		return "", fmt.Errorf("%s: %+v, %w", script, res, err)
	}
	return strings.TrimSpace(res.Stdout), nil
}

func (n *onlyNode) run(script string) string {
	n.t.Helper()
	output, err := n.try(harness.Deadline(n.t, 3*harness.HangTimeout), script)
	n.must(err)
	return output
}

func (n *onlyNode) expect(script string, parts ...string) {
	n.t.Helper()
	n.must(harness.ContainsAll(n.run(script), parts))
}

func (n *onlyNode) await(script string) {
	n.t.Helper()
	n.must(docker.Wait(harness.Deadline(n.t, 3*harness.HangTimeout), script, func(ctx context.Context) error {
		_, err := n.try(ctx, script)
		return err
	}))
}

// consume reads the logical slot until the server stops. Unread changes would end an upgrade (20.12).
func (n *onlyNode) consume() {
	n.t.Helper()
	n.run("pg_recvlogical -U postgres -d postgres --slot feed --start --no-loop -f /dev/null &>/dev/null &")
	n.await(`sql "SELECT active FROM pg_replication_slots WHERE slot_name = 'feed'" | grep t`)
}

// expectData compares the major version, the note, the number of rows and the slot. The WAL must continue its mark (9.18).
func (n *onlyNode) expectData(want string) {
	n.t.Helper()
	n.expect(`sql "SELECT concat_ws(' ', (`+harness.MajorVersionSQL+`), (TABLE notes), (SELECT count(*) FROM big),
		(SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical'))"`, want)
	if status := n.run("pgquorum status --json || true"); strings.Contains(status, "wal_discontinued") || strings.Contains(status, "rollback_lost") {
		n.t.Fatal(status)
	}
}

// awaitCopies waits until the volumes hold that many data directories and versions of the tablespace.
func (n *onlyNode) awaitCopies(want int) {
	n.t.Helper()
	n.await(fmt.Sprintf(`data=$(find /var/lib/postgresql -name pg_control); space=$(find /space -name 'PG_*'); echo $data $space
		[ $(wc -l <<<"$data") = %d ] && [ $(wc -l <<<"$space") = %[1]d ]`, want))
}

// expectBackup writes a note, and reads it from the backups.
func (n *onlyNode) expectBackup(note string) {
	n.t.Helper()
	n.expect(`pgquorum backup --wait; sql "UPDATE notes SET note = '`+note+`'"; pgquorum dump --at "$(sql 'SELECT now()')" -a -t notes`, "\n"+note+"\n")
}
