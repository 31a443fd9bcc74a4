// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package backup

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/e2e/ceph"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestCeph backs a cluster up to Ceph's S3 gateway, through a switchover, and restores it to the last commit.
func TestCeph(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	gateway := startCeph(t)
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

// TestCephBucket runs the tests of package bucket against Ceph's S3 gateway.
func TestCephBucket(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	useCephImage(t)
	if out := harness.BashIn(t, ".", nil, "go test -vet=off -count=1 -v ./backup/bucket"); !regexp.MustCompile(`--- PASS: \S+/ceph`).MatchString(out) {
		t.Errorf("no test has used Ceph:\n%s", out)
	}
}

func startCeph(t *testing.T) *ceph.Gateway {
	t.Helper()
	useCephImage(t)
	gateway, err := ceph.Start(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := gateway.Stop(); err != nil {
			t.Error(err)
		}
	})
	return gateway
}

func useCephImage(t *testing.T) {
	t.Helper()
	t.Setenv("PGQ_CEPH", harness.BashIn(t, ".", nil, "images/ceph"))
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
	harness.Setenv(t, map[string]string{ // through the shipped compose file
		"PGQUORUM_BACKUP": place + "?endpoint=" + endpoint, "AWS_ACCESS_KEY_ID": ceph.KeyID, "AWS_SECRET_ACCESS_KEY": ceph.Secret,
		"SSL_CERT_FILE": "/etc/ceph.pem",
	})
	tc := harness.StartCluster(t, harness.Options{ShippedCaps: true, Files: map[string]string{"/etc/ceph.pem": certificate}})
	tc.WaitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") })
	// Random bytes, so that segments and the base backup need multipart uploads.
	tc.ExecOnPrimary(`psql -XqU postgres -c "CREATE TABLE noise AS SELECT (SELECT string_agg(sha256(int8send(i * 100 + j)), '')
		FROM generate_series(1, 50) j) FROM generate_series(1, 16000) i"`)
	if res := tc.RunBackup(tc.PrimaryNode(), "--wait"); res.Code != 0 {
		t.Fatalf("backup --wait: %+v", res)
	}
	tc.AddNote("before")
	tc.ExecOnPrimary("pgquorum switchover")
	tc.AwaitRedundancy()
	h := tc.Ledger.Stop()
	tc.WaitArchived(local)
	notes := tc.AddNote("last")
	tc.Must(tc.Down(tc.Ctx, true))

	restored := tc.NewSibling("restored")
	restored.UpWithEnv(map[string]string{"PGQUORUM_RESTORE": "latest"})
	restored.WaitNotesOnAllNodes(notes)
	if rows := restored.ExecOnPrimary(`psql -XAtqU postgres -c "SELECT count(*) FROM noise"`); rows != "16000" {
		t.Errorf("%s rows of the large table are restored", rows)
	}
	report, err := tc.Ledger.Verify(tc.Ctx, h)
	tc.Must(err)
	tc.Must(report.Missing())
	t.Logf("%d acknowledged rows are in the restored cluster", report.Acknowledged)
}
