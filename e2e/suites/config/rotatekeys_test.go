// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package config

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestRotateKeys replaces all keys under clients that verify the server, while one node is absent. The next rotation
// spans a failover, and a clone and a restart of all nodes follow it.
func TestRotateKeys(t *testing.T) {
	needs.Declare(t, needs.Long)
	env := harness.NodeGatewayEnv()
	env["PGQUORUM_CERT_NAMES"] = "db,127.0.0.1"
	tc := harness.StartCluster(t, harness.Options{Env: env})
	tc.Must(tc.Up(tc.Ctx, stack.Gateway))
	tc.Eventually("the gateway to be ready", func(ctx context.Context) error { return harness.GatewayReady(ctx, tc.ContainerOf(stack.Gateway)) })
	p := tc.PrimaryNode()
	absent, standby := tc.Standbys(p)[0], tc.Standbys(p)[1]
	old := clusterCAs(tc, p, 1)
	password, err := tc.Exec(tc.Ctx, standby, `sed -n 's/^password=//p' /var/lib/postgresql/pgquorum/pg/service.conf`)
	tc.Must(err)
	replicate := `PGPASSWORD=` + password + ` psql -XAtc "select 'in'" "host=` + p + ` user=pgquorum dbname=postgres"`
	tc.CheckOutput(standby, 0, replicate, "in")
	tc.StopNode(absent)

	session, logins := startVerifyingWriter(tc, old, false), startVerifyingWriter(tc, old, true)
	tc.CheckOutput(standby, 0, "pgquorum rotate-keys", "--finish")
	tc.WaitOutput(p, "pgquorum status || true", "a key rotation is unfinished", 0)
	both := clusterCAs(tc, p, 2)
	waitVerifies(tc, p, old, true)
	waitVerifies(tc, p, both, true)
	checkNoFailedWrite(tc, "new connections with the old CA", logins)

	logins = startVerifyingWriter(tc, both, true)
	tc.CheckOutput(standby, 0, "pgquorum rotate-keys --finish", "until it has caught up: "+absent)
	tc.CheckOutput(standby, 2, replicate, "password authentication failed")
	fresh := clusterCAs(tc, standby, 1)
	waitVerifies(tc, p, old, false)
	waitVerifies(tc, p, fresh, true)
	checkNoFailedWrite(tc, "new connections with both CAs", logins)
	checkNoFailedWrite(tc, "a session that began with the old CA", session)

	tc.Must(tc.Up(tc.Ctx, absent))
	tc.WaitSettled("the absent node is back")
	waitVerifies(tc, absent, fresh, true)

	// Both standbys have the old password until they are promoted or follow.
	tc.CheckOutput(p, 0, "pgquorum rotate-keys", "--finish")
	for _, n := range tc.Standbys(p) {
		_, err := tc.SQL(tc.Ctx, n, "select pg_wal_replay_pause()")
		tc.Must(err)
	}
	tc.CheckOutput(p, 0, "pgquorum rotate-keys --finish", "until it has caught up")
	next := tc.KillAndAwaitFailover(p)
	tc.Must(tc.Wipe(tc.Ctx, p))
	tc.Must(tc.Up(tc.Ctx, p))
	tc.WaitSettled("after the failover and the clone")
	third := clusterCAs(tc, next, 1)
	waitVerifies(tc, p, third, true)
	waitVerifies(tc, p, fresh, false)

	tc.KillNodes(tc.Nodes()...)
	tc.Must(tc.Up(tc.Ctx, tc.Nodes()...))
	tc.WaitSettled("after a restart of all nodes")
	waitVerifies(tc, tc.PrimaryNode(), third, true)
	tc.StopAndVerify()
}

// clusterCAs returns what pgquorum ca prints, which must be so many certificates.
func clusterCAs(tc *harness.Cluster, node string, want int) string {
	tc.T.Helper()
	pem, err := tc.Exec(tc.Ctx, node, "pgquorum ca")
	if tc.Must(err); strings.Count(pem, "BEGIN CERTIFICATE") != want {
		tc.T.Fatalf("pgquorum ca on %s does not print %d certificates:\n%s", node, want, pem)
	}
	return pem
}

// startVerifyingWriter writes through the separate gateway with sslmode=verify-full.
func startVerifyingWriter(tc *harness.Cluster, ca string, reconnect bool) *ledger.Ledger {
	tc.T.Helper()
	file := filepath.Join(tc.T.TempDir(), "ca.pem")
	tc.Must(os.WriteFile(file, []byte(ca), 0o600))
	address, err := tc.Address()
	tc.Must(err)
	u, err := url.Parse(address)
	tc.Must(err)
	u.RawQuery = url.Values{"sslmode": {"verify-full"}, "sslrootcert": {file}}.Encode()
	l, err := ledger.Start(tc.Ctx, ledger.Options{DSN: u.String(), Anew: reconnect, Limit: 10 * time.Second})
	tc.Must(err)
	return l
}

// checkNoFailedWrite stops a writer after one more write.
func checkNoFailedWrite(tc *harness.Cluster, who string, l *ledger.Ledger) {
	tc.T.Helper()
	before := len(l.Snapshot())
	tc.Eventually(who+" to write", func(context.Context) error {
		return harness.ErrorIf(len(l.Snapshot()) <= before+1, "no attempt has ended")
	})
	h := l.Stop()
	tc.T.Logf("%s: %d writes", who, len(h))
	for _, a := range h {
		if a.Outcome != ledger.Acknowledged {
			tc.T.Fatalf("%s: %+v", who, a)
		}
	}
}

// waitVerifies waits until libpq accepts, or rejects, a node's Postgres and both kinds of gateway with a CA file.
func waitVerifies(tc *harness.Cluster, node, ca string, accepted bool) {
	tc.T.Helper()
	want, code := "verified", 0
	if !accepted {
		want, code = "certificate verify failed", 2
	}
	for _, target := range []string{"host=" + node, "host=db hostaddr=127.0.0.1 port=6432", "host=db", "host=db port=5434"} {
		tc.WaitOutput(node, fmt.Sprintf(`echo '%s' >/tmp/ca.pem; PGPASSWORD="$(cat /run/secrets/postgres_password)" psql -XAtc "select 'verified'" `+
			`"%s user=postgres sslmode=verify-full sslrootcert=/tmp/ca.pem"`, ca, target), want, code)
	}
}
