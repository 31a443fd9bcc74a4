// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestArchiveCommand uses the archive_command of the PostgreSQL manual. A default restore must be complete after a
// failover and a switchover to a clone, both during an archive outage, and after `pgquorum recover`.
func TestArchiveCommand(t *testing.T) {
	needs.Declare(t, needs.Long)
	share := t.TempDir()
	if err := errors.Join(os.Chmod(share, 0o777), os.Mkdir(share+"/archive", 0o777), os.Chmod(share+"/archive", 0o777)); err != nil {
		t.Fatal(err)
	}
	tc := harness.StartIdleCluster(t, harness.Options{BackupDir: share, Args: []string{
		"-c", "archive_mode=on", "-c", "archive_command=test ! -f /backup/archive/%f && cp %p /backup/archive/%f",
	}})
	tc.ExecAsPostgres(tc.PrimaryNode(), "pg_basebackup -D /backup/base -c fast")
	old := failOverWithoutArchive(tc)
	tc.Must(tc.ContainerOf(old).Restart(tc.Ctx))
	tc.AwaitRedundancy()
	waitArchiveComplete(tc)

	clone := tc.OtherNode(tc.PrimaryNode())
	tc.ExecAsPostgres(clone, "mv /backup/archive /backup/away")
	tc.AddNote("before the clone")
	owed := tc.SwitchWAL()
	// A clone of a standby begins at the last checkpoint that the standby has replayed, which must be after that segment.
	tc.ExecAsPostgres(tc.PrimaryNode(), "psql -Xqc CHECKPOINT")
	tc.WaitNotesOnAllNodes(tc.AddNote("after the checkpoint"))
	tc.Must(tc.Wipe(tc.Ctx, clone))
	tc.Must(tc.Up(tc.Ctx, clone))
	tc.AwaitRedundancy()
	tc.ExecAsPostgres(clone, `test -d "$PGDATA/pg_wal" && test ! -e "$PGDATA/pg_wal/`+owed+`"`)
	tc.SwitchOverTo(clone)
	tc.ExecAsPostgres(clone, "test ! -e /backup/away/"+owed+" && mv /backup/away /backup/archive")
	tc.AwaitRedundancy()
	waitArchiveComplete(tc)

	tc.WaitNotesOnAllNodes(tc.AddNote("before the recovery"))
	for _, n := range tc.Standbys(clone) {
		tc.Must(tc.ContainerOf(n).Kill(tc.Ctx))
	}
	tc.RunRecover(clone)
	all := tc.AddNote("last")
	waitArchiveComplete(tc)
	got := tc.ExecAsPostgres(clone, `cd /backup/base && touch recovery.signal && echo "`+harness.ListNotes+`" |
		postgres --single -D . -c hot_standby=off -c "restore_command=cp /backup/archive/%f %p" postgres 2>/dev/null`)
	if !strings.Contains(got, `"`+all+`"`) {
		t.Errorf("a restore has not %q:\n%s", all, got)
	}
}

