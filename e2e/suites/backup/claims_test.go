// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package backup

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestBackupClaims tries what the status claims: "encrypted" while the key reaches one node after the other, and "restorable"
// after the bucket was emptied.
func TestBackupClaims(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := harness.StartS3(t, "")
	tc := harness.StartIdleCluster(t, harness.Options{Env: s.Env()})
	awaitClaims(tc, "a tested backup", func(b status.Backups) bool { return b.Tried != "" && b.Encrypted == "no" })
	key, err := age.GenerateX25519Identity()
	tc.Must(err)
	shell := harness.NewDocShell(t, tc.Environ())
	shell.SetEnv("PGQUORUM_BACKUP_KEY", key.String())
	giveKey := func(node string) {
		shell.RunScript("recreate "+node, "docker compose up -d --no-deps "+node)
		tc.AwaitRedundancy()
	}
	primary := tc.PrimaryNode()
	for _, node := range tc.Standbys(primary) {
		giveKey(node)
	}
	tc.ExecOnPrimary("pgquorum backup --wait")
	tc.AddNote("halfway")
	written := tc.MustSQL(primary, "SELECT pg_switch_wal()")
	tc.Eventually("the primary to archive that, and to say that it cannot decrypt the standby's base backup", func(context.Context) error {
		d := tc.StatusDoc()
		archived := tc.MustSQL(primary, "SELECT '"+cmp.Or(d.Backups.ArchivedLSN, "0/0")+"'::pg_lsn >= '"+written+"'") == "t"
		admitted := d.Backups.Restorable == "no" && len(d.Problems.With("backup_undecryptable")) > 0
		return harness.ErrorIf(!archived || !admitted, fmt.Sprintf("%+v, %v", d.Backups, d.Problems))
	})
	if out := tc.ExecOnPrimary("pgquorum backups; pgquorum status --verbose"); strings.Contains(out, "encrypted since") || !strings.Contains(out, "partly encrypted") {
		t.Errorf("while only the standbys have the key:\n%s", out)
	}
	giveKey(primary)
	tc.AddNote("encrypted")
	tc.WaitArchived(s.Local)
	tc.ExecOnPrimary("pgquorum backup --wait")
	before := awaitClaims(tc, "encryption", func(b status.Backups) bool { return b.Encrypted == "yes" })
	checkEncryptedSince(s, tc, before.EncryptedSince)

	deleteObjects(s, tc, ".")
	all := tc.AddNote("emptied")
	after := awaitClaims(tc, "the repair", func(b status.Backups) bool { return b.Since > before.Since && b.Tried != "" && b.Encrypted == "yes" })
	checkEncryptedSince(s, tc, after.EncryptedSince)
	if all := tc.StatusDoc().Problems; len(all.With("backup_window_shortened")) != 1 || all.Trouble().Code != "" {
		t.Errorf("after the repair: %+v", all)
	}

	tc.Must(tc.Down(tc.Ctx, false))
	deleteObjects(s, tc, `^[^/]+/[^/]+\.json$|/config/|/store/`) // with the entry in lines/
	restored := tc.NewSibling("restored")
	restored.UpWithEnv(map[string]string{"PGQUORUM_RESTORE": "latest", "PGQUORUM_BACKUP_KEY": key.String()})
	restored.WaitNotesOnAllNodes(all)
}

// awaitClaims waits until the backups are restorable and as wanted, and none is being taken.
func awaitClaims(tc *harness.Cluster, what string, wanted func(status.Backups) bool) (b status.Backups) {
	tc.T.Helper()
	tc.Must(docker.Wait(harness.Deadline(tc.T, harness.HangTimeout), what, func(context.Context) error {
		b = *cmp.Or(tc.StatusDoc().Backups, &status.Backups{})
		if b.Restorable != "yes" || b.Doing != "" || !wanted(b) {
			return fmt.Errorf("%+v", b)
		}
		return nil
	}))
	return b
}

func deleteObjects(s *harness.S3Store, tc *harness.Cluster, pattern string) {
	tc.T.Helper()
	objects, err := s.Local.List(tc.Ctx, "")
	tc.Must(err)
	var keys []string
	for _, o := range objects {
		if regexp.MustCompile(pattern).MatchString(o.Key) {
			keys = append(keys, o.Key)
		}
	}
	tc.Must(harness.ErrorIf(len(keys) == 0, "there is nothing to delete"))
	tc.Must(s.Local.Delete(tc.Ctx, keys...))
}

func checkEncryptedSince(s *harness.S3Store, tc *harness.Cluster, claim string) {
	tc.T.Helper()
	since, err := time.Parse(time.RFC3339, claim)
	tc.Must(err)
	objects, err := s.Local.List(tc.Ctx, "")
	tc.Must(err)
	objects = slices.DeleteFunc(objects, func(o bucket.Info) bool {
		return o.Modified.Before(since) || strings.HasSuffix(o.Key, ".json") || strings.Contains(o.Key, ".history")
	})
	tc.Must(harness.ErrorIf(len(objects) == 0, "the claim covers no object"))
	for _, o := range objects {
		if text, err := s.Object("shop/" + o.Key); err != nil || !strings.HasPrefix(string(text), "age-encryption.org/") {
			tc.T.Errorf("encrypted since %s, but %s of %s begins with %.20q: %v", claim, o.Key, o.Modified, text, err)
		}
	}
}
