// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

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
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// startSidecarGateway starts the service shown in docs/guides/connect.md, under a name that does not clash with the
// shipped gateway.
func startSidecarGateway(tc *harness.Cluster) docker.Container {
	tc.T.Helper()
	text := manual.Block(tc.T, "sidecar-gateway") + "\n"
	text = strings.NewReplacer("  db:\n", "  beside:\n", "image: pgquorum-gateway\n", "image: "+harness.GatewayImage()+"\n").Replace(text)
	if !strings.Contains(text, "  beside:\n    image: "+harness.GatewayImage()+"\n") {
		tc.T.Fatalf("block sidecar-gateway shows no service:\n%s", text)
	}
	tc.T.Setenv("PGQUORUM_GATEWAY_KEY", tc.GatewayKey())
	file := filepath.Join(tc.T.TempDir(), "application.yml")
	tc.Must(os.WriteFile(file, []byte(text), 0o644))
	_, err := tc.Compose(tc.Ctx, "-f", file, "up", "-d", "beside")
	tc.Must(err)
	return tc.ContainerOf("beside")
}

// TestGateway: a client that knows one host and port continues after every primary change, and loses no acknowledged
// row. Its outage is logged next to that of multi-host clients.
func TestGateway(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartIdleCluster(t, harness.Options{})
	tc.Must(tc.Up(tc.Ctx, stack.Gateway))
	for _, g := range []docker.Container{tc.ContainerOf(stack.Gateway), startSidecarGateway(tc)} {
		tc.Must(docker.Wait(harness.Deadline(t, harness.HangTimeout), "the gateway to be ready", func(ctx context.Context) error { return harness.GatewayReady(ctx, g) }))
	}
	reader, err := tc.ReadAddress()
	tc.Must(err)
	conn, err := pgx.Connect(tc.Ctx, reader)
	tc.Must(err)
	var standby bool
	tc.Must(conn.QueryRow(tc.Ctx, "select pg_is_in_recovery()").Scan(&standby))
	checkCancelRequest(tc, conn)
	tc.Must(conn.Close(tc.Ctx))
	if !standby {
		t.Error("port 5433 leads to the primary")
	}
	checkVerifyFull(tc, "db", "beside")

	address, err := tc.Address()
	tc.Must(err)
	tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: address})
	tc.Must(err)
	tc.Must(docker.Wait(harness.Deadline(t, harness.HangTimeout), "the status to list two gateways, and the client of one", func(ctx context.Context) error {
		st, err := tc.AnyStatus(ctx)
		if err == nil && (len(st.Gateways) != 2 || st.Gateways[0].Ports[0].Clients+st.Gateways[1].Ports[0].Clients != 1) {
			err = fmt.Errorf("it lists %+v", st.Gateways)
		}
		return err
	}))
	all, err := tc.DSN()
	tc.Must(err)
	ip, err := tc.ContainerOf("beside").IP(tc.Ctx)
	tc.Must(err)
	password, err := tc.Password()
	tc.Must(err)
	for _, f := range []harness.Fault{harness.KillInit, harness.PausePrimary, harness.StopPrimary, harness.SwitchOver} {
		list, err := ledger.Start(tc.Ctx, ledger.Options{DSN: all})
		tc.Must(err)
		each, err := ledger.Start(tc.Ctx, ledger.Options{DSN: all, PerHost: true})
		tc.Must(err)
		passed, err := ledger.Start(tc.Ctx, ledger.Options{DSN: "postgresql://postgres:" + password + "@" + ip + ":5434/postgres"})
		tc.Must(err)
		tc.RunFault(f)
		a, _ := list.Stop().Outage()
		b, _ := each.Stop().Outage()
		c, _ := passed.Stop().Outage()
		t.Logf("%s: beside it, %s through the port that passes bytes through, %s for a client with a list of all nodes, %s for one that has a "+
			"connection to each", f.Name, c.Round(time.Millisecond), a.Round(time.Millisecond), b.Round(time.Millisecond))
	}
	tc.StopAndVerify()
	if code, err := tc.ContainerOf(stack.Gateway).Stop(tc.Ctx, 10*time.Second); err != nil || code != 0 {
		t.Errorf("the gateway exits with code %d (%v)", code, err)
	}
}

