// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestNewSecret rotates PGQUORUM_SECRET under a writer, in the rounds of docs/guides/security.md. The only primary
// change in a round is the switchover when its container is recreated. Afterwards the old secret is refused.
func TestNewSecret(t *testing.T) {
	onlyVariants(t)
	rounds := markedTable(t, "guides/security.md", "secret-rotation")
	if len(rounds) != 3 {
		t.Fatalf("table secret-rotation has %d rounds, want 3", len(rounds))
	}
	secrets := map[string]string{"old": rand.Text() + rand.Text(), "new": rand.Text() + rand.Text()}
	tc := startCluster(t, clusterOptions{project: "pgq-secret", port: 25511, env: map[string]string{"PGQUORUM_SECRET_FILE": "", "PGQUORUM_SECRET": secrets["old"]}})
	began := time.Now()
	for _, r := range rounds {
		p := tc.primary()
		before, err := tc.Status(tc.ctx, p)
		tc.must(err)
		after := before
		for _, n := range append(tc.standbys(p), p) {
			tc.recreateWithSecrets(n, secrets[r[1]], secrets[r[2]])
			after = tc.waitRedundant(time.Minute)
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
	tc.waitSettled("with the new secret", time.Minute)
	h := tc.ledger.Snapshot().Since(began)
	outage, from := h.Outage()
	t.Logf("the longest write outage was %s", outage.Round(time.Millisecond))
	if outage > 5*time.Second { // 0.3 s for a switchover, and up to 2 s until the client gives up on the container that has gone
		t.Errorf("that was no switchover:\n%s", h.Timeline(from, from.Add(outage)))
	}
	tc.stopAndVerify()

	p := tc.primary()
	late := tc.otherNode(p)
	tc.recreateWithSecrets(late, secrets["old"], "")
	tc.waitOutput(p, "pgquorum status", late+" has another PGQUORUM_SECRET", 0)
}

// recreateWithSecrets recreates a node's container with other secrets.
func (tc *testCluster) recreateWithSecrets(node, secret, also string) {
	tc.t.Helper()
	file := filepath.Join(tc.t.TempDir(), "secrets.yml")
	tc.must(os.WriteFile(file, fmt.Appendf(nil, "services: {%s: {environment: {PGQUORUM_SECRET: %q, PGQUORUM_SECRET_ALSO: %q}}}\n", node, secret, also), 0o600))
	_, err := tc.Compose(tc.ctx, "-f", file, "up", "-d", node)
	tc.must(err)
}
