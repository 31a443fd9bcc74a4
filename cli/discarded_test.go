// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"net/http"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api/status"
)

// TestDiscarded: an operator reads first whether anything was lost, then what it was and how to recover it.
func TestDiscarded(t *testing.T) {
	found := map[string]status.Facts{
		"pg1": {Discarded: []status.Discarded{
			{
				At: 1798046000000, Epoch: 3, Dir: "/state/diverged/3-14002A8", Bytes: 5000, Transactions: 3,
				First: "2026-12-23 17:05:12.345678 UTC", Last: "2026-12-23 17:05:12.400000 UTC", Schema: true, Tables: []status.DiscardedTable{
					{Database: "shop", Name: "public.orders", Inserted: 2, Updated: 1, File: "shop.public.orders.csv"}, {Database: "shop", Deleted: 1}, {Inserted: 7},
				},
			},
			{At: 1798040000000, Epoch: 2, Dir: "/state/diverged/1-1400000", Bytes: 300 << 20, Left: 4, More: true, Acked: true, Transactions: 1, Others: 2, Why: "no space"},
		}},
	}
	doc := status.Doc{Epoch: 3, Primary: "pg2", Members: members(status.Member{Name: "pg1"}, status.Member{Name: "pg2"}), Changes: []status.Change{{Epoch: 3, Primary: "pg2"}}}
	silent := false
	env := node(t, func(w http.ResponseWriter, r *http.Request) {
		switch name := r.URL.Query().Get("node"); {
		case r.URL.Path == status.PathStatus:
			answer(http.StatusOK, doc)(w, r)
		case silent && name == "pg2":
			answer(http.StatusBadGateway, status.Outcome{Message: "there is no link to it"})(w, r)
		default:
			answer(http.StatusOK, found[name])(w, r)
		}
	})
	run := func(f func(Call) int, code int, want string) {
		t.Helper()
		asked, out := call(env)
		if got := f(asked); got != code || out.String() != want {
			t.Errorf("code %d, and\n%s", got, out.String())
		}
	}
	list := func(c Call) int { return Discarded(t.Context(), c) }
	run(list, exitOK, `discarded at least 1 transaction of pg1, when it rejoined on 2026-12-23 15:33:20
          UTC. Epoch 2 had started without them
LOST      clients may have been told that these are committed
          and 2 other tables
unknown   the analysis is incomplete: no space
kept      on pg1 in /state/diverged/1-1400000: 300 MB of WAL, without the last 4
          files. It is kept until pg1 has discarded transactions 4 more times

discarded 3 transactions of pg1, when it rejoined on 2026-12-23 17:13:20 UTC.
          Epoch 3 had started without them
lost      no acknowledged commits. A client saw its transaction commit only if
          it did not wait for a standby: with a lower synchronous_commit, or by
          cancelling the wait
committed on pg1 from 2026-12-23 17:05:12.345678 UTC until 2026-12-23
          17:05:12.400000 UTC
table     public.orders in database shop: 2 rows inserted, 1 row changed
          (shop.public.orders.csv)
table     one that was dropped or rewritten afterwards in database shop: 1 row
          deleted
table     one of a database that could not be queried: 7 rows inserted
schema    tables, columns, roles or other objects were changed too
kept      on pg1 in /state/diverged/3-14002A8: 4.88 kB of WAL, and the final
          state of the rows as CSV files. It is kept until pg1 has discarded
          transactions 5 more times

`)
	found["pg2"] = status.Facts{Discarded: []status.Discarded{{Epoch: 3}}} // without a transaction it is not worth a line
	run(func(c Call) int { return Explain(t.Context(), c) }, exitOK, `primary   pg2, in epoch 3
why       -
discarded 3 transactions of pg1. To see what they changed: pgquorum discarded

The steps are no longer available: only those of recent changes are kept.
`)
	clear(found)
	run(list, exitOK, "No node has discarded transactions.\n")
	silent = true
	run(list, exitFailure, "No reachable node has discarded transactions.\npgquorum: could not query: pg2 (there is no link to it)\n")
}

// TestDiscardedNothing: finding no transaction does not prove that none was lost, and after a forced recovery no node
// keeps the lost ones.
func TestDiscardedNothing(t *testing.T) {
	doc := status.Doc{Members: members(status.Member{Name: "pg1"}), Changes: []status.Change{{Epoch: 3, Primary: "pg1", MayLack: true}}}
	found := status.Facts{Discarded: []status.Discarded{{At: 1798046000000, Epoch: 3, Dir: "/state/diverged/3-14002A8", Bytes: 5000, Acked: true}}}
	for _, want := range []string{"\nLOST      possibly: no transaction was found", "transactions.\nCommits may still have been lost: see pgquorum explain 3\n"} {
		asked, out := call(node(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == status.PathStatus {
				answer(http.StatusOK, doc)(w, r)
				return
			}
			answer(http.StatusOK, found)(w, r)
		}))
		if code := Discarded(t.Context(), asked); code != exitOK || !strings.Contains(out.String(), want) {
			t.Errorf("code %d, want %q:\n%s", code, want, out)
		}
		found = status.Facts{}
	}
}
