// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestScheduleAndRetention: a bulk load causes a base backup. The one before it outlives the window as a monthly backup, and is
// restored. The restored cluster later deletes the folder that it came from. Time passes by changing the dates in the store.
func TestScheduleAndRetention(t *testing.T) {
	needs.Declare(t, needs.Long)
	share := t.TempDir()
	if err := os.Chmod(share, 0o777); err != nil {
		t.Fatal(err)
	}
	harness.Setenv(t, map[string]string{ // through the shipped compose file
		"PGQUORUM_BACKUP": "file:///backup", "PGQUORUM_BACKUP_SCHEDULE": "change",
		"PGQUORUM_BACKUP_KEEP": "1d", "PGQUORUM_BACKUP_KEEP_MONTHLY": "1", "PGQUORUM_BACKUP_KEEP_EARLIER": "2d",
	})
	tc := harness.StartIdleCluster(t, harness.Options{BackupDir: share, Minutes: 15})
	tested := func(line string) bool { return strings.Contains(line, "; restore test passed on ") }
	tc.WaitBackupStatus(tested)
	loadWAL := func() {
		tc.ExecOnPrimary(`psql -XqU postgres -c "SELECT pg_logical_emit_message(true, '', repeat('x', 50000000))" -c CHECKPOINT`)
	}
	early := tc.AddNote("early")
	tc.ExecOnPrimary(`psql -XqU postgres -c CHECKPOINT`)
	loadWAL()
	tc.Eventually("a base backup after the load", func(context.Context) error {
		return harness.ErrorIf(len(listFolders(tc)[0].Bases) < 2, "there is one")
	})

	first := listFolders(tc)[0]
	asOwner := func(tc *harness.Cluster, line string) { tc.ExecAsPostgres(tc.PrimaryNode(), "cd /backup && "+line) }
	asOwner(tc, "rm -r "+first.ID+"/base/"+first.Bases[0].ID) // the second takes its place as the monthly one
	loadWAL()
	tc.WaitNotesOnAllNodes(tc.AddNote("late"))
	tc.ExecOnPrimary("pgquorum backup --wait")
	asOwner(tc, backdate("ended", 2, first.ID+"/backups/*"))
	tc.ExecOnPrimary("pgquorum backup --wait")
	t.Log("\n" + tc.ExecOnPrimary("pgquorum backups"))
	now := listFolders(tc)[0]
	if len(now.Bases) != 2 || len(now.Monthly) != 1 || now.Monthly[0].ID != first.Bases[1].ID || now.Monthly[0].Missing != "" {
		t.Fatalf("after the window has moved: %+v", now)
	}
	if dump := tc.ExecOnPrimary("pgquorum dump --at " + now.Monthly[0].Target + " --data-only"); !strings.Contains(dump, "early\n") || strings.Contains(dump, "late\n") {
		t.Errorf("the dump of the monthly backup:\n%s", dump)
	}
	tc.Must(tc.Down(tc.Ctx, true))

	restored := tc.NewSibling("restored")
	restored.UpWithEnv(map[string]string{"PGQUORUM_RESTORE": now.Monthly[0].Target})
	restored.WaitNotesOnAllNodes(early)
	restored.WaitBackupStatus(tested)
	restored.ExecOnPrimary("pgquorum backup --wait")
	both := listFolders(restored)
	if len(both) != 2 {
		t.Fatalf("the earlier folder is deleted too soon: %+v", both)
	}
	asOwner(restored, backdate("began", 9, "lines/"+first.ID+".json")+" && "+backdate("began", 3, "lines/"+both[1].ID+".json")+
		" && find "+first.ID+" -exec touch -d '4 days ago' {} +")
	restored.ExecOnPrimary("pgquorum backup --wait")
	_, err := os.Stat(filepath.Join(share, first.ID))
	if left := listFolders(restored); err == nil || len(left) != 1 || left[0].ID != both[1].ID || left[0].From.IsZero() {
		t.Errorf("after the earlier folder has expired: %+v, %v", left, err)
	}
}

// backdate returns a command that sets a time in JSON files to so many days ago.
func backdate(key string, days int, files string) string {
	return fmt.Sprintf(`sed -i 's/"%s":"[^"]*"/"%[1]s":"%s"/' %s`, key, time.Now().UTC().AddDate(0, 0, -days).Format(time.RFC3339), files)
}

func listFolders(tc *harness.Cluster) []backup.CatalogLine {
	var list struct{ Locations []backup.Catalog }
	tc.Must(json.Unmarshal([]byte(tc.ExecOnPrimary("pgquorum backups --json")), &list))
	return list.Locations[0].Lines
}
