// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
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

// TestGatewayCertificate: a standalone gateway and a node's show the user's certificate and its renewal. They keep the sessions
// of both ports, although the nodes have a certificate of the user's too.
func TestGatewayCertificate(t *testing.T) {
	needs.Declare(t, needs.Long)
	dir := t.TempDir()
	issue := func(seed string) {
		files, err := certs.PostgresOf(cluster.KeySeed{Generation: 1, Seed: seed}, "db")
		for name, text := range map[string][]byte{"cert": files.Cert, "key": files.Key, "ca": files.CA} {
			err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), text, 0o644))
		}
		if err = errors.Join(err, os.Chmod(dir, 0o755), os.WriteFile(filepath.Join(dir, "unreadable"), files.Key, 0o200)); err != nil {
			t.Fatal(err)
		}
	}
	issue("first")
	env := harness.NodeGatewayEnv()
	env["PGQUORUM_GATEWAY_TLS_CERT_FILE"], env["PGQUORUM_GATEWAY_TLS_KEY_FILE"] = "/tls/cert", "/tls/key"
	tc := harness.StartIdleCluster(t, harness.Options{Env: env, Files: map[string]string{"/tls": dir}})
	for _, n := range tc.Nodes() {
		tc.ExecAsPostgres(n, "install -m 600 /tls/cert /tls/key $PGDATA")
	}
	tc.ExecOnPrimary("pgquorum config set ssl_cert_file=cert ssl_key_file=key")
	flags := func(key string) []string {
		return []string{
			"--network", tc.Project() + "_default", "--tmpfs", "/var/lib/postgresql", "-v", dir + ":/tls:ro",
			"-e", "PGQUORUM_PEERS=" + strings.Join(tc.Nodes(), ","), "-e", "PGQUORUM_GATEWAY_KEY=" + tc.GatewayKey(),
			"-e", "PGQUORUM_GATEWAY_TLS_CERT_FILE=/tls/cert", "-e", "PGQUORUM_GATEWAY_TLS_KEY_FILE=/tls/" + key,
		}
	}
	if res := harness.RunContainer(t, flags("unreadable"), "pgquorum", "gateway"); res.Code != 78 || !strings.Contains(res.Stderr, "let user 999 read it") {
		t.Errorf("with a key that only root can read: exit code %d, %s", res.Code, res.Stderr)
	}
	standalone := harness.StartContainer(t, docker.Options{Args: []string{"pgquorum", "gateway"}, Flags: flags("key")})
	tc.Eventually("the gateway to be ready", func(ctx context.Context) error { return harness.GatewayReady(ctx, standalone) })
	password, err := tc.Password()
	tc.Must(err)

	sessions := map[string]*pgx.Conn{}
	for i, seed := range []string{"first", "renewed"} {
		if i > 0 {
			issue(seed)
		}
		for port, g := range map[int]docker.Container{5432: standalone, 5433: standalone, 6432: tc.ContainerOf("pg1"), 6433: tc.ContainerOf("pg1")} {
			harness.WaitLog(t, g, "clients get your certificate", i+1)
			ip, err := g.IP(tc.Ctx)
			tc.Must(err)
			c, err := pgx.Connect(tc.Ctx, fmt.Sprintf("host=%s port=%d user=postgres password=%s channel_binding=require sslmode=verify-ca sslrootcert=%s/ca", ip, port, password, dir))
			tc.Must(err)
			defer c.Close(tc.Ctx)
			sessions[fmt.Sprint(seed, " certificate, port ", port)] = c
		}
	}
	before := time.Now()
	tc.ExecOnPrimary("pgquorum restart")
	for name, c := range sessions {
		var moved bool
		if err := c.QueryRow(tc.Ctx, "select pg_postmaster_start_time() > $1", before).Scan(&moved); err != nil || !moved {
			t.Errorf("%s: moved %v: %v", name, moved, err)
		}
	}
}
