// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/internal/e2e/ceph"
)

// TestCeph backs a cluster up to Ceph's S3 gateway, through a switchover, and restores it to the last commit.
func TestCeph(t *testing.T) {
	if ceph.Image() == "" {
		t.Skip("run by make ceph")
	}
	gateway, err := ceph.Start(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := gateway.Stop(); err != nil {
			t.Error(err)
		}
	})
	t.Run("plain", func(t *testing.T) {
		if err := gateway.MakeBucket(t.Context(), "plain"); err != nil {
			t.Fatal(err)
		}
		backUpAndRestore(t, gateway, "s3://plain/shop", gateway.Plain+"&tls=off")
	})
	t.Run("TLS and object lock", func(t *testing.T) {
		if err := gateway.MakeLockedBucket(t.Context(), "locked"); err != nil {
			t.Fatal(err)
		}
		backUpAndRestore(t, gateway, "s3://locked/shop", gateway.TLS)
	})
}

func backUpAndRestore(t *testing.T, gateway *ceph.Gateway, place, endpoint string) {
	local, err := bucket.Open(place+"?tls=off&endpoint="+gateway.Plain, bucket.Credentials{KeyID: ceph.KeyID, Secret: ceph.Secret})
	if err != nil {
		t.Fatal(err)
	}
	certificate := filepath.Join(t.TempDir(), "ceph.pem")
	if err := os.WriteFile(certificate, gateway.Certificate, 0o644); err != nil {
		t.Fatal(err)
	}
	setenv(t, map[string]string{ // through the shipped compose file
		"PGQUORUM_BACKUP": place + "?endpoint=" + endpoint, "AWS_ACCESS_KEY_ID": ceph.KeyID, "AWS_SECRET_ACCESS_KEY": ceph.Secret,
		"SSL_CERT_FILE": "/etc/ceph.pem",
	})
	tc := startCluster(t, clusterOptions{project: "pgq-ceph", port: 28681, shippedCaps: true, files: map[string]string{"/etc/ceph.pem": certificate}})
	tc.waitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") })
	// Random bytes, so that segments and the base backup need multipart uploads.
	tc.execOnPrimary(`psql -XqU postgres -c "CREATE TABLE noise AS SELECT (SELECT string_agg(sha256(int8send(i * 100 + j)), '')
		FROM generate_series(1, 50) j) FROM generate_series(1, 16000) i"`)
	if res := tc.runBackup(tc.primary(), "--wait"); res.Code != 0 {
		t.Fatalf("backup --wait: %+v", res)
	}
	tc.addNote("before")
	tc.execOnPrimary("pgquorum switchover")
	tc.waitRedundant(2 * time.Minute)
	h := tc.ledger.Stop()
	tc.waitArchived(local)
	notes := tc.addNote("last")
	tc.must(tc.Down(tc.ctx, true))

	restored := tc.newSibling("pgq-ceph-restored")
	restored.upWithEnv(map[string]string{"PGQUORUM_RESTORE": "latest"})
	restored.waitNotesOnAllNodes(notes)
	if rows := restored.execOnPrimary(`psql -XAtqU postgres -c "SELECT count(*) FROM noise"`); rows != "16000" {
		t.Errorf("%s rows of the large table are restored", rows)
	}
	report, err := tc.ledger.Verify(tc.ctx, h)
	tc.must(err)
	tc.must(report.Missing())
	t.Logf("%d acknowledged rows are in the restored cluster", report.Acknowledged)
}
