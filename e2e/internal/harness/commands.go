// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"strings"
)

// CheckCommandsWithoutPostgres runs them on a node where Postgres is down.
func (tc *Cluster) CheckCommandsWithoutPostgres(node, why string) {
	tc.T.Helper()
	tc.CheckOutput(node, 1, "pgquorum doctor", why)
	tc.CheckOutput(node, 2, "pgquorum psql", why)
	tc.CheckWatch(node, "", "primary   none")
	tc.CheckReport(node, "== status\n", "TROUBLE  cluster", "== environment\n")
}

// CheckWatch interrupts `pgquorum status --watch` once it has printed a status, and checks that.
func (tc *Cluster) CheckWatch(node, flags, part string) {
	tc.T.Helper()
	tc.CheckOutput(node, 0, `out=$(mktemp); pgquorum status --watch `+flags+` >$out &
		until grep -q ^primary $out || ((SECONDS > 60)); do sleep 0.1; done
		kill -INT $!; wait $!; code=$?; cat $out; exit $code`, part)
}

// SecretInSetting is a secret that a user has written into a setting.
const SecretInSetting = "hunter2"

// CheckReport checks that `pgquorum report` contains parts, and none of the container's secrets.
func (tc *Cluster) CheckReport(node string, parts ...string) {
	tc.T.Helper()
	res, err := tc.ContainerOf(node).Exec(tc.Ctx, "pgquorum", "report")
	tc.Must(err)
	if res.Code != 0 {
		tc.T.Errorf("%s: the report exits with code %d: %s", node, res.Code, res.Stderr)
	}
	for _, part := range parts {
		if !strings.Contains(res.Stdout, part) {
			tc.T.Errorf("%s: the report has no %q:\n%s", node, part, res.Stdout)
		}
	}
	secrets, err := tc.Exec(tc.Ctx, node, "for f in /run/secrets/*; do cat $f; echo; done; sed -n 's/^password=//p' /var/lib/postgresql/pgquorum/pg/service.conf 2>/dev/null || true")
	tc.Must(err)
	known := strings.Fields(secrets)
	if len(known) < 3 {
		tc.T.Fatalf("%s has %d secrets only", node, len(known))
	}
	for _, secret := range append(known, SecretInSetting) {
		if strings.Contains(res.Stdout, secret) {
			tc.T.Errorf("%s: the report has the secret %s:\n%s", node, secret, res.Stdout)
		}
	}
}

// RunRecover runs `pgquorum recover` on a node, then the confirmation command that it prints.
func (tc *Cluster) RunRecover(node string) {
	tc.T.Helper()
	tc.WaitOutput(node, "pgquorum health", "pgquorum recover", 0)
	output, err := tc.Exec(tc.Ctx, node, "pgquorum recover")
	tc.Must(err)
	tc.T.Log(output)
	_, command, _ := strings.Cut(output, "To do it: ")
	output, err = tc.Exec(tc.Ctx, node, strings.TrimSpace(command))
	tc.Must(err)
	tc.T.Log(output)
	tc.WaitOutput(node, "pgquorum health --ready", "", 0)
}

// RecoverFromLastStandby wipes all nodes but the standby pg3. `pgquorum recover` makes it the primary, and the others rejoin.
func (tc *Cluster) RecoverFromLastStandby() {
	tc.SwitchOverTo("pg1")
	all := tc.AddNote("kept by pg3")
	tc.WaitNotesOnAllNodes(all)
	tc.Must(tc.ContainerOf("pg3").Kill(tc.Ctx))
	for _, n := range []string{"pg1", "pg2"} {
		tc.Must(tc.Wipe(tc.Ctx, n))
	}
	tc.Must(tc.ContainerOf("pg3").Restart(tc.Ctx))
	tc.RunRecover("pg3")
	tc.Must(tc.Up(tc.Ctx))
	tc.AwaitRedundancy()
	tc.WaitNotesOnAllNodes(all)
}
