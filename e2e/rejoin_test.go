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
	rewinds = "rule=R550"
	clones  = "rule=R520"
)

// diverged kills a primary that holds WAL which nobody else has. With the WAL gone from before its last checkpoint there
// is nothing that a rewind could read.
func diverged(walGone bool) func(*world) {
	return func(w *world) {
		p := w.primary()
		c := w.container(p)
		logged := func(rule string) int {
			text, err := c.Logs(w.ctx)
			w.must(err)
			return strings.Count(text, rule)
		}
		rewound, cloned := logged(rewinds), logged(clones)
		w.hurt(fault{"diverged ex-primary", moves, 0, nil, func(ctx context.Context, w *world) (heal, error) {
			keep, err := w.diverge(ctx, p)
			if err != nil {
				return nil, err
			}
			if err := c.Kill(ctx); err != nil {
				return nil, err
			}
			if !walGone {
				return c.Restart, nil
			}
			return c.Restart, w.dropWAL(ctx, p, keep)
		}})
		w.keepsDiscarded(p, walGone)
		for _, n := range w.Nodes() {
			if there, err := w.sql(w.ctx, n, "select to_regclass('unconfirmed') is not null"); err != nil || there != "f" {
				w.t.Fatalf("%s holds what nobody confirmed: %s, %v", n, there, err)
			}
		}
		if now := logged(rewinds); now == rewound {
			w.t.Fatalf("%s did not try to rewind: it had not diverged", p)
		}
		if now := logged(clones); (now > cloned) != walGone {
			w.t.Fatalf("%s cloned %d times, want that only with its WAL gone (%t)", p, now-cloned, walGone)
		}
	}
}

// diverge writes to the primary what no standby gets, and proves it. It returns the first segment that a start of the
// primary needs.
func (w *world) diverge(ctx context.Context, p string) (string, error) {
	if _, err := w.sql(ctx, p, "create table if not exists stock (id int, what text)"); err != nil {
		return "", err
	}
	if _, err := w.cut(ctx, p, postgresPort, raftPort, w.standbys(p)...); err != nil { // ends with the container
		return "", err
	}
	// In one go: after 10 s without progress another node takes over, and Postgres is killed.
	said, err := w.exec(ctx, p, `psql -XAtqU postgres -v ON_ERROR_STOP=1 -c "set synchronous_commit = local; create table unconfirmed as select generate_series(1, 1000)" \
		-c "select pg_switch_wal()" -c checkpoint \
		-c "set synchronous_commit = local; insert into unconfirmed values (0); insert into stock select i, 'lost' from generate_series(1, 7) i" \
		-c "select pg_current_wal_flush_lsn()"`)
	if err != nil {
		return "", err
	}
	end := said[strings.LastIndex(said, "\n")+1:]
	for _, n := range w.standbys(p) {
		if has, err := w.sql(ctx, n, "select pg_last_wal_receive_lsn() >= '"+end+"'"); err != nil || has != "f" {
			return "", errors.Join(err, fmt.Errorf("%s has the WAL up to %s: %s", n, end, has))
		}
	}
	return w.sql(ctx, p, "select pg_walfile_name(redo_lsn) from pg_control_checkpoint()")
}

// The counters of commits that may be lost.
const (
	cancelledWaits        = "pgquorum_cancelled_waits_total"
	discardedTransactions = "pgquorum_discarded_transactions_total"
)

// keepsDiscarded does what docs/lost-commits.md says: any node tells what p has discarded, and the rows come back.
func (w *world) keepsDiscarded(p string, cloned bool) {
	w.t.Helper()
	if cloned {
		w.prints(w.other(p), 0, "pgquorum discarded", "public.unconfirmed in database postgres: 1001 rows inserted")
		return
	}
	page := openPage(w.t, "lost-commits.md", w.Environ())
	text := page.next("pgquorum discarded")
	found := regexp.MustCompile(` on `+p+`\s+in\s+(/\S+):`).FindAllStringSubmatch(text, -1) // the last one: earlier faults may have left something too
	if all := strings.Join(strings.Fields(text), " "); found == nil || !strings.Contains(all, "lost nothing that the cluster had acknowledged") ||
		!strings.Contains(all, "public.stock in database postgres: 7 rows inserted (postgres.public.stock.csv)") {
		w.t.Fatalf("%s has discarded rows, and this is said:\n%s", p, text)
	}
	page.env = append(page.env, "NODE="+p, "DIR="+found[len(found)-1][1], "FILE=postgres.public.stock.csv", "PRIMARY="+w.primary(), "OWNER=postgres", "DATABASE=postgres", "TABLE=stock")
	page.next("CREATE TABLE discarded")
	if rows, err := w.sql(w.ctx, w.primary(), "select string_agg(id || what, ' ' order by id) from discarded"); err != nil || rows != "1lost 2lost 3lost 4lost 5lost 6lost 7lost" {
		w.t.Errorf("the rows that came back are %q, %v", rows, err)
	}
	_, err := w.sql(w.ctx, w.primary(), "drop table discarded")
	w.must(err)
	w.prints(w.other(p), 0, "pgquorum explain", "of "+p+". To see what they changed: pgquorum discarded")
	w.counted(1, func(name string) bool { return name == discardedTransactions })
}

// dropWAL takes away all segments before one, from the volume of a node that does not run.
func (w *world) dropWAL(ctx context.Context, node, keep string) error {
	line := `cd "$PGDATA"/pg_wal && n=0 && for f in $(ls | grep -E '^[0-9A-F]{24}$'); do if [ "${f:8}" \< "${0:8}" ]; then rm "$f"; n=$((n + 1)); fi; done; echo $n`
	res, err := docker.Command(ctx, "run", "--rm", "-v", w.Volume(node)+":/var/lib/postgresql", "--entrypoint", "bash", w.image, "-ec", line, keep)
	if err == nil && (strings.TrimSpace(res.Stdout) == "0" || res.Stdout == "") {
		err = fmt.Errorf("no segment before %s was there to take away: %s", keep, res.Stderr)
	}
	return err
}
