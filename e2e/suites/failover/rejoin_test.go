// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestRejoin: a former primary becomes a standby, whatever is left of its data.
func TestRejoin(t *testing.T) {
	needs.Declare(t, needs.Long)
	shared := shareWithTablespace(t)
	shared.Run("diverged ex-primary, rewound", rejoinDiverged(false))
	shared.Run("diverged ex-primary whose WAL is gone, cloned", rejoinDiverged(true))
	shared.RunFaults(harness.WipePrimary)
	shared.Finish(harness.CompareDumps)
}

// rejoinDiverged kills a primary that has unreplicated WAL. With walGone, the WAL before its last checkpoint is
// removed, so pg_rewind fails.
func rejoinDiverged(walGone bool) func(*harness.Cluster) {
	return func(tc *harness.Cluster) {
		p := tc.PrimaryNode()
		c := tc.ContainerOf(p)
		logged := func(rule string) int {
			text, err := c.Logs(tc.Ctx)
			tc.Must(err)
			return strings.Count(text, rule)
		}
		rewound, cloned := logged(harness.RewindRule), logged(harness.CloneRule)
		tc.RunFault(harness.Fault{Name: "diverged ex-primary", Expect: harness.NewPrimary, Goal: 0, Prepare: nil, Inject: func(ctx context.Context, tc *harness.Cluster) (harness.HealFunc, error) {
			keep, err := tc.Diverge(ctx, p)
			if err != nil {
				return nil, err
			}
			if err := c.Kill(ctx); err != nil {
				return nil, err
			}
			if !walGone {
				return c.Restart, nil
			}
			return c.Restart, dropWAL(ctx, tc, p, keep)
		}})
		checkDiscardedRows(tc, p, walGone)
		for _, n := range tc.Nodes() {
			if there, err := tc.SQL(tc.Ctx, n, "select to_regclass('unconfirmed') is not null"); err != nil || there != "f" {
				tc.T.Fatalf("%s has unacknowledged data: %s, %v", n, there, err)
			}
		}
		if now := logged(harness.RewindRule); now == rewound {
			tc.T.Fatalf("%s did not try to rewind: it had not diverged", p)
		}
		if now := logged(harness.CloneRule); (now > cloned) != walGone {
			tc.T.Fatalf("%s cloned %d times, want that only with its WAL gone (%t)", p, now-cloned, walGone)
		}
	}
}

// checkDiscardedRows follows docs/guides/troubleshooting.md#recover-discarded-transactions: any node reports what p discarded, and the rows can be
// restored.
func checkDiscardedRows(tc *harness.Cluster, p string, cloned bool) {
	tc.T.Helper()
	if cloned {
		tc.CheckOutput(tc.OtherNode(p), 0, "pgquorum discarded", "public.unconfirmed in database postgres: 1001 rows inserted")
		return
	}
	page := harness.NewDocShell(tc.T, tc.Environ())
	text := page.Run("discarded-list", " db ", " pg1 ")
	found := regexp.MustCompile(` on `+p+`\s+in\s+(/\S+):`).FindAllStringSubmatch(text, -1) // the last one: earlier faults may have left something too
	if all := strings.Join(strings.Fields(text), " "); found == nil || !strings.Contains(all, "lost no acknowledged commits") ||
		!strings.Contains(all, "public.stock in database postgres: 7 rows inserted (postgres.public.stock.csv)") {
		tc.T.Fatalf("%s has discarded rows, and this is said:\n%s", p, text)
	}
	page.Env = append(page.Env, "NODE="+p, "DIR="+found[len(found)-1][1], "FILE=postgres.public.stock.csv", "PRIMARY="+tc.PrimaryNode(), "OWNER=postgres", "DATABASE=postgres", "TABLE=stock")
	page.Run("discarded-load", " db ", " $PRIMARY ")
	if rows, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), "select string_agg(id || what, ' ' order by id) from discarded"); err != nil || rows != "1lost 2lost 3lost 4lost 5lost 6lost 7lost" {
		tc.T.Errorf("the rows that came back are %q, %v", rows, err)
	}
	_, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), "drop table discarded")
	tc.Must(err)
	tc.CheckOutput(tc.OtherNode(p), 0, "pgquorum explain", "of "+p+". To see what they changed: pgquorum discarded")
	tc.WaitCountersNonZero(1, func(name string) bool { return name == harness.DiscardedTransactions })
}

// dropWAL removes all segments before keep from a stopped node's volume.
func dropWAL(ctx context.Context, tc *harness.Cluster, node, keep string) error {
	line := `cd "$PGDATA"/pg_wal && n=0 && for f in $(ls | grep -E '^[0-9A-F]{24}$'); do if [ "${f:8}" \< "${0:8}" ]; then rm "$f"; n=$((n + 1)); fi; done; echo $n`
	res, err := docker.Command(ctx, "run", "--rm", "-v", tc.Volume(node)+":/var/lib/postgresql", "--entrypoint", "bash", tc.Image, "-ec", line, keep)
	if err == nil && (strings.TrimSpace(res.Stdout) == "0" || res.Stdout == "") {
		err = fmt.Errorf("no segment before %s was there to take away: %s", keep, res.Stderr)
	}
	return err
}
