// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package commands

import (
	"cmp"
	"context"
	"regexp"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// TestCommands uses each of the operator's interfaces under writers.
func TestCommands(t *testing.T) {
	shared := harness.ShareFunc(t, func() *harness.Cluster {
		tc := harness.StartCluster(t, harness.Options{})
		tc.Must(tc.Up(tc.Ctx, stack.Gateway))
		tc.Must(tc.WaitGateway(harness.Deadline(t, harness.HangTimeout)))
		return tc
	})
	shared.Run("command line", checkCommands)
	shared.Run("SQL", checkSQLAPI)
	shared.Run("store", checkKVStore)
	shared.Run("history", checkHistory)
	shared.Finish(harness.CompareDumps)
}

// checkCommands runs the operator commands on every node of a healthy cluster and in its gateway.
func checkCommands(tc *harness.Cluster) {
	tc.RunFault(harness.SwitchOver) // for the history in the report
	password, err := tc.Password()
	tc.Must(err)
	primary := tc.PrimaryNode()
	for _, n := range append(tc.Nodes(), stack.Gateway) {
		tc.CheckOutput(n, 0, "PGPASSWORD="+password+" pgquorum psql -XAtc 'select not pg_is_in_recovery()'", "t")
	}
	tc.CheckOutput(primary, 0, "pgquorum psql -XAtc 'select current_user'", "postgres") // over the socket, as initdb allows
	// A Postgres superuser can make the pid file a link to a file of root. Root must neither read it nor run psql.
	tc.CheckOutput(primary, 0, `mkdir /tmp/false && (umask 077; printf '1\n2\n3\n`+harness.SecretInSetting+`\n/x\n' >/tmp/false/postmaster.pid) &&
		PGDATA=/tmp/false pgquorum psql -XAtc '\! [ "$(id -ru):$(id -rg)" = "$(id -u postgres):$(id -g postgres)" ] && echo "port $PGPORT"'`, "port 5432")
	tc.CheckOutput(tc.OtherNode(primary), 2, "pgquorum psql -c 'select 1' </dev/null", "password")
	tc.CheckWatch(primary, "--every 200ms", " UTC\npgquorum is healthy\nprimary   "+primary)
	tc.CheckOutput(primary, 0, `source <(pgquorum completion bash); COMP_WORDS=(pgquorum switchover ""); COMP_CWORD=2; _pgquorum; echo "${COMPREPLY[@]}"`, "pg1 pg2 pg3")
	tc.CheckOutput(stack.Gateway, 0, "pgquorum doctor", "clients are routed to "+primary)

	harness.NewDocShell(tc.T, tc.Environ()).Run("cli-report", " db ", " pg1 ")

	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "a healthy cluster to be called so", func(ctx context.Context) error {
		_, err := tc.Exec(ctx, primary, `! pgquorum doctor | grep -v "^TROUBLE  load" | grep -E "^(TROUBLE|unknown)"`) // tests may load the machine
		return err
	}))
	standby := tc.OtherNode(primary) // there the value stays its own
	tc.MustSQL(standby, "alter system set archive_command = 'push --key "+harness.SecretInSetting+"'")
	for _, n := range tc.Nodes() {
		tc.WaitOutput(n, "pgquorum doctor || true", "values of their own for archive_command", 0)
		tc.CheckReport(n, "== status\n", "== history\n", "== explain ", "== settings of Postgres on ", "archive_command = (set")
	}
	tc.MustSQL(standby, "alter system reset archive_command")
}

// checkHistory: every node lists the same primary changes, each with its outage and cause.
func checkHistory(tc *harness.Cluster) {
	for _, f := range []harness.Fault{harness.KillPrimary, harness.SwitchOver, harness.PausePrimary} {
		tc.RunFault(f)
	}
	first := ""
	for _, n := range tc.Nodes() {
		text, err := tc.Exec(tc.Ctx, n, "pgquorum history && pgquorum explain")
		tc.Must(err)
		if first = cmp.Or(first, text); text != first {
			tc.T.Errorf("%s reports another history:\n%s\n%s", n, text, first)
		}
	}
	if rows := regexp.MustCompile(`(?m)^pg\d +20\S+ \S+ +\d+\.\d\d s +\d+ +pg\d.+`).FindAllString(first, -1); len(rows) < 3 {
		tc.T.Errorf("of at least three changes there are %q:\n%s", rows, first)
	}
}
