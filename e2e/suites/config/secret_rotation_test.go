// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package config

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/internal/needs"
)

// TestNewSecret rotates PGQUORUM_SECRET under a writer, in the rounds of docs/guides/security.md. The only primary
// change in a round is the switchover when its container is recreated. Afterwards the old secret is refused.
func TestNewSecret(t *testing.T) {
	needs.Declare(t, needs.Long)
	rounds := harness.MarkedTable(t, "guides/security.md", "secret-rotation")
	if len(rounds) != 3 {
		t.Fatalf("table secret-rotation has %d rounds, want 3", len(rounds))
	}
	secrets := map[string]string{"old": rand.Text() + rand.Text(), "new": rand.Text() + rand.Text()}
	tc := harness.StartCluster(t, harness.Options{Env: map[string]string{"PGQUORUM_SECRET_FILE": "", "PGQUORUM_SECRET": secrets["old"]}})
	began := time.Now()
	for _, r := range rounds {
		p := tc.PrimaryNode()
		before, err := tc.Status(tc.Ctx, p)
		tc.Must(err)
		after := before
		for _, n := range append(tc.Standbys(p), p) {
			recreateWithSecrets(tc, n, secrets[r[1]], secrets[r[2]])
			after = tc.AwaitRedundancy()
		}
		if after.Epoch != before.Epoch+1 {
			t.Errorf("round %s: the primary moved %d times, want once", r[0], after.Epoch-before.Epoch)
		}
		for _, e := range after.History {
			if e.What == "begin_election" && e.Epoch > before.Epoch && !strings.HasPrefix(e.Detail, "switchover: ") {
				t.Errorf("round %s: an unplanned election: %s", r[0], e.Detail)
			}
		}
		t.Logf("round %s: done after %s", r[0], time.Since(began).Round(time.Millisecond))
	}
	tc.WaitSettled("with the new secret")
	outage, _ := tc.Ledger.Snapshot().Since(began).Outage()
	harness.ReportTime(t, "outage", outage)
	tc.StopAndVerify()

	p := tc.PrimaryNode()
	late := tc.OtherNode(p)
	recreateWithSecrets(tc, late, secrets["old"], "")
	tc.WaitOutput(p, "pgquorum status", late+" has another PGQUORUM_SECRET", 0)
}

// recreateWithSecrets recreates a node's container with other secrets.
func recreateWithSecrets(tc *harness.Cluster, node, secret, also string) {
	tc.T.Helper()
	file := filepath.Join(tc.T.TempDir(), "secrets.yml")
	tc.Must(os.WriteFile(file, fmt.Appendf(nil, "services: {%s: {environment: {PGQUORUM_SECRET: %q, PGQUORUM_SECRET_ALSO: %q}}}\n", node, secret, also), 0o600))
	_, err := tc.Compose(tc.Ctx, "-f", file, "up", "-d", node)
	tc.Must(err)
}
