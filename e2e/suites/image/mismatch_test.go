// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package image

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestOddImage: a node whose image lacks a needed extension reports that, and is promoted only as a last resort
// (PROTOCOL 5.4.e). A failover does not need database postgres (12.6).
func TestOddImage(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	const odd = "pg2" // it would be preferred
	tc := harness.StartCluster(t, harness.Options{NodeEnv: map[string]map[string]string{odd: {"PGQUORUM_PRIORITY": "100"}}})
	if tc.PrimaryNode() == odd {
		_, err := tc.Exec(tc.Ctx, odd, "pgquorum switchover pg1")
		tc.Must(err)
	}
	first := tc.PrimaryNode()
	_, err := tc.SQL(tc.Ctx, first, "create extension citext; create extension pg_stat_statements")
	tc.Must(err)
	_, err = tc.Exec(tc.Ctx, odd, "rm $(pg_config --sharedir)/extension/citext*")
	tc.Must(err)
	tc.Must(tc.ContainerOf(odd).Kill(tc.Ctx))
	tc.Must(tc.ContainerOf(odd).Restart(tc.Ctx)) // it checks its image soon after a start
	tc.WaitOutput(odd, "pgquorum status", odd+": the image does not match the data: extension citext is not in this image (database postgres)", 0)
	tc.WaitOutput(odd, "pgquorum status", "extension pg_stat_statements needs pg_stat_statements in shared_preload_libraries, where this node does not have it", 0)
	tc.AwaitRedundancy()

	second := tc.KillAndAwaitFailover(first)
	if second == odd {
		t.Fatalf("%s was elected although %s could take over", odd, tc.OtherNode(first))
	}
	tc.StopAndVerify()
	never := filepath.Join(t.TempDir(), "never.yml")
	tc.Must(os.WriteFile(never, fmt.Appendf(nil, "services: {%s: {environment: {PGQUORUM_PRIORITY: \"0\"}}}\n", first), 0o644))
	_, err = tc.Compose(tc.Ctx, "-f", never, "up", "-d", first)
	tc.Must(err)
	tc.AwaitRedundancy()

	tc.Must(inTemplate1(tc, second, "alter database postgres allow_connections false"))
	tc.Must(inTemplate1(tc, second, "select pg_terminate_backend(pid) from pg_stat_activity where datname = 'postgres'"))
	if _, err := tc.SQL(tc.Ctx, second, "select 1"); err == nil || !strings.Contains(err.Error(), "not currently accepting") {
		t.Fatalf("database postgres is open: %v", err)
	}
	if third := tc.KillAndAwaitFailover(second); third != odd {
		t.Fatalf("%s was elected, whose priority is 0", third)
	}
	tc.Must(inTemplate1(tc, odd, "create database more"))
}

// inTemplate1 runs a statement in template1.
func inTemplate1(tc *harness.Cluster, node, statement string) error {
	_, err := tc.Exec(tc.Ctx, node, fmt.Sprintf("psql -XAtq -v ON_ERROR_STOP=1 -U postgres -d template1 -c %q", statement))
	return err
}
