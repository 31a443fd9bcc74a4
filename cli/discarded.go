// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// After a failover, the old primary may have WAL that the new one never got. It must give that up to rejoin, by
// pg_rewind or a clone. Before it does, it saves that WAL and what it can read of the changed rows. `pgquorum
// discarded` collects these records from all nodes, and says above all whether clients may have been told that the
// transactions had committed (Acked).

// discardedKept is how many sets of discarded transactions a node keeps: see pgctl/data/datadir.
const discardedKept = 5

// Discarded lists the transactions that nodes discarded when they rejoined.
func Discarded(ctx context.Context, c Call) int {
	a, code, done := c.parse("discarded")
	if done {
		return code
	}
	cl := c.client()
	d, err := cl.status(ctx)
	if err != nil {
		return c.fail(err)
	}
	all, silent := cl.fetchDiscarded(ctx, d)
	if a.Bool(command.JSON) {
		code = printJSON(c, orEmpty(all), exitOK)
	} else {
		c.printDiscarded(d, all, silent)
	}
	if len(silent) > 0 {
		return c.fail(fmt.Errorf("could not query: %s", strings.Join(silent, ", ")))
	}
	return code
}

func (c Call) printDiscarded(d status.Doc, all []discardedBy, silent []string) {
	for _, x := range all {
		fmt.Fprintln(c.Stdout, x.describe())
	}
	switch {
	case len(all) == 0 && len(silent) > 0:
		fmt.Fprintln(c.Stdout, "No reachable node has discarded transactions.")
	case len(all) == 0:
		fmt.Fprintln(c.Stdout, "No node has discarded transactions.")
	}
	for _, h := range slices.Backward(d.Changes) {
		if h.MayLack && len(all) == 0 {
			fmt.Fprintf(c.Stdout, "Commits may still have been lost: see pgquorum explain %d\n", h.Epoch)
			break
		}
	}
}

// discardedBy is one set of transactions that a node discarded.
type discardedBy struct {
	Node  string `json:"node"`
	newer int    // sets that this node has discarded since
	status.Discarded
}

// fetchDiscarded queries all nodes, and sorts the newest last. silent lists the nodes that failed, with the reason.
func (c *client) fetchDiscarded(ctx context.Context, d status.Doc) (all []discardedBy, silent []string) {
	for node, a := range c.fetchFacts(ctx, nodesOf(d)) {
		if a.Err != nil {
			silent = append(silent, node+" ("+a.Err.Error()+")")
		}
		for i, x := range a.Discarded {
			all = append(all, discardedBy{node, i, x})
		}
	}
	slices.Sort(silent)
	slices.SortFunc(all, func(a, b discardedBy) int { return cmp.Or(cmp.Compare(a.At, b.At), cmp.Compare(a.Node, b.Node)) })
	return all, silent
}

// summary returns the number of transactions and their node.
func (x discardedBy) summary() string {
	n := pluralize(x.Transactions, "transaction")
	switch {
	case x.More:
		n = "at least " + n
	case x.Transactions == 0 && x.Why != "":
		n = "an unknown number of transactions"
	}
	return n + " of " + x.Node
}

// describe returns the full report.
func (x discardedBy) describe() string {
	var b strings.Builder
	head := func(key, text string) { b.WriteString(wrap(fmt.Sprintf("%-9s ", key), text)) }
	next := fmt.Sprintf("Epoch %d had started", x.Epoch)
	if x.Epoch == 0 { // a standby cluster has no epochs: it follows a server of another site
		next = "The source had gone on"
	}
	head("discarded", fmt.Sprintf("%s, when it rejoined on %s UTC. %s without them",
		x.summary(), time.UnixMilli(x.At).UTC().Format(time.DateTime), next))
	switch {
	case x.Acked && x.Transactions == 0 && !x.More && x.Why == "":
		head("LOST", "possibly: no transaction was found, but one is missed if all its changes are in earlier WAL files")
	case x.Acked:
		head("LOST", "clients may have been told that these are committed")
	default:
		head("lost", "no acknowledged commits. A client saw its transaction commit only if it did not wait for "+
			"a standby: with a lower synchronous_commit, or by cancelling the wait")
	}
	if x.First != "" {
		head("committed", "on "+x.Node+" from "+x.First+" until "+x.Last)
	}
	rows := false
	for _, t := range x.Tables {
		head("table", describeTable(t))
		rows = rows || t.File != ""
	}
	if x.Others > 0 {
		head("", "and "+pluralize(x.Others, "other table"))
	}
	if x.Schema {
		head("schema", "tables, columns, roles or other objects were changed too")
	}
	if x.Why != "" {
		head("unknown", "the analysis is incomplete: "+x.Why)
	}
	text := fmt.Sprintf("on %s in %s: %s of WAL", x.Node, x.Dir, bytesize.Format(x.Bytes))
	if x.Left > 0 {
		text += fmt.Sprintf(", without the last %d files", x.Left)
	}
	if rows {
		text += ", and the final state of the rows as CSV files"
	}
	head("kept", fmt.Sprintf("%s. It is kept until %s has discarded transactions %s", text, x.Node, pluralize(max(1, discardedKept-x.newer), "more time")))
	return b.String()
}

func describeTable(t status.DiscardedTable) string {
	name := cmp.Or(t.Name, "one that was dropped or rewritten afterwards")
	if t.Database != "" {
		name += " in database " + t.Database
	} else if t.Name == "" {
		name = "one of a database that could not be queried"
	}
	var did []string
	for _, x := range []struct {
		n    int
		what string
	}{{t.Inserted, "inserted"}, {t.Updated, "changed"}, {t.Deleted, "deleted"}} {
		if x.n > 0 {
			did = append(did, pluralize(x.n, "row")+" "+x.what)
		}
	}
	text := name + ": " + strings.Join(did, ", ")
	if t.File != "" {
		text += " (" + t.File + ")"
	}
	return text
}
