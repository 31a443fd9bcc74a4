// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package membership

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestPairLosesNode pulls the cable of each of two data nodes beside a witness while clients write. The other goes on
// because it and the witness miss that node, and not by a timer (PROTOCOL 3.4.b).
func TestPairLosesNode(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	tc, _ := startWithWitness(t)
	writeThroughGateway(tc)

	primary := tc.PrimaryNode()
	standby := map[string]string{"pg1": "pg2", "pg2": "pg1"}[primary]
	during := loseOneOfPair(tc, "standby", standby, primary)
	if n := during.Count(ledger.Failed); n > 0 {
		t.Errorf("the loss of the standby has failed %d writes", n)
	}
	loseOneOfPair(tc, "primary", primary, standby)
	tc.StopAndVerify()
}

// loseOneOfPair cuts a data node off until the other one commits alone, and returns the writes of that time.
func loseOneOfPair(tc *harness.Cluster, role, node, other string) ledger.History {
	tc.T.Helper()
	began := time.Now()
	tc.Must(tc.ContainerOf(node).Disconnect(tc.Ctx))
	tc.Eventually(other+" to wait for no standby", func(ctx context.Context) error {
		got, err := tc.SQL(ctx, other, "SELECT pg_is_in_recovery(), current_setting('synchronous_standby_names')")
		if err != nil {
			return err
		}
		return harness.ErrorIf(got != "f|", got)
	})
	tc.WaitForWrite()
	during := tc.Ledger.Snapshot().Since(began.Add(-time.Second))
	outage, _ := during.Outage()
	harness.ReportTime(tc.T, role+"-lost", outage)

	st, err := tc.Status(tc.Ctx, other)
	tc.Must(err)
	changes := slices.DeleteFunc(st.History, func(e stack.Event) bool { return e.What != "change_d" })
	if last := changes[len(changes)-1]; last.Rule != "M332" || !strings.Contains(last.Detail, "["+other+"]") {
		tc.T.Errorf("the last change of the durability set is %+v", last)
	}

	tc.Must(tc.ContainerOf(node).Reconnect(tc.Ctx))
	restartAndVerify(tc, node)
	return during
}
