// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package backup

import (
	"context"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestEncryptedBackups follows the guide with Debian's age: no object shows the data, a restore names a missing key and
// needs no replaced one, and the backups can be read without pgquorum.
func TestEncryptedBackups(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := harness.StartS3(t, "")
	tc := harness.StartIdleCluster(t, harness.Options{ShippedCaps: true, Env: s.Env()})
	tested := func(line string) bool { return strings.Contains(line, "; restore test passed on ") }
	tc.WaitBackupStatus(tested)
	p := harness.NewDocShell(t, append(tc.Environ(), "NODE=pg1"))
	p.Prelude = "PATH=$PATH:" + harness.BashIn(t, ".", nil, "images/unpack age") + "/usr/bin\n"
	p.Run("backup-key")
	key := strings.TrimSpace(p.RunScript("read the key", "sed -n 's/^PGQUORUM_BACKUP_KEY=//p' .env"))
	p.SetEnv("PGQUORUM_BACKUP_KEY", key)
	p.Run("backup-enable")
	tc.AwaitRedundancy()
	folder := s.Folders(tc)[0]
	tc.Eventually("a base backup with the key", func(ctx context.Context) error {
		bases, err := s.Local.List(ctx, folder+"/backups/")
		return harness.ErrorIf(err != nil || len(bases) < 2, "there is one")
	})
	tc.ExecOnPrimary("pgquorum store put colour blue")
	key = rotateBackupKey(tc, p, key)
	all := tc.AddNote("encrypted")
	tc.WaitArchived(s.Local)
	checkEncrypted(s, tc)

	p.SetEnv("PGQUORUM_BACKUP_KEY", "")
	if out := p.Run("backup-list"); harness.ContainsAll(out, []string{"restorable from", "LACKS THE KEY"}) != nil {
		t.Errorf("the list, without the key:\n%s", out)
	}
	second := tc.RestoreInto(func() {
		harness.RestoreLatest(p)
		tc.Must(docker.Wait(harness.Deadline(t, harness.HangTimeout), "the error", func(context.Context) error {
			return harness.ContainsAll(p.RunScript("logs", "docker compose -p restored logs"), []string{"PGQUORUM_BACKUP_KEY lacks the key"})
		}))
		p.SetEnv("PGQUORUM_BACKUP_KEY", key)
		p.Run("restore-start", harness.ExampleTarget, "latest")
	}, all)
	second.WaitOutput("pg1", "pgquorum store get colour --linearizable", "blue", 0)
	tc.Must(second.Down(tc.Ctx, true))
	restoreByHand(s, tc, folder, all, func(copied string) { p.Run("backup-decrypt", "/backup", copied) })
}

// rotateBackupKey returns the new key, once there is a base backup whose WAL was all written with it.
func rotateBackupKey(tc *harness.Cluster, p *harness.DocShell, old string) string {
	key := strings.TrimSpace(p.RunScript("another key", "age-keygen 2>/dev/null | grep -v '^#' | tee -a backup.key"))
	p.SetEnv("PGQUORUM_BACKUP_KEY", key+","+old)
	p.Run("backup-enable")
	tc.AwaitRedundancy()
	_, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), "CHECKPOINT")
	tc.Must(err)
	tc.WaitNotesOnAllNodes(tc.AddNote("rotated"))
	tc.ExecOnPrimary("pgquorum backup --wait")
	return key
}

// checkEncrypted requires that the newest object of each kind is an age file.
func checkEncrypted(s *harness.S3Store, tc *harness.Cluster) {
	objects, err := s.Local.List(tc.Ctx, "")
	tc.Must(err)
	newest := map[string]string{}
	for _, o := range objects {
		for _, kind := range []string{"/base.tar", "/backup_manifest", "/wal/", "/config/", "/store/"} {
			if strings.Contains(o.Key, kind) {
				newest[kind] = o.Key
			}
		}
	}
	if len(newest) != 5 {
		tc.T.Fatalf("the bucket has only %v", newest)
	}
	for _, key := range newest {
		text, err := s.Object("shop/" + key)
		if err != nil || !strings.HasPrefix(string(text), "age-encryption.org/v1\n") {
			tc.T.Errorf("%s is not encrypted: %.20q, %v", key, text, err)
		}
	}
}
