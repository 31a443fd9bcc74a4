// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/internal/manual"
)

// startSidecarGateway starts the service shown in docs/guides/connect.md, under a name that does not clash with the
// shipped gateway.
func (tc *testCluster) startSidecarGateway() docker.Container {
	tc.t.Helper()
	text := manual.Block(tc.t, "sidecar-gateway") + "\n"
	text = strings.NewReplacer("  db:\n", "  beside:\n", "image: pgquorum-gateway\n", "image: "+gatewayImage()+"\n").Replace(text)
	if !strings.Contains(text, "  beside:\n    image: "+gatewayImage()+"\n") {
		tc.t.Fatalf("block sidecar-gateway shows no service:\n%s", text)
	}
	tc.t.Setenv("PGQUORUM_GATEWAY_KEY", tc.gatewayKey())
	file := filepath.Join(tc.t.TempDir(), "application.yml")
	tc.must(os.WriteFile(file, []byte(text), 0o644))
	_, err := tc.Compose(tc.ctx, "-f", file, "up", "-d", "beside")
	tc.must(err)
	return tc.container("beside")
}

// TestGateway: a client that knows one host and port continues after every primary change, and loses no acknowledged
// row. Its outage is logged next to that of multi-host clients.
func TestGateway(t *testing.T) {
	tc := startIdleCluster(t, clusterOptions{project: "pgq-gateway", port: 25521})
	tc.must(tc.Up(tc.ctx, stack.Gateway))
	for _, g := range []docker.Container{tc.container(stack.Gateway), tc.startSidecarGateway()} {
		tc.must(docker.Wait(deadline(t, 30*time.Second), "the gateway to be ready", func(ctx context.Context) error { return gatewayReady(ctx, g) }))
	}
	reader, err := tc.ReadAddress()
	tc.must(err)
	conn, err := pgx.Connect(tc.ctx, reader)
	tc.must(err)
	var standby bool
	tc.must(conn.QueryRow(tc.ctx, "select pg_is_in_recovery()").Scan(&standby))
	tc.checkCancelRequest(conn)
	tc.must(conn.Close(tc.ctx))
	if !standby {
		t.Error("port 5433 leads to the primary")
	}
	tc.checkVerifyFull("db", "beside")

	address, err := tc.Address()
	tc.must(err)
	tc.ledger, err = ledger.Start(tc.ctx, ledger.Options{DSN: address})
	tc.must(err)
	tc.must(docker.Wait(deadline(t, 30*time.Second), "the status to list two gateways, and the client of one", func(ctx context.Context) error {
		st, err := tc.AnyStatus(ctx)
		if err == nil && (len(st.Gateways) != 2 || st.Gateways[0].Ports[0].Clients+st.Gateways[1].Ports[0].Clients != 1) {
			err = fmt.Errorf("it lists %+v", st.Gateways)
		}
		return err
	}))
	all, err := tc.DSN()
	tc.must(err)
	ip, err := tc.container("beside").IP(tc.ctx)
	tc.must(err)
	password, err := tc.Password()
	tc.must(err)
	for _, f := range []fault{killInit, pausePrimary, stopPrimary, switchOver} {
		list, err := ledger.Start(tc.ctx, ledger.Options{DSN: all})
		tc.must(err)
		each, err := ledger.Start(tc.ctx, ledger.Options{DSN: all, PerHost: true})
		tc.must(err)
		passed, err := ledger.Start(tc.ctx, ledger.Options{DSN: "postgresql://postgres:" + password + "@" + ip + ":5434/postgres"})
		tc.must(err)
		tc.runFault(f)
		a, _ := list.Stop().Outage()
		b, _ := each.Stop().Outage()
		c, _ := passed.Stop().Outage()
		t.Logf("%s: beside it, %s through the port that passes bytes through, %s for a client with a list of all nodes, %s for one that has a "+
			"connection to each", f.name, c.Round(time.Millisecond), a.Round(time.Millisecond), b.Round(time.Millisecond))
	}
	tc.stopAndVerify()
	if code, err := tc.container(stack.Gateway).Stop(tc.ctx, 10*time.Second); err != nil || code != 0 {
		t.Errorf("the gateway exits with code %d (%v)", code, err)
	}
}

