// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"testing"

	"github.com/pgquorum/pgquorum/certs"
	"github.com/pgquorum/pgquorum/cluster"
)

// TestOwnCertificate: a TLS client without SCRAM gets through the gateway although each node has a certificate of the user's.
// That holds while the file is renewed and not yet reloaded (PROTOCOL 16.10).
func TestOwnCertificate(t *testing.T) {
	onlyVariants(t)
	const port = 27209
	tc := startIdleCluster(t, clusterOptions{project: "pgq-own-certificate", port: 27201})
	install := func(node, seed string) {
		files, err := certs.PostgresOf(cluster.KeySeed{Generation: 1, Seed: seed}, node)
		tc.must(err)
		tc.execAsPostgres(node, fmt.Sprintf("umask 77 && echo '%s' >$PGDATA/own.crt && echo '%s' >$PGDATA/own.key", files.Cert, files.Key))
	}
	for _, n := range tc.Nodes() {
		install(n, "of "+n)
	}
	tc.execOnPrimary(`psql -U postgres -c "set password_encryption = md5" -c "create role legacy login password 'secret'" &&
		pgquorum hba add 'hostssl all legacy all md5' && pgquorum config set ssl_cert_file=own.crt ssl_key_file=own.key`)
	tc.startGateway(port)
	login := func(ctx context.Context) error {
		conn, err := tc.connect(ctx, fmt.Sprintf("host=127.0.0.1 port=%d user=legacy password=secret dbname=postgres sslmode=require", port))
		if err != nil {
			return err
		}
		return conn.Close(ctx)
	}
	p := tc.primary()
	tc.waitOutput(p, `psql -U postgres -Atc 'show ssl_cert_file'`, "own.crt", 0)
	tc.must(login(tc.ctx))
	install(p, "renewed")
	tc.must(login(tc.ctx))
	tc.switchOverTo(tc.otherNode(p))
	tc.must(login(tc.ctx))
}
