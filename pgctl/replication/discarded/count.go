// SPDX-License-Identifier: Apache-2.0

package discarded

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// A rewind or a clone discards what a node wrote after the "fork", the LSN at which the cluster's timeline left its
// own. Operators need to know whether that included commits, and in which tables (PROTOCOL 8.8).
//
// Counter finds that out from the output of pg_waldump. It collects each transaction's row changes, and adds them to
// the totals when it sees a commit after the fork. It also keeps the XIDs and block numbers, by which script.go finds
// the rows themselves.

// Memory limits: a rewind must not starve the server.
const (
	maxTables = 20    // that a summary names
	maxBlocks = 2000  // per table, searched for rows
	maxIDs    = 10000 // transactions whose rows are searched for
)

// relation is a relation file as WAL identifies it: tablespace, database and relfilenode.
type relation struct{ space, db, node uint32 }

// changes counts the row changes of one table.
type changes struct {
	inserted, updated, deleted int
	blocks                     map[uint32]bool
}

func (c *changes) sum() int { return c.inserted + c.updated + c.deleted }

// Counter adds up the changes of the transactions that committed after a fork.
type Counter struct {
	Lines int // that were read

	fork         cluster.LSN
	open         map[uint32]map[relation]*changes // by transaction
	tables       map[relation]*changes            // of those that have committed
	ids          []uint32                         // their XIDs, with those of subtransactions
	transactions int
	first, last  string // the times of their commits, as pg_waldump prints them
}

// NewCounter begins at a fork.
func NewCounter(fork cluster.LSN) *Counter {
	return &Counter{fork: fork, open: map[uint32]map[relation]*changes{}, tables: map[relation]*changes{}}
}

// Start is where pg_waldump must begin: a transaction that committed after the fork may have started before it.
func (c *Counter) Start(segment uint32) cluster.LSN { return c.fork - c.fork%cluster.LSN(segment) }

// AddLine takes a line of pg_waldump, such as
//
//	rmgr: Heap        len (rec/tot):     59/    59, tx:        735, lsn: 0/01A3F5E8, prev 0/01A3F5B0, desc: INSERT off: 5, flags: 0x00, blkref #0: rel 1663/5/16384 blk 0
//
// Other versions of Postgres write the part after the first word of "desc" in other ways.
func (c *Counter) AddLine(line string) {
	c.Lines++
	rest, heap := strings.CutPrefix(line, "rmgr: Heap")
	if !heap && !strings.HasPrefix(line, "rmgr: Transaction") {
		return
	}
	id, ok := parseUint32(between(rest, ", tx: ", ","))
	lsn, err := cluster.ParseLSN(between(rest, ", lsn: ", ","))
	_, desc, found := strings.Cut(rest, ", desc: ")
	if !ok || err != nil || !found {
		return
	}
	what, desc, _ := strings.Cut(desc, " ")
	if heap {
		c.addHeapRecord(id, strings.TrimSuffix(what, "+INIT"), desc)
		return
	}
	switch what {
	case "COMMIT_PREPARED": // desc begins with the XID that it commits
		before, after, _ := strings.Cut(desc, ": ")
		if n, ok := parseUint32(before); ok {
			id, desc = n, after
		}
		fallthrough
	case "COMMIT":
		c.addCommit(lsn, desc, append(parseUint32s(between(desc, "subxacts: ", ";")), id))
	case "ABORT":
		for _, id := range append(parseUint32s(between(desc, "subxacts: ", ";")), id) {
			delete(c.open, id)
		}
	}
}

// addHeapRecord counts a heap record. Row locks and the like are ignored.
func (c *Counter) addHeapRecord(id uint32, what, desc string) {
	where := strings.Split(between(desc, "blkref #0: rel ", " "), "/")
	block, ok := parseUint32(between(desc+" ", " blk ", " "))
	if id == 0 || len(where) != 3 || !ok {
		return
	}
	var r relation
	for i, to := range []*uint32{&r.space, &r.db, &r.node} {
		*to, _ = parseUint32(where[i])
	}
	var n changes
	switch what {
	case "INSERT":
		n.inserted = 1
	case "MULTI_INSERT": // "ntuples: 3, flags: ..." or "3 tuples flags ..."
		rows, _ := parseUint32(between(strings.TrimPrefix(desc, "ntuples: ")+" ", "", " "))
		n.inserted = int(rows)
	case "UPDATE", "HOT_UPDATE":
		n.updated = 1
	case "DELETE":
		n.deleted = 1
	default:
		return
	}
	if c.open[id] == nil {
		c.open[id] = map[relation]*changes{}
	}
	addChanges(c.open[id], r, &n)
	c.open[id][r].addBlock(block)
}

func addChanges(to map[relation]*changes, r relation, n *changes) {
	t := to[r]
	if t == nil {
		t = &changes{blocks: map[uint32]bool{}}
		to[r] = t
	}
	t.inserted, t.updated, t.deleted = t.inserted+n.inserted, t.updated+n.updated, t.deleted+n.deleted
	for b := range n.blocks {
		t.addBlock(b)
	}
}

func (c *changes) addBlock(b uint32) {
	if len(c.blocks) < maxBlocks {
		c.blocks[b] = true
	}
}

// addCommit counts a transaction with its subtransactions. Those without row changes, such as the cluster's own, are
// ignored.
func (c *Counter) addCommit(lsn cluster.LSN, desc string, ids []uint32) {
	changed := false
	for _, id := range ids {
		if done := c.open[id]; done != nil && lsn >= c.fork {
			changed = true
			for r, n := range done {
				addChanges(c.tables, r, n)
			}
			if len(c.ids) < maxIDs {
				c.ids = append(c.ids, id)
			}
		}
		delete(c.open, id)
	}
	if changed {
		c.transactions++
		c.last, _, _ = strings.Cut(desc, ";")
		c.first = cmp.Or(c.first, c.last)
	}
}

// Databases returns the OIDs of the changed databases, most changes first.
func (c *Counter) Databases() []uint32 {
	sums := map[uint32]int{}
	for r, n := range c.tables {
		if r.db != 0 { // zero is for the shared catalogs
			sums[r.db] += n.sum()
		}
	}
	return slices.SortedFunc(maps.Keys(sums), func(a, b uint32) int { return cmp.Or(sums[b]-sums[a], int(a)-int(b)) })
}

// between returns the trimmed substring between from and to, or up to the end if to is missing.
func between(text, from, to string) string {
	_, text, found := strings.Cut(text, from)
	if !found {
		return ""
	}
	text, _, _ = strings.Cut(strings.TrimLeft(text, " "), to)
	return strings.TrimSpace(text)
}

func parseUint32(text string) (uint32, bool) {
	n, err := strconv.ParseUint(strings.TrimRight(text, ","), 10, 32)
	return uint32(n), err == nil
}

func parseUint32s(text string) (all []uint32) {
	for f := range strings.FieldsSeq(text) {
		if n, ok := parseUint32(f); ok {
			all = append(all, n)
		}
	}
	return all
}