// checkCancelRequest checks that a CancelRequest, which uses its own connection, reaches the right server.
func checkCancelRequest(tc *harness.Cluster, conn *pgx.Conn) {
	tc.T.Helper()
	ended := make(chan error, 1)
	go func() {
		_, err := conn.Exec(tc.Ctx, "select pg_sleep(60)")
		ended <- err
	}()
	var failed error
	tc.Must(docker.Wait(harness.Deadline(tc.T, harness.HangTimeout), "a statement to be cancelled", func(ctx context.Context) error {
		select {
		case failed = <-ended:
			return nil
		default: // it may not have begun
			return cmp.Or(conn.PgConn().CancelRequest(ctx), errors.New("it goes on"))
		}
	}))
	if pg, ok := errors.AsType[*pgconn.PgError](failed); !ok || pg.Code != "57014" {
		tc.T.Errorf("the statement ends with %v", failed)
	}
}

// checkVerifyFull checks that sslmode=verify-full accepts the gateway's name, and rejects a name that is not in the
// certificate.
func checkVerifyFull(tc *harness.Cluster, name, not string) {
	tc.T.Helper()
	_, err := tc.Exec(tc.Ctx, "pg1", "pgquorum ca >/tmp/ca.pem")
	tc.Must(err)
	const ask = `PGPASSWORD="$(cat /run/secrets/postgres_password)" psql -XAtc "select ssl from pg_stat_ssl where pid = pg_backend_pid()" ` +
		`"host=%s user=postgres sslmode=verify-full sslrootcert=/tmp/ca.pem"`
	if got, err := tc.Exec(tc.Ctx, "pg1", fmt.Sprintf(ask, name)); err != nil || got != "t" {
		tc.T.Errorf("as %s: %s %v", name, got, err)
	}
	if _, err := tc.Exec(tc.Ctx, "pg1", fmt.Sprintf(ask, not)); err == nil || !strings.Contains(err.Error(), "does not match host name") {
		tc.T.Errorf("as %s, which the certificate does not have: %v", not, err)
	}
}

// TestGatewayImage: the gateway image needs no command, capabilities or writable file system. If only root can read the
// key, it reads it and drops root. A gateway with the wrong key reports that.
func TestGatewayImage(t *testing.T) {
	const otherKey = "pg1 has another PGQUORUM_GATEWAY_KEY than this gateway, or none: give both the same"
	file := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(file, []byte(rand.Text()+rand.Text()), 0o600); err != nil {
		t.Fatal(err)
	}
	net := harness.NewNetwork(t)
	node := harness.StartContainer(t, docker.Options{Flags: harness.MemberFlags("pg1", "pg1", "--network", net, "-p", "127.0.0.1::5432", "-e", "POSTGRES_PASSWORD="+harness.Password, "-e", "PGQUORUM_GATEWAY_KEY="+harness.AnotherSecret)})
	harness.WaitServing(t, node)
	for _, c := range []struct {
		name  string
		says  string
		flags []string
	}{
		{"as it is", "clients are routed to pg1", []string{"-e", "PGQUORUM_GATEWAY_KEY=" + harness.AnotherSecret}},
		{"as root with another key", "no primary serves: clients wait; no link to pg1: " + otherKey, []string{
			"--user", "0", "-e", "PGQUORUM_GATEWAY_KEY_FILE=/key", "-v", file + ":/key:ro",
			"--cap-add", "DAC_READ_SEARCH", "--cap-add", "SETGID", "--cap-add", "SETUID",
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			flags := append([]string{"--network", net, "--read-only", "--cap-drop", "ALL", "-e", "PGQUORUM_PEERS=pg1"}, c.flags...)
			g := harness.StartContainer(t, docker.Options{Name: harness.UniqueName(t), Image: harness.GatewayImage(), Flags: flags})
			err := docker.Wait(harness.Deadline(t, harness.HangTimeout), "the gateway to report that "+c.says, func(ctx context.Context) error {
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
				harness.WaitLog(t, g, otherKey, 1)
				if harness.GatewayReady(t.Context(), g) == nil {
					t.Error("a gateway with another key is ready")
				}
			}
			if code, err := g.Stop(t.Context(), 10*time.Second); err != nil || code != 0 {
				t.Errorf("it exits with code %d (%v)", code, err)
			}
		})
	}
}
