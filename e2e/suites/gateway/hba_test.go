// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestGatewayHBA: a rule for a client's address holds on every port of a standalone gateway and of a node's, and the
// client of a backend can be found.
func TestGatewayHBA(t *testing.T) {
	needs.Declare(t, needs.Long)
	env := harness.NodeGatewayEnv()
	env["PGQUORUM_GATEWAY_HBA"] = "on"
	tc := harness.StartIdleCluster(t, harness.Options{Env: env})
	tc.StartGateway()
	primary := tc.PrimaryNode()
	from := tc.OtherNode(primary)
	address, err := tc.Exec(tc.Ctx, from, "hostname -i")
	tc.Must(err)
	secret, err := tc.Password()
	tc.Must(err)
	psql := func(conninfo, script string) string {
		out, err := tc.Exec(tc.Ctx, from, fmt.Sprintf("PGPASSWORD=%s psql -XAtqw '%s user=postgres connect_timeout=20' 2>&1 <<'END' || true\n%s\nEND", secret, conninfo, script))
		tc.Must(err)
		return out
	}
	const whoAmI = "select pg_backend_pid() as pid \\gset\n\\setenv PID :pid\n\\! for n in pg1 pg2 pg3; do pgquorum client $PID --node $n; done"
	found := func(conninfo string) {
		if got := psql(conninfo, whoAmI); !strings.Contains(got, "serves "+address+" port") || !strings.Contains(got, "through the gateway") {
			t.Errorf("%s: the client at %s is not found: %s", conninfo, address, got)
		}
	}
	found("host=db port=5434 sslmode=require") // end to end

	tc.ExecOnPrimary("pgquorum hba add host template1 +postgres " + address + "/32 reject")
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
