// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// damagePage returns once a scrub has named the page. The repair then runs beside the next steps.
func (w *world) damagePage(ctx context.Context, node string) error {
	table := fmt.Sprint("cold_", w.random.Uint32())
	harms := []harness.Harm{harness.ChangedByte, harness.GarbagePage, harness.ZeroedSector}
	w.CreateColdTable(table, node)
	w.Damage(node, table, harms[w.random.IntN(len(harms))])
	w.undo = append(w.undo, func(ctx context.Context) error { return w.awaitRepair(ctx, node, table) })
	res, err := w.pgquorum(ctx, node, "verify "+node)
	return cmp.Or(err, harness.ErrorIf(res.Code != 1 || !strings.Contains(res.Stdout+res.Stderr, table), "the scrub has missed the page: "+res.Stdout+res.Stderr))
}

// awaitRepair leaves the repair to the cluster, except beside a witness: there it stops writes, so an operator has to ask.
func (w *world) awaitRepair(ctx context.Context, node, table string) error {
	if len(w.data) < len(w.Nodes()) {
		if err := w.FollowAdvice(ctx, "data_damaged"); err != nil {
			return err
		}
	}
	if err := w.Redundant(ctx); err != nil {
		return err
	}
	if _, err := w.Exec(ctx, node, "pgquorum verify"); err != nil {
		return err
	}
	rows, err := w.query(ctx, node, "select count(t.ctid)::text from "+table+" t")
	return cmp.Or(err, harness.ErrorIf(rows != "20000", node+" has "+rows+" rows"))
}

// damageIndexEverywhere leaves no clean copy to repair from, so only the advised command can end the problem.
func (w *world) damageIndexEverywhere(ctx context.Context) error {
	table := fmt.Sprint("cold_", w.random.Uint32())
	w.CreateColdTable(table, w.data...)
	for _, node := range w.data {
		w.Damage(node, table+"_pkey", harness.GarbagePage)
	}
	w.undo = append(w.undo, func(ctx context.Context) error {
		reindex := "REINDEX INDEX public." + table + "_pkey" // it names a relation, so it is no Problem.Command, which anyone may read
		if err := w.Poll(ctx, "the status to name "+reindex, func(ctx context.Context) error {
			res, err := w.pgquorum(ctx, w.PrimaryNode(), "status --json")
			return cmp.Or(err, harness.ErrorIf(!strings.Contains(res.Stdout, reindex), "it does not"))
		}); err != nil {
			return err
		}
		w.MustSQL(w.PrimaryNode(), reindex)
		w.AwaitNoProblem("data_damaged")
		w.tried[claimAdvice]++
		return nil
	})
	res, err := w.pgquorum(ctx, w.PrimaryNode(), "verify")
	return cmp.Or(err, harness.ErrorIf(strings.Count(res.Stdout+res.Stderr, table) < len(w.data), "the scrub has missed a page: "+res.Stdout+res.Stderr))
}
