// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestSecondCopy copies a bucket with rclone as docs/guides/backup.md does, and restores from the copy. One run misses the
// segment that replaces some pieces, as if it had listed wal/ too early.
func TestSecondCopy(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	harness.BashIn(t, ".", nil, "images/prepare rclone")
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	s := harness.StartS3(t, "")
	env := s.Env()
	env["PGQUORUM_BACKUP_KEY"] = key.String()
	tc := harness.StartIdleCluster(t, harness.Options{Env: env})
	awaitRestorable(tc)
	folder := s.Folders(tc)[0]
	_, endpoint, _ := strings.Cut(s.Address, "endpoint=")
	p := harness.NewDocShell(t, []string{
		"PGQUORUM_BACKUP_KEY=" + key.String(), "RCLONE_CONFIG=" + os.DevNull, "NO_PROXY=*", "AWS_CA_BUNDLE=",
		"RCLONE_CONFIG_MAIN_TYPE=s3", "RCLONE_CONFIG_MAIN_PROVIDER=Other", "RCLONE_CONFIG_MAIN_REGION=fsn1",
		"RCLONE_CONFIG_MAIN_ENDPOINT=http://" + endpoint,
		"RCLONE_CONFIG_MAIN_ACCESS_KEY_ID=" + harness.S3KeyID, "RCLONE_CONFIG_MAIN_SECRET_ACCESS_KEY=" + harness.S3Secret,
	})
	second := filepath.Join(p.Dir, "copy")
	rclone := func(how string) {
		p.Run("backup-second-copy", "rclone copy", "rclone "+how, "my-bucket/my-database", "backups/shop", "/srv/second-copy", second)
	}
	dump := func(docker, target string) string {
		return p.Run("backup-second-restore", "docker run", docker+" run --network none", "/srv/second-copy", second,
			"pgquorum:18", tc.Image, "latest", target, "-d shop > shop.sql", "-d postgres -t notes")
	}
	expect := func(target, rows string) {
		t.Helper()
		tc.Must(harness.ContainsAll(dump("docker", target), []string{"stdin;\n" + rows + "\n\\."}))
	}

	tc.AddNote("first")
	waitPiece(s, tc, folder)
	rclone("copy")
	expect("latest", "first")

	tc.AddNote("second")
	tc.WaitArchived(s.Local)
	tc.AddNote("third")
	waitPiece(s, tc, folder)
	rclone("copy --exclude 'wal/**'")
	tc.Must(harness.ContainsAll(dump("! docker", "latest"), []string{"partial"}))
	expect("partial", "first")

	for _, how := range []string{"copy", "sync"} {
		rclone(how)
		expect("latest", "first\nsecond\nthird")
	}
}
