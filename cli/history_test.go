// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

// TestHistory: the history shows when the primary changed, how long the outage was, and why.
func TestHistory(t *testing.T) {
	ms := int64(345)
	doc := status.Doc{
		Primary: "pg3", Epoch: 3, Phase: "promoted", Changes: []status.Change{
			{Epoch: 1, Primary: "pg1", Served: "2026-12-22T09:00:00.000Z"},
			{Epoch: 2, Primary: "pg2", Before: "pg1", Why: "pg1 was running, but did not answer its clients", Down: "2026-12-23T03:05:11.000Z"},
			{Epoch: 3, Primary: "pg3", Before: "pg2", Why: "pg1's container died", Down: "2026-12-23T03:05:12.000Z", Served: "2026-12-23T03:05:12.345Z", OutageMS: &ms, MayLack: true},
		},
		History: []status.Event{
			{Epoch: 3, At: "2026-12-23T03:05:12.012Z", What: "begin_election", Rule: "F310", Detail: "evidence: pg1"},
			{Epoch: 3, At: "2026-12-23T03:05:12.100Z", What: "elect", Rule: "F250", Detail: "pg3 leads epoch 3", Reports: []string{"pg2 had 1:0/300, and could not win: its priority is 0", "pg3 had 1:0/300"}},
			{Epoch: 3, At: "2026-12-23T03:05:12.345Z", What: "admitted", Timings: []status.Timing{{Name: "promote", MS: 80}}},
		},
	}
	env := node(t, answer(http.StatusOK, doc))
	for _, c := range []struct {
		run  func(context.Context, Call) int
		args []string
		code int
		want string
	}{
		{History, nil, exitOK, `PRIMARY  SINCE (UTC)          OUTAGE  EPOCH  WHY
pg1      2026-12-22 09:00:00  -       1      -
pg2      -                    -       2      pg1 was running, but did not answer
                                             its clients
pg3      2026-12-23 03:05:12  0.34 s  3      pg1's container died; commits may
                                             be lost
`},
		{Explain, nil, exitOK, `primary   pg3, in epoch 3
before    pg2
why       pg1's container died
outage    0.34 s: no primary from 2026-12-23 03:05:12 until 2026-12-23 03:05:12
          (UTC, by the nodes' clocks)
lost      possibly the last commits, because PGQUORUM_DURABILITY was async, an
          operator passed --may-lose-commits, or no node had all of its WAL: see
          pgquorum discarded

03:05:12.012 begin election: evidence: pg1 [F310]
03:05:12.100 elect: pg3 leads epoch 3 [F250]
               pg2 had 1:0/300, and could not win: its priority is 0
               pg3 had 1:0/300
03:05:12.345 admitted

detection took 0.012 s
promotion took 0.080 s
the rest took 0.253 s
`},
		{Explain, []string{"2"}, exitOK, `primary   pg2, in epoch 2
before    pg1
why       pg1 was running, but did not answer its clients
outage    since 2026-12-23 03:05:11 (UTC): this primary never accepted clients
lost      nothing that was acknowledged, unless a client did not wait for a
          standby (by a lower synchronous_commit, an unlogged table, or a
          cancelled COMMIT)

The steps are no longer available: only those of recent changes are kept.
`},
		{Explain, []string{"7"}, exitFailure, "pgquorum: nothing is known of epoch 7: pgquorum history lists the others\n"},
	} {
		asked, out := call(env, c.args...)
		code := c.run(t.Context(), asked)
		if code != c.code || out.String() != c.want {
			t.Errorf("%v exits with %d and prints\n%s", c.args, code, out.String())
		}
	}
}

// TestExplainInvalidArgument: a wrong argument is not a failure of the node.
func TestExplainInvalidArgument(t *testing.T) {
	asked, out := call(node(t, answer(http.StatusOK, status.Doc{})), "abc")
	if code := Explain(t.Context(), asked); code != exitUsage {
		t.Errorf("code %d: %s", code, out)
	}
}

// TestExplainCurrentOutage: without a primary, the current outage comes first, and a promotion in progress is shown as
// such.
func TestExplainCurrentOutage(t *testing.T) {
	change := status.Change{Epoch: 4, Primary: "pg2", Before: "pg1", Why: "in any words", Cause: string(cluster.CauseRecovery), Down: "2026-12-23T03:05:11.000Z", MayLack: true}
	doc := status.Doc{Epoch: 4, Phase: "promoting", Lacking: "2 of 3 nodes are needed; start pg1 or pg3", Changes: []status.Change{change}}
	asked, out := call(node(t, answer(http.StatusOK, doc)))
	if code := Explain(t.Context(), asked); code != exitOK || out.String() != `now       there is no primary: 2 of 3 nodes are needed; start pg1 or pg3

The last change of the primary:

primary   pg2, in epoch 4
before    pg1
why       in any words
outage    since 2026-12-23 03:05:11 (UTC): pg2 is being promoted
lost      possibly commits that only the lost nodes had. They may still be on
          those nodes' old volumes

The steps are no longer available: only those of recent changes are kept.
` {
		t.Errorf("code %d:\n%s", code, out)
	}
}

// TestLossOfAPrimaryThatNeverServed: the node was slow to start after a recovery, so another election followed.
func TestLossOfAPrimaryThatNeverServed(t *testing.T) {
	last := status.Change{Epoch: 5, Before: "pg2", Why: "it was slow"}
	for served, want := range map[string]string{"": "possibly", "2026-12-23T03:05:11.000Z": "nothing"} {
		if got := describeOutageLoss([]status.Change{{Epoch: 4, MayLack: true, Served: served}, last}, last); !strings.HasPrefix(got, want) {
			t.Errorf("served %q: %s", served, got)
		}
	}
}
