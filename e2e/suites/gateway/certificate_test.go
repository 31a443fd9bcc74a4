// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"context"
	"fmt"
	"testing"

	"github.com/pgquorum/pgquorum/certs"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/internal/needs"
)

// TestOwnCertificate: a TLS client without SCRAM gets through the gateway although each node has a certificate of the user's.
// That holds while the file is renewed and not yet reloaded (PROTOCOL 16.10).
func TestOwnCertificate(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	tc := harness.StartIdleCluster(t, harness.Options{})
	install := func(node, seed string) {
		files, err := certs.PostgresOf(cluster.KeySeed{Generation: 1, Seed: seed}, node)
		tc.Must(err)
		tc.ExecAsPostgres(node, fmt.Sprintf("umask 77 && echo '%s' >$PGDATA/own.crt && echo '%s' >$PGDATA/own.key", files.Cert, files.Key))
	}
	for _, n := range tc.Nodes() {
		install(n, "of "+n)
	}
	tc.ExecOnPrimary(`psql -U postgres -c "set password_encryption = md5" -c "create role legacy login password 'secret'" &&
		pgquorum hba add 'hostssl all legacy all md5' && pgquorum config set ssl_cert_file=own.crt ssl_key_file=own.key`)
	tc.StartGateway()
	login := func(ctx context.Context) error {
		conn, err := tc.Connect(ctx, fmt.Sprintf("host=127.0.0.1 port=%d user=legacy password=secret dbname=postgres sslmode=require", tc.Slot.GatewayPort()))
		if err != nil {
			return err
		}
		return conn.Close(ctx)
	}
	p := tc.PrimaryNode()
	tc.WaitOutput(p, `psql -U postgres -Atc 'show ssl_cert_file'`, "own.crt", 0)
	tc.Must(login(tc.Ctx))
	install(p, "renewed")
	tc.Must(login(tc.Ctx))
	tc.SwitchOverTo(tc.OtherNode(p))
	tc.Must(login(tc.Ctx))
}
