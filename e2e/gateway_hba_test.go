// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"fmt"
	"strings"
	"testing"
)

// TestGatewayHBA: a rule for a client's address holds on every port of a standalone gateway and of a node's, and the
// client of a backend can be found.
func TestGatewayHBA(t *testing.T) {
	env := nodeGatewayEnv()
	env["PGQUORUM_GATEWAY_HBA"] = "on"
	tc := startIdleCluster(t, clusterOptions{project: "pgq-gatewayhba", port: 26871, env: env})
	tc.startGateway(26876)
	primary := tc.primary()
	from := tc.otherNode(primary)
	address, err := tc.exec(tc.ctx, from, "hostname -i")
	tc.must(err)
	secret, err := tc.Password()
	tc.must(err)
	psql := func(conninfo, script string) string {
		out, err := tc.exec(tc.ctx, from, fmt.Sprintf("PGPASSWORD=%s psql -XAtqw '%s user=postgres connect_timeout=20' 2>&1 <<'END' || true\n%s\nEND", secret, conninfo, script))
		tc.must(err)
		return out
	}
	const whoAmI = "select pg_backend_pid() as pid \\gset\n\\setenv PID :pid\n\\! for n in pg1 pg2 pg3; do pgquorum client $PID --node $n; done"
	found := func(conninfo string) {
		if got := psql(conninfo, whoAmI); !strings.Contains(got, "serves "+address+" port") || !strings.Contains(got, "through the gateway") {
			t.Errorf("%s: the client at %s is not found: %s", conninfo, address, got)
		}
	}
	found("host=db port=5434 sslmode=require") // end to end

	tc.execOnPrimary("pgquorum hba add host template1 +postgres " + address + "/32 reject")
	const rejected = "pg_hba.conf rejects connection for host"
	if got := psql("dbname=template1 host="+primary, ""); !strings.Contains(got, rejected) {
		t.Fatalf("the rule does not count at the node: %s", got)
	}
	for host, first := range map[string]int{"db": 5432, primary: 6432} {
		for port := first; port < first+3; port++ {
			for _, sslmode := range []string{"disable", "require channel_binding=require"} {
				conninfo := fmt.Sprintf("host=%s port=%d sslmode=%s", host, port, sslmode)
				if got := psql("dbname=template1 "+conninfo, "select 'logged in'"); !strings.Contains(got, rejected+` "`+address) {
					t.Errorf("%s: %s", conninfo, got)
				}
				found(conninfo)
			}
		}
	}
}
