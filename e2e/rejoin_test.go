// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// Rules of the reconcile table by which a node rejoins.
const (
	rewindRule = "rule=R550"
	cloneRule  = "rule=R520"
)

// rejoinDiverged kills a primary that has unreplicated WAL. With walGone, the WAL before its last checkpoint is
// removed, so pg_rewind fails.
func rejoinDiverged(walGone bool) func(*testCluster) {
	return func(tc *testCluster) {
		p := tc.primary()
		c := tc.container(p)
		logged := func(rule string) int {
			text, err := c.Logs(tc.ctx)
			tc.must(err)
			return strings.Count(text, rule)
		}
		rewound, cloned := logged(rewindRule), logged(cloneRule)
		tc.runFault(fault{"diverged ex-primary", newPrimary, 0, nil, func(ctx context.Context, tc *testCluster) (healFunc, error) {
			keep, err := tc.diverge(ctx, p)
			if err != nil {
				return nil, err
			}
			if err := c.Kill(ctx); err != nil {
				return nil, err
			}
			if !walGone {
				return c.Restart, nil
			}
			return c.Restart, tc.dropWAL(ctx, p, keep)
		}})
		tc.checkDiscardedRows(p, walGone)
		for _, n := range tc.Nodes() {
			if there, err := tc.sql(tc.ctx, n, "select to_regclass('unconfirmed') is not null"); err != nil || there != "f" {
				tc.t.Fatalf("%s has unacknowledged data: %s, %v", n, there, err)
			}
		}
		if now := logged(rewindRule); now == rewound {
			tc.t.Fatalf("%s did not try to rewind: it had not diverged", p)
		}
		if now := logged(cloneRule); (now > cloned) != walGone {
			tc.t.Fatalf("%s cloned %d times, want that only with its WAL gone (%t)", p, now-cloned, walGone)
		}
	}
}

// diverge writes WAL on the primary that no standby receives, and verifies that. It returns the first segment that the
// primary needs to start.
func (tc *testCluster) diverge(ctx context.Context, p string) (string, error) {
	if _, err := tc.sql(ctx, p, "create table if not exists stock (id int, what text)"); err != nil {
		return "", err
	}
	if _, err := tc.partition(ctx, p, postgresPort, raftPort, tc.standbys(p)...); err != nil { // ends with the container
		return "", err
	}
	// In one command: after 10 s without progress another node takes over, and Postgres is killed.
	output, err := tc.exec(ctx, p, `psql -XAtqU postgres -v ON_ERROR_STOP=1 -c "set synchronous_commit = local; create table unconfirmed as select generate_series(1, 1000)" \
		-c "select pg_switch_wal()" -c checkpoint \
		-c "set synchronous_commit = local; insert into unconfirmed values (0); insert into stock select i, 'lost' from generate_series(1, 7) i" \
		-c "select pg_current_wal_flush_lsn()"`)
	if err != nil {
		return "", err
	}
	end := output[strings.LastIndex(output, "\n")+1:]
	for _, n := range tc.standbys(p) {
		if has, err := tc.sql(ctx, n, "select pg_last_wal_receive_lsn() >= '"+end+"'"); err != nil || has != "f" {
			return "", errors.Join(err, fmt.Errorf("%s has the WAL up to %s: %s", n, end, has))
		}
	}
	return tc.sql(ctx, p, "select pg_walfile_name(redo_lsn) from pg_control_checkpoint()")
}

// checkDiscardedRows follows docs/guides/disaster-recovery.md: any node reports what p discarded, and the rows can be
// restored.
func (tc *testCluster) checkDiscardedRows(p string, cloned bool) {
	tc.t.Helper()
	if cloned {
		tc.checkOutput(tc.otherNode(p), 0, "pgquorum discarded", "public.unconfirmed in database postgres: 1001 rows inserted")
		return
	}
	page := newDocShell(tc.t, tc.Environ())
	text := page.run("discarded-list", "$NODE", "pg1")
	found := regexp.MustCompile(` on `+p+`\s+in\s+(/\S+):`).FindAllStringSubmatch(text, -1) // the last one: earlier faults may have left something too
	if all := strings.Join(strings.Fields(text), " "); found == nil || !strings.Contains(all, "lost no acknowledged commits") ||
		!strings.Contains(all, "public.stock in database postgres: 7 rows inserted (postgres.public.stock.csv)") {
		tc.t.Fatalf("%s has discarded rows, and this is said:\n%s", p, text)
	}
	page.env = append(page.env, "NODE="+p, "DIR="+found[len(found)-1][1], "FILE=postgres.public.stock.csv", "PRIMARY="+tc.primary(), "OWNER=postgres", "DATABASE=postgres", "TABLE=stock")
	page.run("discarded-load")
	if rows, err := tc.sql(tc.ctx, tc.primary(), "select string_agg(id || what, ' ' order by id) from discarded"); err != nil || rows != "1lost 2lost 3lost 4lost 5lost 6lost 7lost" {
		tc.t.Errorf("the rows that came back are %q, %v", rows, err)
	}
	_, err := tc.sql(tc.ctx, tc.primary(), "drop table discarded")
	tc.must(err)
	tc.checkOutput(tc.otherNode(p), 0, "pgquorum explain", "of "+p+". To see what they changed: pgquorum discarded")
	tc.waitCountersNonZero(1, func(name string) bool { return name == discardedTransactions })
}

// dropWAL removes all segments before keep from a stopped node's volume.
func (tc *testCluster) dropWAL(ctx context.Context, node, keep string) error {
	line := `cd "$PGDATA"/pg_wal && n=0 && for f in $(ls | grep -E '^[0-9A-F]{24}$'); do if [ "${f:8}" \< "${0:8}" ]; then rm "$f"; n=$((n + 1)); fi; done; echo $n`
	res, err := docker.Command(ctx, "run", "--rm", "-v", tc.Volume(node)+":/var/lib/postgresql", "--entrypoint", "bash", tc.image, "-ec", line, keep)
	if err == nil && (strings.TrimSpace(res.Stdout) == "0" || res.Stdout == "") {
		err = fmt.Errorf("no segment before %s was there to take away: %s", keep, res.Stderr)
	}
	return err
}
