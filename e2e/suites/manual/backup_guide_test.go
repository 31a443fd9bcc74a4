// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"testing"

	"filippo.io/age"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestBackupGuide follows docs/guides/backup.md: a node in place that had no backups gets a bucket, and then another key.
func TestBackupGuide(t *testing.T) {
	needs.Declare(t, needs.Long)
	const (
		exampleAddress = "s3://my-bucket/shop?endpoint=s3.eu-central-1.amazonaws.com"
		accessKey      = "export AWS_ACCESS_KEY_ID=" + harness.S3KeyID + " AWS_SECRET_ACCESS_KEY=" + harness.S3Secret + "\n"
		dumpOrders     = inDB + "pgquorum dump --at latest -a -t orders"
	)
	store, s := harness.StartS3(t, ""), shopInPlace(t)
	s.run(accessKey+s.block("backup-bucket", exampleAddress, store.Address), "primary   db1")
	s.run(s.block("backup-now"), "can be restored")
	for _, claim := range []string{"restorable to any time since", "encrypted since"} {
		s.Await(inDB+"pgquorum status --verbose | tr -s ' \\n' ' '", claim)
	}

	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	s.Sh("sed -i 's/^PGQUORUM_BACKUP_KEY=/&" + key.String() + ",/' pgquorum-db/backup.env; docker compose up -d")
	s.awaitNode()
	s.run(inDB+"printenv PGQUORUM_BACKUP_KEY", key.String()+",AGE-")
	s.run(addOrder)
	s.run(s.block("backup-now"), "can be restored")
	s.run(dumpOrders+" | tail -n 20", "\n1000\n1001\n")
}
