// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package config

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// gatewaySession logs in through the compose file's gateway.
func gatewaySession(tc *harness.Cluster) *pgx.Conn {
	tc.T.Helper()
	address, err := tc.Address()
	tc.Must(err)
	c, err := tc.Connect(tc.Ctx, address)
	tc.Must(err)
	tc.T.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

func mustRun(tc *harness.Cluster, c *pgx.Conn, statement string) {
	tc.T.Helper()
	_, err := c.Exec(tc.Ctx, statement)
	tc.Must(err)
}

// TestReloadSecrets rotates the secret and the gateway key from files that only root can read, without a restart.
func TestReloadSecrets(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartCluster(t, harness.Options{ShippedCaps: true, Env: harness.NodeGatewayEnv()})
	tc.RestartGatewayOn(tc.Image)
	session, primary, began := gatewaySession(tc), tc.PrimaryNode(), time.Now()
	if _, err := tc.SQL(tc.Ctx, primary, "SELECT pg_read_file('/run/secrets/pgquorum_secret')"); !strings.Contains(fmt.Sprint(err), "Permission denied") {
		t.Fatalf("the postgres user must not be able to read the file: %v", err)
	}
	second := harness.NewSecrets()
	first := tc.WriteSecrets(harness.Secrets{Secret: "short", GatewayKey: second.GatewayKey})
	tc.CheckOutput("pg1", 1, "pgquorum reload", "On pg1, pg2, pg3, the old secrets stay in use: PGQUORUM_SECRET: is too short")
	tc.WriteSecrets(second)
	tc.Must(harness.ContainsAll(tc.MustExec("pg2", "pgquorum reload"), []string{"A new PGQUORUM_SECRET is in use on pg1, pg2, pg3", "no longer accept"}))
	tc.Must(tc.CheckSecrets(tc.Ctx, first, false))
	tc.Must(tc.CheckSecrets(tc.Ctx, second, true))
	harness.WaitLog(t, tc.ContainerOf(stack.Gateway), "the old secret is no longer accepted", 1)
	if h := tc.Ledger.Snapshot().Since(began); h.Count(ledger.Acknowledged) != len(h) {
		t.Error("the clients were disturbed")
	}

	t.Log("only one node has reloaded when another restarts")
	third, standbys := harness.NewSecrets(), tc.Standbys(primary)
	tc.WriteSecrets(third)
	tc.Must(harness.ContainsAll(tc.MustExec(primary, "pgquorum reload "+primary), []string{"until the new one is in use on " + strings.Join(standbys, ", ")}))
	tc.KillNodes(standbys[0])
	tc.Must(tc.ContainerOf(standbys[0]).Restart(tc.Ctx))
	tc.WaitOutput(primary, "pgquorum log-level debug", "on pg1, pg2, pg3", 0) // it links with both
	tc.WaitOutput(standbys[1], "pgquorum status", standbys[0]+" has another PGQUORUM_SECRET", 0)
	tc.CheckOutput(primary, 0, "pgquorum status", "the old PGQUORUM_SECRET is still accepted")
	tc.MustExec(primary, "pgquorum reload "+standbys[1]) // if it leads raft, the restarted node only now starts Postgres
	tc.AwaitRedundancy()
	tc.AwaitNoProblem("rotation_unfinished")
	tc.Must(tc.CheckSecrets(tc.Ctx, second, false))
	tc.SwitchOverTo(standbys[0])
	mustRun(tc, session, "CREATE TABLE same_session ()")
	tc.MustExec(primary, "PGPASSWORD=$(cat /run/secrets/postgres_password) psql -U postgres -h localhost -p 6432 -c 'DROP TABLE same_session'")

	file := tc.SecretFile("pgquorum_secret")
	tc.Must(os.WriteFile(file+".new", []byte(first.Secret), 0o600))
	tc.Must(os.Rename(file+".new", file))
	tc.WaitOutput(primary, "pgquorum reload", "/run/secrets/pgquorum_secret was replaced", 0)
	checkLogLevel(tc)
	tc.StopAndVerify()
}

func checkLogLevel(tc *harness.Cluster) {
	logged := func(node string) bool {
		count := func() int { return strings.Count(harness.Logs(tc.T, tc.ContainerOf(node)), "command received") }
		before := count()
		tc.MustExec(node, "pgquorum reload "+node)
		return count() > before
	}
	tc.CheckOutput("pg1", 2, "pgquorum log-level loud", "give debug, info, warn or error")
	tc.MustExec("pg1", "pgquorum log-level WARN")
	tc.MustExec("pg1", "pgquorum log-level info --node pg3")
	if logged("pg2") || !logged("pg3") {
		tc.T.Error("only pg3 should log at level info")
	}
	tc.CheckOutput(stack.Gateway, 0, "pgquorum log-level debug", "debug on this gateway")
}

// TestReloadOtherSecrets replaces the API token and the backup key, and corrects the key of the bucket.
func TestReloadOtherSecrets(t *testing.T) {
	needs.Declare(t, needs.Long)
	dir, tokens := t.TempDir(), harness.NewSecrets()
	set := harness.Options{Env: harness.StartS3(t, t.TempDir()).Env(), Files: map[string]string{}}
	write := func(name, value string) {
		set.Env[name], set.Env[name+"_FILE"], set.Files["/"+name] = "", "/"+name, filepath.Join(dir, name)
		if err := os.WriteFile(filepath.Join(dir, name), []byte(value), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	writeAll := func(token, s3 string) {
		key, _ := age.GenerateX25519Identity() // it fails only without randomness
		write("PGQUORUM_API_TOKEN", token)
		write("AWS_SECRET_ACCESS_KEY", s3)
		write("PGQUORUM_BACKUP_KEY", key.String())
	}
	writeAll(tokens.Secret, "expired")
	tc := harness.StartCluster(t, set)
	harness.WaitLog(t, tc.ContainerOf(tc.PrimaryNode()), "SignatureDoesNotMatch", 1)
	writeAll(tokens.GatewayKey, harness.S3Secret)
	tc.MustExec("pg1", "pgquorum reload")
	tc.WaitOutput("pg1", "pgquorum status", "restorable to any time", 0)
	tc.Must(tc.BringTableBack()) // with the key in the file
	for token, valid := range map[string]bool{tokens.Secret: false, tokens.GatewayKey: true} {
		answer := tc.MustExec("pg2", `exec 3<>/dev/tcp/localhost/8008; printf 'POST /pause HTTP/1.0\r\nAuthorization: Bearer `+token+`\r\n\r\n' >&3; cat <&3`)
		if strings.Contains(answer, "the token came without TLS") != valid {
			t.Errorf("the token should be recognised: %v\n%s", valid, answer)
		}
	}
	tc.StopAndVerify()
}

// TestNewSecret rotates secrets that are in no file with one rolling restart.
func TestNewSecret(t *testing.T) {
	needs.Declare(t, needs.Long)
	with := func(s harness.Secrets) harness.Options {
		return harness.Options{ShippedCaps: true, Env: map[string]string{
			"PGQUORUM_SECRET_FILE": "", "PGQUORUM_SECRET": s.Secret, "PGQUORUM_GATEWAY_KEY_FILE": "", "PGQUORUM_GATEWAY_KEY": s.GatewayKey,
		}}
	}
	old, next := harness.NewSecrets(), harness.NewSecrets()
	tc := harness.StartCluster(t, with(old))
	primary, before := tc.PrimaryNode(), tc.AwaitRedundancy()
	tc.CheckOutput("pg1", 1, "pgquorum accept-secret", "standard input")
	tc.CheckOutput("pg1", 1, "echo short | pgquorum accept-secret", "too short")
	tc.MustExec("pg1", `printf '`+next.Secret+`\r\n' | pgquorum accept-secret`)
	tc.MustExec("pg2", "echo "+next.GatewayKey+" | pgquorum accept-secret --gateway-key")
	tc.WriteSecrets(next)
	tc.RestartGatewayOn(tc.Image)
	session, began := gatewaySession(tc), time.Now()
	for _, node := range append(tc.Standbys(primary), primary) {
		tc.Must(tc.UpWithOptions(tc.Ctx, with(next), node))
		tc.AwaitRedundancy()
		mustRun(tc, session, "SELECT")
	}
	if after := tc.AwaitRedundancy(); after.Epoch != before.Epoch+1 {
		t.Errorf("the primary moved %d times, want once", after.Epoch-before.Epoch)
	}
	outage, _ := tc.Ledger.Snapshot().Since(began).Outage()
	harness.ReportTime(t, "outage", outage)
	tc.Must(tc.CheckSecrets(tc.Ctx, old, false))
	tc.StopAndVerify()

	tc.Must(tc.UpWithOptions(tc.Ctx, with(old), primary))
	tc.WaitOutput(tc.PrimaryNode(), "pgquorum status", primary+" has another PGQUORUM_SECRET", 0)
	both := with(old)
	both.Env["PGQUORUM_SECRET_ALSO"] = next.Secret
	tc.Must(tc.UpWithOptions(tc.Ctx, both, primary))
	tc.AwaitRedundancy()
}