// checkCancelRequest checks that a CancelRequest, which uses its own connection, reaches the right server.
func (tc *testCluster) checkCancelRequest(conn *pgx.Conn) {
	tc.t.Helper()
	ended := make(chan error, 1)
	go func() {
		_, err := conn.Exec(tc.ctx, "select pg_sleep(60)")
		ended <- err
	}()
	var failed error
	tc.must(docker.Wait(deadline(tc.t, 20*time.Second), "a statement to be cancelled", func(ctx context.Context) error {
		select {
		case failed = <-ended:
			return nil
		default: // it may not have begun
			return cmp.Or(conn.PgConn().CancelRequest(ctx), errors.New("it goes on"))
		}
	}))
	if pg := (*pgconn.PgError)(nil); !errors.As(failed, &pg) || pg.Code != "57014" {
		tc.t.Errorf("the statement ends with %v", failed)
	}
}

// checkVerifyFull checks that sslmode=verify-full accepts the gateway's name, and rejects a name that is not in the
// certificate.
func (tc *testCluster) checkVerifyFull(name, not string) {
	tc.t.Helper()
	_, err := tc.exec(tc.ctx, "pg1", "pgquorum ca >/tmp/ca.pem")
	tc.must(err)
	const ask = `PGPASSWORD="$(cat /run/secrets/postgres_password)" psql -XAtc "select ssl from pg_stat_ssl where pid = pg_backend_pid()" ` +
		`"host=%s user=postgres sslmode=verify-full sslrootcert=/tmp/ca.pem"`
	if got, err := tc.exec(tc.ctx, "pg1", fmt.Sprintf(ask, name)); err != nil || got != "t" {
		tc.t.Errorf("as %s: %s %v", name, got, err)
	}
	if _, err := tc.exec(tc.ctx, "pg1", fmt.Sprintf(ask, not)); err == nil || !strings.Contains(err.Error(), "does not match host name") {
		tc.t.Errorf("as %s, which the certificate does not have: %v", not, err)
	}
}

// TestGatewayImage: the gateway image needs no command, capabilities or writable file system. If only root can read the
// key, it reads it and drops root. A gateway with the wrong key reports that.
func TestGatewayImage(t *testing.T) {
	t.Parallel()
	const otherKey = "pg1 has another PGQUORUM_GATEWAY_KEY than this gateway, or none: give both the same"
	file := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(file, []byte(rand.Text()+rand.Text()), 0o600); err != nil {
		t.Fatal(err)
	}
	net := newNetwork(t)
	node := startContainer(t, docker.Options{Flags: memberFlags("pg1", "pg1", "--network", net, "-p", "127.0.0.1::5432", "-e", "POSTGRES_PASSWORD="+password, "-e", "PGQUORUM_GATEWAY_KEY="+anotherSecret)})
	waitServing(t, node)
	for _, c := range []struct {
		name  string
		says  string
		flags []string
	}{
		{"as it is", "clients are routed to pg1", []string{"-e", "PGQUORUM_GATEWAY_KEY=" + anotherSecret}},
		{"as root with another key", "no primary serves: clients wait; no link to pg1: " + otherKey, []string{
			"--user", "0", "-e", "PGQUORUM_GATEWAY_KEY_FILE=/key", "-v", file + ":/key:ro",
			"--cap-add", "DAC_READ_SEARCH", "--cap-add", "SETGID", "--cap-add", "SETUID",
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			flags := append([]string{"--network", net, "--read-only", "--cap-drop", "ALL", "-e", "PGQUORUM_PEERS=pg1"}, c.flags...)
			g := startContainer(t, docker.Options{Name: uniqueName(t), Image: gatewayImage(), Flags: flags})
			err := docker.Wait(deadline(t, 30*time.Second), "the gateway to report that "+c.says, func(ctx context.Context) error {
				res, err := g.Exec(ctx, "pgquorum", "health")
				if err == nil && (res.Code != 0 || res.Stdout != c.says+"\n") {
					err = fmt.Errorf("code %d: %s%s", res.Code, res.Stdout, res.Stderr)
				}
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
			top, err := docker.Command(t.Context(), "top", g.ID, "-o", "pid,uid")
			if words := strings.Fields(top.Stdout); err != nil || words[len(words)-1] != "65534" {
				t.Errorf("it runs as %q, %v", top.Stdout, err)
			}
			if strings.Contains(c.name, "another key") {
				waitLog(t, g, otherKey, 1)
				if gatewayReady(t.Context(), g) == nil {
					t.Error("a gateway with another key is ready")
				}
			}
			if code, err := g.Stop(t.Context(), 10*time.Second); err != nil || code != 0 {
				t.Errorf("it exits with code %d (%v)", code, err)
			}
		})
	}
}
