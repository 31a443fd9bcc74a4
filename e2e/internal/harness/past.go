// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// MustExec runs a shell command in a node's container, and returns its output.
func (tc *Cluster) MustExec(node, line string) string {
	tc.T.Helper()
	began := time.Now()
	out, err := tc.Exec(tc.Ctx, node, line)
	tc.Must(err)
	tc.T.Logf("%s: %s (%s)\n%s", node, line, time.Since(began).Round(100*time.Millisecond), FirstLines(out, 6))
	return out
}

// BringTableBack drops a table, finds that moment, and restores the table with two commands. No write may fail meanwhile.
func (tc *Cluster) BringTableBack() error {
	tc.WaitForWrite()
	primary, began := tc.PrimaryNode(), time.Now()
	table := fmt.Sprint("dropped_", began.Unix())
	tc.MustSQL(primary, "CREATE TABLE "+table+" (id int PRIMARY KEY, note text)")
	tc.MustSQL(primary, "INSERT INTO "+table+" SELECT generate_series(1, 1000)")
	tc.MustSQL(primary, "DROP TABLE "+table)
	target, _, _ := strings.Cut(tc.MustExec(primary, "pgquorum backups --drops | grep "+table), " ")
	tc.MustExec(primary, "set -o pipefail; pgquorum dump --at "+target+" -t "+table+" | pgquorum psql -q -o /dev/null -v ON_ERROR_STOP=1")
	if rows := tc.MustSQL(primary, "SELECT count(*) FROM "+table); rows != "1000" {
		return fmt.Errorf("%s of 1000 rows are back", rows)
	}
	h := tc.Ledger.Snapshot().Since(began)
	return ErrorIf(len(h) == 0 || h.Count(ledger.Acknowledged) != len(h), "the clients were disturbed")
}

// Confirm runs a command, and then the one that it prints.
func (tc *Cluster) Confirm(node, line string) {
	tc.T.Helper()
	_, confirmation, found := strings.Cut(tc.MustExec(node, line), "To do it: ")
	tc.Must(ErrorIf(!found, line+" prints no command to confirm it"))
	tc.MustExec(node, confirmation)
}

// GoBackAndForth restores the running cluster, which must then have exactly the rows of the target, and undoes that. settle
// waits for redundancy.
func (tc *Cluster) GoBackAndForth(settle func(context.Context) error) error {
	tc.WaitForWrite()
	at, node := time.Now(), tc.OtherNode(tc.PrimaryNode())
	tc.WaitForWrite()
	ca := tc.caKey()
	tc.Confirm(node, "pgquorum restore --at "+at.UTC().Format(time.RFC3339Nano))
	started, err := strconv.ParseInt(tc.MustSQL(tc.PrimaryNode(), "SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1000)::int8"), 10, 64)
	if err = cmp.Or(err, settle(tc.Ctx)); err != nil {
		return err
	}
	tc.WaitForWrite()
	switched, history := time.UnixMilli(started), tc.Ledger.Snapshot()
	outage, _ := history.Since(at).Outage()
	tc.T.Logf("the restore has interrupted writes for %s", outage.Round(time.Millisecond))
	for i, a := range history {
		switch {
		case a.Done.Before(at) || a.Done.After(switched):
		case a.Start.Before(at):
			history[i].Outcome = ledger.Unknown
		default:
			history[i].Outcome = ledger.Failed
		}
	}
	report, err := tc.Ledger.Verify(tc.Ctx, history)
	if err = cmp.Or(err, report.Missing(), ErrorIf(len(report.Ghosts) > 0, "rows from after the target are there"),
		ErrorIf(tc.caKey() != ca, "the certificate authority has changed")); err != nil {
		return fmt.Errorf("after the restore: %w", err)
	}
	tc.Confirm(node, "pgquorum restore --undo")
	tc.Ledger.GiveUp(switched)
	tc.WaitForWrite()
	report, err = tc.Ledger.Verify(tc.Ctx, tc.Ledger.Snapshot())
	return cmp.Or(err, report.Missing(), settle(tc.Ctx))
}

// caKey returns the public key that clients trust. The signature of its certificate differs between nodes.
func (tc *Cluster) caKey() string {
	block, _ := pem.Decode([]byte(tc.ExecOnPrimary("pgquorum ca")))
	tc.Must(ErrorIf(block == nil, "pgquorum ca prints no certificate"))
	ca, err := x509.ParseCertificate(block.Bytes)
	tc.Must(err)
	return string(ca.RawSubjectPublicKeyInfo)
}
