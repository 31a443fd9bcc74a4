// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// checkCommands runs the operator commands on every node of a healthy cluster and in its gateway.
func checkCommands(tc *testCluster) {
	tc.must(tc.Up(tc.ctx, stack.Gateway))
	password, err := tc.Password()
	tc.must(err)
	primary := tc.primary()
	for _, n := range append(tc.Nodes(), stack.Gateway) {
		tc.checkOutput(n, 0, "PGPASSWORD="+password+" pgquorum psql -XAtc 'select not pg_is_in_recovery()'", "t")
	}
	tc.checkOutput(primary, 0, "pgquorum psql -XAtc 'select current_user'", "postgres") // over the socket, as initdb allows
	// A Postgres superuser can make the pid file a link to a file of root. Root must neither read it nor run psql.
	tc.checkOutput(primary, 0, `mkdir /tmp/false && (umask 077; printf '1\n2\n3\n`+secretInSetting+`\n/x\n' >/tmp/false/postmaster.pid) &&
		PGDATA=/tmp/false pgquorum psql -XAtc '\! [ "$(id -ru):$(id -rg)" = "$(id -u postgres):$(id -g postgres)" ] && echo "port $PGPORT"'`, "port 5432")
	tc.checkOutput(tc.otherNode(primary), 2, "pgquorum psql -c 'select 1' </dev/null", "password")
	tc.checkOutput(primary, 0, "timeout --foreground --preserve-status -s INT 1 pgquorum status --watch --every 200ms", " UTC\nprimary   "+primary)
	tc.checkOutput(primary, 0, `source <(pgquorum completion bash); COMP_WORDS=(pgquorum switchover ""); COMP_CWORD=2; _pgquorum; echo "${COMPREPLY[@]}"`, "pg1 pg2 pg3")
	tc.checkOutput(stack.Gateway, 0, "pgquorum doctor", "clients are routed to "+primary)

	newDocShell(tc.t, tc.Environ()).run("cli-report")

	ctx, cancel := tc.withTimeout(30 * time.Second)
	defer cancel()
	tc.must(docker.Wait(ctx, "a healthy cluster to be called so", func(ctx context.Context) error {
		_, err := tc.exec(ctx, primary, `! pgquorum doctor | grep -v "^TROUBLE  load" | grep -E "^(TROUBLE|unknown)"`) // tests may load the machine
		return err
	}))
	standby := tc.otherNode(primary) // there the value stays its own
	tc.mustSQL(standby, "alter system set archive_command = 'push --key "+secretInSetting+"'")
	for _, n := range tc.Nodes() {
		tc.waitOutput(n, "pgquorum doctor || true", "values of their own for archive_command", 0)
		tc.checkReport(n, "== status\n", "== history\n", "== explain ", "== settings of Postgres on ", "archive_command = (set")
	}
	tc.mustSQL(standby, "alter system reset archive_command")
}

// checkCommandsWithoutPostgres runs them on a node where Postgres is down.
func (tc *testCluster) checkCommandsWithoutPostgres(node, why string) {
	tc.t.Helper()
	tc.checkOutput(node, 1, "pgquorum doctor", why)
	tc.checkOutput(node, 2, "pgquorum psql", why)
	tc.checkOutput(node, 0, "timeout --foreground --preserve-status -s INT 1 pgquorum status --watch", "primary   none")
	tc.checkReport(node, "== status\n", "TROUBLE  cluster", "== environment\n")
}

// secretInSetting is a secret that a user has written into a setting.
const secretInSetting = "hunter2"

// checkReport checks that `pgquorum report` contains parts, and none of the container's secrets.
func (tc *testCluster) checkReport(node string, parts ...string) {
	tc.t.Helper()
	res, err := tc.container(node).Exec(tc.ctx, "pgquorum", "report")
	if tc.must(err); res.Code != 0 {
		tc.t.Errorf("%s: the report exits with code %d: %s", node, res.Code, res.Stderr)
	}
	for _, part := range parts {
		if !strings.Contains(res.Stdout, part) {
			tc.t.Errorf("%s: the report has no %q:\n%s", node, part, res.Stdout)
		}
	}
	secrets, err := tc.exec(tc.ctx, node, "for f in /run/secrets/*; do cat $f; echo; done; sed -n 's/^password=//p' /var/lib/postgresql/pgquorum/pg/service.conf 2>/dev/null || true")
	tc.must(err)
	known := strings.Fields(secrets)
	if len(known) < 3 {
		tc.t.Fatalf("%s has %d secrets only", node, len(known))
	}
	for _, secret := range append(known, secretInSetting) {
		if strings.Contains(res.Stdout, secret) {
			tc.t.Errorf("%s: the report has the secret %s:\n%s", node, secret, res.Stdout)
		}
	}
}