// TestOtherBackups follows examples/migration/backup-tools.md with the real pgBackRest. The primary is killed during an archive
// outage.
func TestOtherBackups(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	const mine = "my-postgres"
	p := harness.NewDocShell(t, []string{"PGQUORUM_IMAGE=" + mine}) // later blocks inherit it
	p.Run("pgbackrest-image", "pgquorum:18", harness.Image(), "apt-get update", "apt-get update -o Acquire::Check-Valid-Until=false")
	t.Cleanup(func() {
		if _, err := docker.Command(context.Background(), "rmi", mine); err != nil {
			t.Errorf("clean up: %v", err)
		}
	})
	settings := []string{"-c", "archive_mode=on", "-c", "archive_command=pgbackrest --stanza=shop archive-push %p"}
	if line := `["postgres", "` + strings.Join(settings, `", "`) + `"]`; !strings.Contains(manual.Block(t, "pgbackrest-settings"), line) {
		t.Fatalf("the page does not have %s", line)
	}
	tc := harness.StartIdleCluster(t, harness.Options{Image: mine, Args: settings, BackupDir: t.TempDir()})
	p.Env = tc.Environ()
	old := tc.PrimaryNode()
	_, err := tc.Exec(tc.Ctx, old, "chown postgres /backup")
	tc.Must(err)
	p.SetEnv("PRIMARY", old)
	p.Run("pgbackrest-backup")
	if _, err := tc.Exec(tc.Ctx, tc.OtherNode(old), "su postgres -c 'pgbackrest --stanza=shop backup'"); err == nil || !strings.Contains(err.Error(), "unable to find primary") {
		t.Errorf("on a standby: %v", err)
	}

	tc.ExecAsPostgres(old, "pgbackrest --stanza=shop check")
	// Simulate a timeline that the lost nodes of a recovery used. pgBackRest would let a stub overwrite their history
	// file.
	const theirs = "1\t0/FF000000\tno recovery target specified"
	tc.ExecAsPostgres(old, "printf '"+theirs+"' >/tmp/00000004.history && pgbackrest --stanza=shop archive-push /tmp/00000004.history")
	failOverWithoutArchive(tc)
	tc.Must(tc.ContainerOf(old).Restart(tc.Ctx))
	tc.AwaitRedundancy()
	tc.SwitchOverTo(old)
	all := tc.AddNote("last")
	waitArchiveComplete(tc)
	tc.ExecAsPostgres(old, "pgbackrest --stanza=shop check && pgbackrest --stanza=shop verify")
	if got := tc.ExecAsPostgres(old, "cat /backup/archive/shop/*/00000004.history"); got != theirs {
		t.Errorf("a real history file has become %q", got)
	}
	p.SetEnv("NODE", "pg1")
	tc.RestoreInto(func() { p.Run("pgbackrest-restore") }, all)
}

// failOverWithoutArchive kills a primary that could not archive its last segments, and returns it.
func failOverWithoutArchive(tc *harness.Cluster) string {
	tc.T.Helper()
	st := tc.AwaitRedundancy()
	tc.AddNote("before")
	tc.SwitchWAL()
	waitArchiveComplete(tc)
	tc.ExecAsPostgres(st.Primary, "mv /backup/archive /backup/away")
	tc.AddNote("away")
	owed := tc.SwitchWAL()
	tc.AddNote("late")
	tc.Must(tc.ContainerOf(st.Primary).Kill(tc.Ctx))
	now, err := tc.WaitEpoch(tc.Ctx, st.Epoch)
	tc.Must(err)
	tc.AddNote("after")
	if found := tc.ExecAsPostgres(now.Primary, "find /backup/away -name '"+owed+"*' && mv /backup/away /backup/archive"); found != "" {
		tc.T.Fatalf("%s was archived: there is no hole to close", found)
	}
	return st.Primary
}

// waitArchiveComplete switches WAL, and waits until the archive has that segment, every earlier one on some timeline,
// and a history file for each timeline.
func waitArchiveComplete(tc *harness.Cluster) {
	tc.T.Helper()
	last, node := tc.SwitchWAL(), tc.PrimaryNode()
	var timeline, end uint64
	_, err := fmt.Sscanf(last, "%8X%16X", &timeline, &end) // a test writes less than 4 GB
	tc.Must(err)
	tc.Eventually("the archive is complete", func(ctx context.Context) error {
		names, err := tc.Exec(ctx, node, `find /backup/archive -type f -printf '%f\n' | grep -v -e backup -e tmp; ls "$PGDATA/pg_wal/archive_status" | grep ready; true`)
		switch {
		case err != nil:
			return err
		case !strings.Contains(names, last) || strings.Contains(names, ".ready"):
			return errors.New("the archiver is at work")
		}
		for n := uint64(2); n <= timeline; n++ {
			if name := fmt.Sprintf("%08X.history", n); !strings.Contains(names, name) {
				return errors.New("it lacks " + name)
			}
		}
		have := map[uint64]bool{}
		for _, m := range archivedSegment.FindAllStringSubmatch(names, -1) {
			n, _ := strconv.ParseUint(m[1], 16, 64)
			have[n] = true
		}
		for n := slices.Min(slices.Collect(maps.Keys(have))); n < end; n++ {
			if !have[n] {
				return fmt.Errorf("it lacks segment %X", n)
			}
		}
		return nil
	})
}

var archivedSegment = regexp.MustCompile(`(?m)^[0-9A-F]{8}([0-9A-F]{16})(-|$)`)
