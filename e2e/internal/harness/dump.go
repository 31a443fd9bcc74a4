// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// CompareDumps compares pg_dumpall of all nodes byte for byte. As a control, changing one grant must show.
func CompareDumps(tc *Cluster) {
	p := tc.PrimaryNode()
	ctx, cancel := tc.WithTimeout(HangTimeout)
	defer cancel()
	_, err := tc.SQL(ctx, p, "create extension if not exists pgquorum")
	tc.Must(err)
	before := tc.checkSameDumps(p)
	for _, s := range []string{"grant insert on orders to reporter", "revoke insert on orders from reporter"} {
		_, err := tc.SQL(ctx, p, s)
		tc.Must(err)
		after := tc.checkSameDumps(p)
		if changed := DiffLines(before, after) != ""; changed != strings.HasPrefix(s, "grant") {
			tc.T.Fatalf("after %q the dump differs from the first: %t", s, changed)
		}
	}
	for _, want := range []string{"CREATE ROLE reporter", "GRANT SELECT ON TABLE public.orders TO reporter", "COPY public.ledger", "second", "GRANT writers TO reporter", "CREATE EXTENSION IF NOT EXISTS pgquorum"} {
		if !strings.Contains(before, want) {
			tc.T.Errorf("the dump does not hold %q", want)
		}
	}
	if strings.Contains(before, "pgquorum.members") {
		tc.T.Error("the dump holds the functions of the extension")
	}
	tc.T.Logf("the dumps of all nodes are the same, %d kB", len(before)>>10)
}

// checkSameDumps returns the primary's dump, after checking that each caught-up standby has the same.
func (tc *Cluster) checkSameDumps(p string) string {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(HangTimeout)
	defer cancel()
	end, err := tc.SQL(ctx, p, "select pg_current_wal_flush_lsn()")
	tc.Must(err)
	want, err := tc.dump(ctx, p)
	tc.Must(err)
	for _, n := range tc.Standbys(p) {
		tc.Must(docker.Wait(ctx, n+" to replay up to "+end, func(ctx context.Context) error {
			now, err := tc.SQL(ctx, n, "select pg_last_wal_replay_lsn() >= '"+end+"'")
			if err == nil && now != "t" {
				err = fmt.Errorf("it has not")
			}
			return err
		}))
		got, err := tc.dump(ctx, n)
		tc.Must(err)
		if d := DiffLines(want, got); d != "" || want != got {
			tc.T.Fatalf("the dumps of %s and %s differ:\n%s", p, n, FirstLines(d, 20))
		}
	}
	return want
}

// dump omits what may differ between dumps of the same data: the random \restrict key, sequence values (a standby sees
// the value logged ahead), and tablespace locations (a clone chooses its own).
func (tc *Cluster) dump(ctx context.Context, node string) (string, error) {
	text, err := tc.Exec(ctx, node, withoutWrapper+"pg_dumpall -U postgres")
	if err != nil {
		return "", err
	}
	lines := slices.DeleteFunc(strings.Split(text, "\n"), func(l string) bool {
		return strings.HasPrefix(l, `\restrict `) || strings.HasPrefix(l, `\unrestrict `) || strings.HasPrefix(l, "SELECT pg_catalog.setval(")
	})
	for i, l := range lines {
		if strings.HasPrefix(l, "CREATE TABLESPACE ") {
			lines[i], _, _ = strings.Cut(l, " LOCATION ")
		}
	}
	return strings.Join(lines, "\n"), nil
}
