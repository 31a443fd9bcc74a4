// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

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
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/internal/manual"
)

// TestArchiveCommand uses the archive_command of the PostgreSQL manual. A default restore must be complete after a
// failover and a switchover to a clone, both during an archive outage, and after `pgquorum recover`.
func TestArchiveCommand(t *testing.T) {
	share := t.TempDir()
	if err := errors.Join(os.Chmod(share, 0o777), os.Mkdir(share+"/archive", 0o777), os.Chmod(share+"/archive", 0o777)); err != nil {
		t.Fatal(err)
	}
	tc := startIdleCluster(t, clusterOptions{project: "pgq-archive-command", port: 26461, backupDir: share, args: []string{
		"-c", "archive_mode=on", "-c", "archive_command=test ! -f /backup/archive/%f && cp %p /backup/archive/%f",
	}})
	tc.execAsPostgres(tc.primary(), "pg_basebackup -D /backup/base -c fast")
	old := tc.failOverWithoutArchive()
	tc.must(tc.container(old).Restart(tc.ctx))
	tc.waitRedundant(time.Minute)
	tc.waitArchiveComplete()

	clone := tc.otherNode(tc.primary())
	tc.execAsPostgres(clone, "mv /backup/archive /backup/away")
	tc.addNote("before the clone")
	owed := tc.switchWAL()
	// A clone of a standby begins at the last checkpoint that the standby has replayed, which must be after that segment.
	tc.execAsPostgres(tc.primary(), "psql -Xqc CHECKPOINT")
	tc.waitNotesOnAllNodes(tc.addNote("after the checkpoint"))
	tc.must(tc.Wipe(tc.ctx, clone))
	tc.must(tc.Up(tc.ctx, clone))
	tc.waitRedundant(time.Minute)
	tc.execAsPostgres(clone, `test -d "$PGDATA/pg_wal" && test ! -e "$PGDATA/pg_wal/`+owed+`"`)
	tc.switchOverTo(clone)
	tc.execAsPostgres(clone, "test ! -e /backup/away/"+owed+" && mv /backup/away /backup/archive")
	tc.waitRedundant(time.Minute)
	tc.waitArchiveComplete()

	tc.waitNotesOnAllNodes(tc.addNote("before the recovery"))
	for _, n := range tc.standbys(clone) {
		tc.must(tc.container(n).Kill(tc.ctx))
	}
	tc.runRecover(clone)
	all := tc.addNote("last")
	tc.waitArchiveComplete()
	got := tc.execAsPostgres(clone, `cd /backup/base && touch recovery.signal && echo "`+listNotes+`" |
		postgres --single -D . -c hot_standby=off -c "restore_command=cp /backup/archive/%f %p" postgres 2>/dev/null`)
	if !strings.Contains(got, `"`+all+`"`) {
		t.Errorf("a restore has not %q:\n%s", all, got)
	}
}

// TestOtherBackups follows docs/guides/backup.md with the real pgBackRest. The primary is killed during an archive
// outage.
func TestOtherBackups(t *testing.T) {
	if os.Getenv("PGQ_OTHER_BACKUPS") == "" {
		t.Skip("run by make other-backups, because it installs pgBackRest")
	}
	const mine = "my-postgres"
	p := newDocShell(t, []string{"PGQUORUM_IMAGE=" + mine}) // later blocks inherit it
	p.run("pgbackrest-image", "pgquorum:18", image(), "apt-get update", "apt-get update -o Acquire::Check-Valid-Until=false")
	t.Cleanup(func() {
		if _, err := docker.Command(context.Background(), "rmi", mine); err != nil {
			t.Errorf("clean up: %v", err)
		}
	})
	settings := []string{"-c", "archive_mode=on", "-c", "archive_command=pgbackrest --stanza=shop archive-push %p"}
	if line := `["postgres", "` + strings.Join(settings, `", "`) + `"]`; !strings.Contains(manual.Block(t, "pgbackrest-settings"), line) {
		t.Fatalf("the page does not have %s", line)
	}
	tc := startIdleCluster(t, clusterOptions{project: "pgq-other", port: 25591, image: mine, args: settings, backupDir: t.TempDir()})
	p.env = tc.Environ()
	old := tc.primary()
	_, err := tc.exec(tc.ctx, old, "chown postgres /backup")
	tc.must(err)
	p.setEnv("PRIMARY", old)
	p.run("pgbackrest-backup")
	if _, err := tc.exec(tc.ctx, tc.otherNode(old), "su postgres -c 'pgbackrest --stanza=shop backup'"); err == nil || !strings.Contains(err.Error(), "unable to find primary") {
		t.Errorf("on a standby: %v", err)
	}

	tc.execAsPostgres(old, "pgbackrest --stanza=shop check")
	// Simulate a timeline that the lost nodes of a recovery used. pgBackRest would let a stub overwrite their history
	// file.
	const theirs = "1\t0/FF000000\tno recovery target specified"
	tc.execAsPostgres(old, "printf '"+theirs+"' >/tmp/00000004.history && pgbackrest --stanza=shop archive-push /tmp/00000004.history")
	tc.failOverWithoutArchive()
	tc.must(tc.container(old).Restart(tc.ctx))
	tc.waitRedundant(time.Minute)
	tc.switchOverTo(old)
	all := tc.addNote("last")
	tc.waitArchiveComplete()
	tc.execAsPostgres(old, "pgbackrest --stanza=shop check && pgbackrest --stanza=shop verify")
	if got := tc.execAsPostgres(old, "cat /backup/archive/shop/*/00000004.history"); got != theirs {
		t.Errorf("a real history file has become %q", got)
	}
	p.setEnv("NODE", "pg1")
	tc.restoreInto(func() { p.run("pgbackrest-restore") }, all)
}

// failOverWithoutArchive kills a primary that could not archive its last segments, and returns it.
func (tc *testCluster) failOverWithoutArchive() string {
	tc.t.Helper()
	st := tc.waitRedundant(time.Minute)
	tc.addNote("before")
	tc.switchWAL()
	tc.waitArchiveComplete()
	tc.execAsPostgres(st.Primary, "mv /backup/archive /backup/away")
	tc.addNote("away")
	owed := tc.switchWAL()
	tc.addNote("late")
	tc.must(tc.container(st.Primary).Kill(tc.ctx))
	now, err := tc.waitEpoch(tc.ctx, st.Epoch)
	tc.must(err)
	tc.addNote("after")
	if found := tc.execAsPostgres(now.Primary, "find /backup/away -name '"+owed+"*' && mv /backup/away /backup/archive"); found != "" {
		tc.t.Fatalf("%s was archived: there is no hole to close", found)
	}
	return st.Primary
}

// waitArchiveComplete switches WAL, and waits until the archive has that segment, every earlier one on some timeline,
// and a history file for each timeline.
func (tc *testCluster) waitArchiveComplete() {
	tc.t.Helper()
	last, node := tc.switchWAL(), tc.primary()
	var timeline, end uint64
	_, err := fmt.Sscanf(last, "%8X%16X", &timeline, &end) // a test writes less than 4 GB
	tc.must(err)
	tc.eventually("the archive is complete", func(ctx context.Context) error {
		names, err := tc.exec(ctx, node, `find /backup/archive -type f -printf '%f\n' | grep -v -e backup -e tmp; ls "$PGDATA/pg_wal/archive_status" | grep ready; true`)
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
