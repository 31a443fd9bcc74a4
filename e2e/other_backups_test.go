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
)

// TestArchiveCommand: with the command of Postgres' manual, a restore with the defaults has everything after a failover and a switchover to
// a clone, both while the archive is away, and after a recovery.
func TestArchiveCommand(t *testing.T) {
	share := t.TempDir()
	if err := errors.Join(os.Chmod(share, 0o777), os.Mkdir(share+"/archive", 0o777), os.Chmod(share+"/archive", 0o777)); err != nil {
		t.Fatal(err)
	}
	w := quietWorld(t, setup{project: "pgq-archive-command", port: 26461, share: share, args: []string{
		"-c", "archive_mode=on", "-c", "archive_command=test ! -f /backup/archive/%f && cp %p /backup/archive/%f",
	}})
	w.asPostgres(w.primary(), "pg_basebackup -D /backup/base -c fast")
	old := w.failOverWithoutArchive()
	w.must(w.container(old).Restart(w.ctx))
	w.redundant(time.Minute)
	w.archiveIsComplete()

	clone := w.other(w.primary())
	w.asPostgres(clone, "mv /backup/archive /backup/away")
	w.write("before the clone")
	owed := w.switchWAL()
	w.must(w.Wipe(w.ctx, clone))
	w.must(w.Up(w.ctx, clone))
	w.redundant(time.Minute)
	w.asPostgres(clone, `test -d "$PGDATA/pg_wal" && test ! -e "$PGDATA/pg_wal/`+owed+`"`)
	w.leadsFrom(clone)
	w.asPostgres(clone, "test ! -e /backup/away/"+owed+" && mv /backup/away /backup/archive")
	w.redundant(time.Minute)
	w.archiveIsComplete()

	w.everywhere(w.write("before the recovery"))
	for _, n := range w.standbys(clone) {
		w.must(w.container(n).Kill(w.ctx))
	}
	w.recover(clone)
	all := w.write("last")
	w.archiveIsComplete()
	got := w.asPostgres(clone, `cd /backup/base && touch recovery.signal && echo "`+listNotes+`" |
		postgres --single -D . -c hot_standby=off -c "restore_command=cp /backup/archive/%f %p" postgres 2>/dev/null`)
	if !strings.Contains(got, `"`+all+`"`) {
		t.Errorf("a restore has not %q:\n%s", all, got)
	}
}

// TestOtherBackups does what docs/other-backups.md says, with the real pgBackRest. The primary is killed while the archive is away.
func TestOtherBackups(t *testing.T) {
	if os.Getenv("PGQ_OTHER_BACKUPS") == "" {
		t.Skip("played by make other-backups, because it installs pgBackRest")
	}
	const mine = "my-postgres"
	p := openPage(t, "other-backups.md", []string{"PGQUORUM_IMAGE=" + mine}) // later blocks inherit it
	p.blocks[0] = strings.NewReplacer("pgquorum:18", image(), "apt-get update", "apt-get update -o Acquire::Check-Valid-Until=false").Replace(p.blocks[0])
	p.next("apt-get install")
	t.Cleanup(func() {
		if _, err := docker.Command(context.Background(), "rmi", mine); err != nil {
			t.Errorf("clean up: %v", err)
		}
	})
	settings := []string{"-c", "archive_mode=on", "-c", "archive_command=pgbackrest --stanza=shop archive-push %p"}
	page, err := os.ReadFile("../docs/other-backups.md")
	if line := `["postgres", "` + strings.Join(settings, `", "`) + `"]`; err != nil || !strings.Contains(string(page), line) {
		t.Fatalf("the page does not have %s (%v)", line, err)
	}
	w := quietWorld(t, setup{project: "pgq-other", port: 25591, image: mine, args: settings, share: t.TempDir()})
	p.env = w.Environ()
	old := w.primary()
	_, err = w.exec(w.ctx, old, "chown postgres /backup")
	w.must(err)
	p.set("PRIMARY", old)
	p.next("pgbackrest --stanza=shop backup")
	if _, err := w.exec(w.ctx, w.other(old), "su postgres -c 'pgbackrest --stanza=shop backup'"); err == nil || !strings.Contains(err.Error(), "unable to find primary") {
		t.Errorf("on a standby: %v", err)
	}

	w.asPostgres(old, "pgbackrest --stanza=shop check")
	// As if the lost nodes of a recovery had used a number: pgBackRest would let a stub replace their file.
	const theirs = "1\t0/FF000000\tno recovery target specified"
	w.asPostgres(old, "printf '"+theirs+"' >/tmp/00000004.history && pgbackrest --stanza=shop archive-push /tmp/00000004.history")
	w.failOverWithoutArchive()
	w.must(w.container(old).Restart(w.ctx))
	w.redundant(time.Minute)
	w.leadsFrom(old)
	all := w.write("last")
	w.archiveIsComplete()
	w.asPostgres(old, "pgbackrest --stanza=shop check && pgbackrest --stanza=shop verify")
	if got := w.asPostgres(old, "cat /backup/archive/shop/*/00000004.history"); got != theirs {
		t.Errorf("a real history file has become %q", got)
	}
	w.restored(func() { p.next("pgbackrest --stanza=shop restore") }, all)
}

func (w *world) asPostgres(node, line string) string {
	w.t.Helper()
	out, err := w.exec(w.ctx, node, "su postgres -c '"+strings.ReplaceAll("PATH=$0; "+line, "'", `'\''`)+`' "$PATH"`)
	w.must(err)
	return out
}

// switchWAL ends the primary's segment, and returns its name.
func (w *world) switchWAL() string {
	w.t.Helper()
	name, err := w.sql(w.ctx, w.primary(), "SELECT pg_walfile_name(pg_switch_wal() - 1)")
	w.must(err)
	return name
}

// failOverWithoutArchive kills a primary that could not archive its last segments, and returns it.
func (w *world) failOverWithoutArchive() string {
	w.t.Helper()
	st := w.redundant(time.Minute)
	w.write("before")
	w.switchWAL()
	w.archiveIsComplete()
	w.asPostgres(st.Primary, "mv /backup/archive /backup/away")
	w.write("away")
	owed := w.switchWAL()
	w.write("late")
	w.must(w.container(st.Primary).Kill(w.ctx))
	now, err := w.waitEpoch(w.ctx, st.Epoch)
	w.must(err)
	w.write("after")
	if found := w.asPostgres(now.Primary, "find /backup/away -name '"+owed+"*' && mv /backup/away /backup/archive"); found != "" {
		w.t.Fatalf("%s was archived: there is no hole to close", found)
	}
	return st.Primary
}

// archiveIsComplete ends the primary's segment, and waits until the archive has that, each segment before on some timeline, and a history
// file for each number.
func (w *world) archiveIsComplete() {
	w.t.Helper()
	last, node := w.switchWAL(), w.primary()
	var timeline, end uint64
	_, err := fmt.Sscanf(last, "%8X%16X", &timeline, &end) // a test writes less than 4 GB
	w.must(err)
	w.until("the archive is complete", func(ctx context.Context) error {
		names, err := w.exec(ctx, node, `find /backup/archive -type f -printf '%f\n' | grep -v -e backup -e tmp; ls "$PGDATA/pg_wal/archive_status" | grep ready; true`)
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
