// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// TestRotateKeys replaces all keys under clients that verify the server, while one node is absent. The next rotation
// spans a failover, and a clone and a restart of all nodes follow it.
func TestRotateKeys(t *testing.T) {
	onlyVariants(t)
	env := nodeGatewayEnv()
	env["PGQUORUM_CERT_NAMES"] = "db,127.0.0.1"
	tc := startCluster(t, clusterOptions{project: "pgq-keys", port: 25861, env: env})
	tc.must(tc.Up(tc.ctx, stack.Gateway))
	tc.eventually("the gateway to be ready", func(ctx context.Context) error { return gatewayReady(ctx, tc.container(stack.Gateway)) })
	p := tc.primary()
	absent, standby := tc.standbys(p)[0], tc.standbys(p)[1]
	old := tc.clusterCAs(p, 1)
	password, err := tc.exec(tc.ctx, standby, `sed -n 's/^password=//p' /var/lib/postgresql/pgquorum/pg/service.conf`)
	tc.must(err)
	replicate := `PGPASSWORD=` + password + ` psql -XAtc "select 'in'" "host=` + p + ` user=pgquorum dbname=postgres"`
	tc.checkOutput(standby, 0, replicate, "in")
	tc.stopNode(absent)

	session, logins := tc.startVerifyingWriter(old, false), tc.startVerifyingWriter(old, true)
	tc.checkOutput(standby, 0, "pgquorum rotate-keys", "--finish")
	tc.waitOutput(p, "pgquorum status || true", "a key rotation is unfinished", 0)
	both := tc.clusterCAs(p, 2)
	tc.waitVerifies(p, old, true)
	tc.waitVerifies(p, both, true)
	tc.checkNoFailedWrite("new connections with the old CA", logins)

	logins = tc.startVerifyingWriter(both, true)
	tc.checkOutput(standby, 0, "pgquorum rotate-keys --finish", "until it has caught up: "+absent)
	tc.checkOutput(standby, 2, replicate, "password authentication failed")
	fresh := tc.clusterCAs(standby, 1)
	tc.waitVerifies(p, old, false)
	tc.waitVerifies(p, fresh, true)
	tc.checkNoFailedWrite("new connections with both CAs", logins)
	tc.checkNoFailedWrite("a session that began with the old CA", session)

	tc.must(tc.Up(tc.ctx, absent))
	tc.waitSettled("the absent node is back", 2*time.Minute)
	tc.waitVerifies(absent, fresh, true)

	// Both standbys have the old password until they are promoted or follow.
	tc.checkOutput(p, 0, "pgquorum rotate-keys", "--finish")
	for _, n := range tc.standbys(p) {
		_, err := tc.sql(tc.ctx, n, "select pg_wal_replay_pause()")
		tc.must(err)
	}
	tc.checkOutput(p, 0, "pgquorum rotate-keys --finish", "until it has caught up")
	next := tc.killAndAwaitFailover(p)
	tc.must(tc.Wipe(tc.ctx, p))
	tc.must(tc.Up(tc.ctx, p))
	tc.waitSettled("after the failover and the clone", 3*time.Minute)
	third := tc.clusterCAs(next, 1)
	tc.waitVerifies(p, third, true)
	tc.waitVerifies(p, fresh, false)

	tc.killNodes(tc.Nodes()...)
	tc.must(tc.Up(tc.ctx, tc.Nodes()...))
	tc.waitSettled("after a restart of all nodes", 2*time.Minute)
	tc.waitVerifies(tc.primary(), third, true)
	tc.stopAndVerify()
}

// clusterCAs returns what pgquorum ca prints, which must be so many certificates.
func (tc *testCluster) clusterCAs(node string, want int) string {
	tc.t.Helper()
	pem, err := tc.exec(tc.ctx, node, "pgquorum ca")
	if tc.must(err); strings.Count(pem, "BEGIN CERTIFICATE") != want {
		tc.t.Fatalf("pgquorum ca on %s does not print %d certificates:\n%s", node, want, pem)
	}
	return pem
}

// startVerifyingWriter writes through the separate gateway with sslmode=verify-full.
func (tc *testCluster) startVerifyingWriter(ca string, reconnect bool) *ledger.Ledger {
	tc.t.Helper()
	file := filepath.Join(tc.t.TempDir(), "ca.pem")
	tc.must(os.WriteFile(file, []byte(ca), 0o600))
	address, err := tc.Address()
	tc.must(err)
	u, err := url.Parse(address)
	tc.must(err)
	u.RawQuery = url.Values{"sslmode": {"verify-full"}, "sslrootcert": {file}}.Encode()
	l, err := ledger.Start(tc.ctx, ledger.Options{DSN: u.String(), Anew: reconnect, Limit: 10 * time.Second})
	tc.must(err)
	return l
}

// checkNoFailedWrite stops a writer after one more write.
func (tc *testCluster) checkNoFailedWrite(who string, l *ledger.Ledger) {
	tc.t.Helper()
	before := len(l.Snapshot())
	tc.eventually(who+" to write", func(context.Context) error { return errorIf(len(l.Snapshot()) <= before+1, "no attempt has ended") })
	h := l.Stop()
	tc.t.Logf("%s: %d writes", who, len(h))
	for _, a := range h {
		if a.Outcome != ledger.Acknowledged {
			tc.t.Fatalf("%s: %+v", who, a)
		}
	}
}

// waitVerifies waits until libpq accepts, or rejects, a node's Postgres and both kinds of gateway with a CA file.
func (tc *testCluster) waitVerifies(node, ca string, accepted bool) {
	tc.t.Helper()
	want, code := "verified", 0
	if !accepted {
		want, code = "certificate verify failed", 2
	}
	for _, target := range []string{"host=" + node, "host=db hostaddr=127.0.0.1 port=6432", "host=db", "host=db port=5434"} {
		tc.waitOutput(node, fmt.Sprintf(`echo '%s' >/tmp/ca.pem; PGPASSWORD="$(cat /run/secrets/postgres_password)" psql -XAtc "select 'verified'" `+
			`"%s user=postgres sslmode=verify-full sslrootcert=/tmp/ca.pem"`, ca, target), want, code)
	}
}
