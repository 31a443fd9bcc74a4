// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// checkVerdict checks that err contains want or, if want is empty, is nil.
func checkVerdict(t *testing.T, err error, want string) {
	t.Helper()
	switch {
	case want == "" && err != nil:
		t.Errorf("a sound history is rejected: %v", err)
	case want != "" && (err == nil || !strings.Contains(err.Error(), want)):
		t.Errorf("a broken history: %v, want %q", err, want)
	}
}

// TestAudit: each way of losing money must be detected.
func TestAudit(t *testing.T) {
	key := func(seq int64) ledger.Key { return ledger.Key{Writer: 1, Seq: seq} }
	moved := func(seq int64) transferRow { return transferRow{key(seq), 0, 1, 10} }
	history := func(outcomes ...ledger.Outcome) (h ledger.History) {
		for i, o := range outcomes {
			h = append(h, ledger.Attempt{Key: key(int64(i)), Outcome: o})
		}
		return h
	}
	has := func(first, second int64) []int64 { return []int64{first, second, 1000, 1000, 1000, 1000, 1000, 1000} }
	ack, fail, doubt := ledger.Acknowledged, ledger.Failed, ledger.Unknown
	committed, not := map[ledger.Key]string{key(0): "committed"}, map[ledger.Key]string{key(0): "not committed"}
	for _, tt := range []struct {
		name string
		h    ledger.History
		said map[ledger.Key]string
		book []transferRow
		has  []int64
		want string
	}{
		{"sound", history(ack, fail, doubt), nil, []transferRow{moved(0), moved(2)}, has(980, 1020), ""},
		{"younger than the history", history(ack), nil, []transferRow{moved(0), moved(1)}, has(980, 1020), ""},
		{"lost", history(ack, ack), nil, []transferRow{moved(0)}, has(990, 1010), "1 acknowledged rows lost"},
		{"done twice", history(ack), nil, []transferRow{moved(0), moved(0)}, has(980, 1020), "1 rows there more than once"},
		{"failed, and done", history(fail), nil, []transferRow{moved(0)}, has(990, 1010), "1 failed rows there all the same"},
		{"half of it", history(ack), nil, []transferRow{moved(0)}, has(990, 1000), "by the book"},
		{"money moved twice, written down once", history(ack), nil, []transferRow{moved(0)}, has(980, 1020), "by the book"},
		{"true answers", history(doubt), committed, []transferRow{moved(0)}, has(990, 1010), ""},
		{"said to be lost", history(doubt), not, []transferRow{moved(0)}, has(990, 1010), `said to be "not committed"`},
		{"said to be there", history(doubt), committed, nil, has(1000, 1000), `said to be "committed"`},
	} {
		t.Run(tt.name, func(t *testing.T) { checkVerdict(t, audit(tt.h, tt.said, tt.book, tt.has), tt.want) })
	}
	checkVerdict(t, checkSums(8000, 8000), "")
	checkVerdict(t, checkSums(8000, 7990), "must have 8000")
}

func TestRegisters(t *testing.T) {
	r := func(saw int64) access { return access{action: read, now: saw} }
	w := func(v int64) access { return access{action: write, now: v} }
	s := func(old, now int64, done bool) access { return access{action: swap, old: old, now: now, swapped: done} }
	lost := func(a access) access { a.doubt = true; return a }
	const bad = "not linearizable"
	for _, tt := range []struct {
		name string
		ops  []access // one after the other
		want string
	}{
		{"sound", []access{r(0), w(1), r(1), s(1, 2, true), s(1, 3, false), r(2)}, ""},
		{"stale read", []access{w(1), w(2), r(1)}, bad},
		{"write lost", []access{w(1), r(0)}, bad},
		{"two winners", []access{w(1), s(1, 2, true), s(1, 3, true)}, bad},
		{"swap refused for nothing", []access{w(1), s(1, 2, false)}, bad},
		{"no answer, never done", []access{w(1), lost(w(2)), r(1), r(1)}, ""},
		{"no answer, done later", []access{w(1), lost(w(2)), r(1), r(2)}, ""},
		{"no answer, done and undone", []access{w(1), lost(w(2)), r(2), r(1)}, bad},
		{"swap without an answer, done", []access{w(1), lost(s(1, 2, false)), r(2)}, ""},
		{"swap without an answer, done to another value", []access{w(1), w(3), lost(s(1, 2, false)), r(2)}, bad},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var ops []porcupine.Operation
			for i, a := range tt.ops {
				o := porcupine.Operation{Input: a, Call: int64(10 * i), Return: int64(10*i + 5)}
				if a.doubt {
					o.Return = math.MaxInt64
				}
				ops = append(ops, o)
			}
			_, err := checkLinearizable(ops)
			checkVerdict(t, err, tt.want)
		})
	}
}

func TestOrder(t *testing.T) {
	at := func(s int) time.Time { return time.Unix(int64(s), 0) }
	c := func(node string, timeline, begun, done int) commit {
		return commit{node: node, timeline: timeline, begun: at(begun), done: at(done)}
	}
	local := func(c commit) commit { c.local = true; return c }
	for _, tt := range []struct {
		name    string
		commits []commit
		want    string
	}{
		{"one after the other", []commit{c("pg1", 1, 0, 1), c("", 1, 1, 2), c("pg2", 3, 2, 3), c("pg2", 3, 4, 5)}, ""},
		{"nobody can tell", []commit{c("pg2", 3, 2, 4), c("pg1", 1, 3, 5)}, ""},
		{"the old one goes on", []commit{c("pg1", 1, 0, 1), c("pg2", 3, 2, 3), local(c("pg1", 1, 4, 5))}, "two writers"},
		{"the same, heard the other way round", []commit{c("pg1", 1, 4, 5), c("pg2", 3, 2, 3)}, "two writers"},
		{"two in one epoch", []commit{c("pg1", 1, 0, 1), c("pg2", 1, 0, 1)}, "two writers in one epoch"},
		{"promoted by hand", []commit{c("pg1", 1, 0, 1), local(c("pg2", 2, 2, 3)), c("pg1", 1, 4, 5)}, ""},
		{"promoted by hand, and acknowledged", []commit{c("pg2", 2, 2, 3)}, "no election has assigned"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			o := newCommitOrder()
			var err error
			for _, c := range tt.commits {
				if e := o.add(c); err == nil {
					err = e
				}
			}
			checkVerdict(t, err, tt.want)
		})
	}
}
