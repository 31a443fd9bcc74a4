// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestOddImage: a node whose image lacks a needed extension reports that, and is promoted only as a last resort
// (PROTOCOL 5.4.e). A failover does not need database postgres (12.6).
func TestOddImage(t *testing.T) {
	onlyVariants(t)
	const odd = "pg2" // it would be preferred
	tc := startCluster(t, clusterOptions{project: "pgq-odd", port: 25341, nodeEnv: map[string]map[string]string{odd: {"PGQUORUM_PRIORITY": "100"}}})
	if tc.primary() == odd {
		_, err := tc.exec(tc.ctx, odd, "pgquorum switchover pg1")
		tc.must(err)
	}
	first := tc.primary()
	_, err := tc.sql(tc.ctx, first, "create extension citext; create extension pg_stat_statements")
	tc.must(err)
	_, err = tc.exec(tc.ctx, odd, "rm $(pg_config --sharedir)/extension/citext*")
	tc.must(err)
	tc.must(tc.container(odd).Kill(tc.ctx))
	tc.must(tc.container(odd).Restart(tc.ctx)) // it checks its image soon after a start
	tc.waitOutput(odd, "pgquorum status", odd+": extension citext is not in this image (database postgres)", 0)
	tc.waitOutput(odd, "pgquorum status", "extension pg_stat_statements needs pg_stat_statements in shared_preload_libraries, where this node does not have it", 0)
	tc.waitRedundant(30 * time.Second)

	second := tc.killAndAwaitFailover(first)
	if second == odd {
		t.Fatalf("%s was elected although %s could take over", odd, tc.otherNode(first))
	}
	tc.stopAndVerify()
	never := filepath.Join(t.TempDir(), "never.yml")
	tc.must(os.WriteFile(never, fmt.Appendf(nil, "services: {%s: {environment: {PGQUORUM_PRIORITY: \"0\"}}}\n", first), 0o644))
	_, err = tc.Compose(tc.ctx, "-f", never, "up", "-d", first)
	tc.must(err)
	tc.waitRedundant(60 * time.Second)

	tc.must(tc.inTemplate1(second, "alter database postgres allow_connections false"))
	tc.must(tc.inTemplate1(second, "select pg_terminate_backend(pid) from pg_stat_activity where datname = 'postgres'"))
	if _, err := tc.sql(tc.ctx, second, "select 1"); err == nil || !strings.Contains(err.Error(), "not currently accepting") {
		t.Fatalf("database postgres is open: %v", err)
	}
	if third := tc.killAndAwaitFailover(second); third != odd {
		t.Fatalf("%s was elected, whose priority is 0", third)
	}
	tc.must(tc.inTemplate1(odd, "create database more"))
}

// inTemplate1 runs a statement in template1.
func (tc *testCluster) inTemplate1(node, statement string) error {
	_, err := tc.exec(tc.ctx, node, fmt.Sprintf("psql -XAtq -v ON_ERROR_STOP=1 -U postgres -d template1 -c %q", statement))
	return err
}
