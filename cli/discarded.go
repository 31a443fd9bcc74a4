// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
)

// discardedKept is how many of them a node keeps: see maxRewinds in pgctl/datadir.
const discardedKept = 5

// Discarded says what the nodes had written that the cluster went on without.
func Discarded(ctx context.Context, c Call) int {
	if _, code, done := c.parse("discarded", 0, func(*flag.FlagSet) {}); done {
		return code
	}
	cl := c.client()
	d, err := cl.status(ctx)
	if err != nil {
		return c.fail(err)
	}
	all, silent := cl.discarded(ctx, d)
	for _, x := range all {
		fmt.Fprintln(c.Stdout, x.text())
	}
	switch {
	case len(all) == 0 && len(silent) > 0:
		fmt.Fprintln(c.Stdout, "No node that answers keeps anything that was discarded.")
	case len(all) == 0:
		fmt.Fprintln(c.Stdout, "No node keeps anything that was discarded.")
	}
	for _, h := range slices.Backward(d.Changes) {
		if h.MayLack && len(all) == 0 {
			fmt.Fprintf(c.Stdout, "Commits may be lost all the same: pgquorum explain %d\n", h.Epoch)
			break
		}
	}
	if len(silent) > 0 {
		return c.fail(fmt.Errorf("not asked: %s", strings.Join(silent, ", ")))
	}
	return exitOK
}

// discardedBy is what a node has discarded.
type discardedBy struct {
	node  string
	newer int // that this node has discarded since
	status.Discarded
}

// discarded asks all nodes, and returns the newest last. silent are those that did not answer, and why.
func (c *client) discarded(ctx context.Context, d status.Doc) (all []discardedBy, silent []string) {
	for node, a := range c.ask(ctx, d.Members) {
		if a.Err != nil {
			silent = append(silent, node+" ("+a.Err.Error()+")")
		}
		for i, x := range a.Discarded {
			all = append(all, discardedBy{node, i, x})
		}
	}
	slices.Sort(silent)
	slices.SortFunc(all, func(a, b discardedBy) int { return cmp.Or(cmp.Compare(a.At, b.At), cmp.Compare(a.node, b.node)) })
	return all, silent
}

// sum is how many transactions a node has discarded.
func (x discardedBy) sum() string {
	n := count(x.Transactions, "transaction")
	switch {
	case x.More:
		n = "at least " + n
	case x.Transactions == 0 && x.Why != "":
		n = "an unknown number of transactions"
	}
	return n + " of " + x.node
}

// text is all that is known of them.
func (x discardedBy) text() string {
	var b strings.Builder
	head := func(key, text string) { b.WriteString(wrap(fmt.Sprintf("%-9s ", key), text)) }
	head("discarded", fmt.Sprintf("%s, when it came back on %s UTC. Epoch %d had begun without them",
		x.sum(), time.UnixMilli(x.At).UTC().Format(time.DateTime), x.Epoch))
	switch {
	case x.Acked && x.Transactions == 0 && !x.More && x.Why == "":
		head("LOST", "perhaps: no transaction was found, but one is overlooked if all its changes are in earlier files of WAL")
	case x.Acked:
		head("LOST", "clients may have been told that these are committed")
	default:
		head("lost", "nothing that the cluster had acknowledged. A client was told that its transaction is committed only if it did not wait for "+
			"another node: by a lower synchronous_commit, or because it cancelled the wait")
	}
	if x.First != "" {
		head("committed", "on "+x.node+" from "+x.First+" until "+x.Last)
	}
	rows := false
	for _, t := range x.Tables {
		head("table", ofTable(t))
		rows = rows || t.File != ""
	}
	if x.Others > 0 {
		head("", "and "+count(x.Others, "other table"))
	}
	if x.Schema {
		head("schema", "tables, columns, roles or the like were changed, too")
	}
	if x.Why != "" {
		head("unknown", "not all could be found out: "+x.Why)
	}
	text := fmt.Sprintf("on %s in %s: %s of WAL", x.node, x.Dir, size(uint64(x.Bytes)))
	if x.Left > 0 {
		text += fmt.Sprintf(", without the last %d files", x.Left)
	}
	if rows {
		text += ", and the rows as they were left, in the CSV files"
	}
	head("kept", fmt.Sprintf("%s. It stays until %s has discarded something %s", text, x.node, count(max(1, discardedKept-x.newer), "more time")))
	return b.String()
}

func ofTable(t status.DiscardedTable) string {
	name := cmp.Or(t.Name, "one that was dropped or rewritten afterwards")
	if t.Database != "" {
		name += " in database " + t.Database
	} else if t.Name == "" {
		name = "one of a database that could not be asked"
	}
	var did []string
	for _, x := range []struct {
		n    int
		what string
	}{{t.Inserted, "inserted"}, {t.Updated, "changed"}, {t.Deleted, "deleted"}} {
		if x.n > 0 {
			did = append(did, count(x.n, "row")+" "+x.what)
		}
	}
	text := name + ": " + strings.Join(did, ", ")
	if t.File != "" {
		text += " (" + t.File + ")"
	}
	return text
}

func count(n int, what string) string {
	if n != 1 {
		what += "s"
	}
	return fmt.Sprintf("%d %s", n, what)
}
