// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestEncryptedBackups follows the guide with Debian's age: no object shows the data, a restore names a missing key and
// needs no replaced one, and the backups can be read without pgquorum.
func TestEncryptedBackups(t *testing.T) {
	onlyVariants(t)
	s := startS3(t, "")
	tc := startIdleCluster(t, clusterOptions{project: "pgq-encrypted", port: 27151, shippedCaps: true, env: s.env()})
	tested := func(line string) bool { return strings.Contains(line, "; restore test passed on ") }
	tc.waitBackupStatus(tested)
	p := newDocShell(t, append(tc.Environ(), "NODE=pg1"))
	p.prelude = "PATH=$PATH:" + bashIn(t, "..", nil, "images/unpack age") + "/usr/bin\n"
	p.run("backup-key")
	key := strings.TrimSpace(p.runScript("read the key", "sed -n 's/^PGQUORUM_BACKUP_KEY=//p' .env"))
	p.setEnv("PGQUORUM_BACKUP_KEY", key)
	p.run("backup-enable")
	tc.waitRedundant(2 * time.Minute)
	folder := s.folders(tc)[0]
	tc.eventually("a base backup with the key", func(ctx context.Context) error {
		bases, err := s.local.List(ctx, folder+"/backups/")
		return errorIf(err != nil || len(bases) < 2, "there is one")
	})
	tc.execOnPrimary("pgquorum store put colour blue")
	key = rotateBackupKey(tc, p, key)
	all := tc.addNote("encrypted")
	tc.waitArchived(s.local)
	s.checkEncrypted(tc)

	p.setEnv("PGQUORUM_BACKUP_KEY", "")
	if out := p.run("backup-list"); containsAll(out, []string{"restorable from", "LACKS THE KEY"}) != nil {
		t.Errorf("the list, without the key:\n%s", out)
	}
	second := tc.restoreInto(func() {
		restoreLatest(p)
		tc.must(docker.Wait(deadline(t, time.Minute), "the error", func(context.Context) error {
			return containsAll(p.runScript("logs", "docker compose -p restored logs"), []string{"PGQUORUM_BACKUP_KEY lacks the key"})
		}))
		p.setEnv("PGQUORUM_BACKUP_KEY", key)
		p.run("restore-start", exampleTarget, "latest")
	}, all)
	second.waitOutput("pg1", "pgquorum store get colour --linearizable", "blue", 0)
	tc.must(second.Down(tc.ctx, true))
	s.restoreByHand(tc, folder, all, func(copied string) { p.run("backup-decrypt", "/backup", copied) })
}

// rotateBackupKey returns the new key, once there is a base backup whose WAL was all written with it.
func rotateBackupKey(tc *testCluster, p *docShell, old string) string {
	key := strings.TrimSpace(p.runScript("another key", "age-keygen 2>/dev/null | grep -v '^#' | tee -a backup.key"))
	p.setEnv("PGQUORUM_BACKUP_KEY", key+","+old)
	p.run("backup-enable")
	tc.waitRedundant(2 * time.Minute)
	_, err := tc.sql(tc.ctx, tc.primary(), "CHECKPOINT")
	tc.must(err)
	tc.waitNotesOnAllNodes(tc.addNote("rotated"))
	tc.execOnPrimary("pgquorum backup --wait")
	return key
}

// checkEncrypted requires that the newest object of each kind is an age file.
func (s *s3Store) checkEncrypted(tc *testCluster) {
	objects, err := s.local.List(tc.ctx, "")
	tc.must(err)
	newest := map[string]string{}
	for _, o := range objects {
		for _, kind := range []string{"/base.tar", "/backup_manifest", "/wal/", "/config/", "/store/"} {
			if strings.Contains(o.Key, kind) {
				newest[kind] = o.Key
			}
		}
	}
	if len(newest) != 5 {
		tc.t.Fatalf("the bucket has only %v", newest)
	}
	for _, key := range newest {
		text, err := s.Object("shop/" + key)
		if err != nil || !strings.HasPrefix(string(text), "age-encryption.org/v1\n") {
			tc.t.Errorf("%s is not encrypted: %.20q, %v", key, text, err)
		}
	}
}
