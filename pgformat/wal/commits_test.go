// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"bytes"
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/committrace"
)

// TestFindCommits: an XID counts only in its own run, and a missing record only once that run has ended.
func TestFindCommits(t *testing.T) {
	l := newLog(t)
	token := func(xid byte) []byte { return bytes.Repeat([]byte{xid}, committrace.TokenBytes) }
	mark := func(xid byte) {
		l.put(rmgrMessage, 0, slices.Concat([]byte("head"+cluster.MessagePrefix+"\x00"), token(xid), make([]byte, 7), []byte{xid}))
	}
	end := func(xid uint32, info byte) cluster.LSN {
		l.xid = xid
		return l.put(rmgrTransaction, info, make([]byte, 10))
	}
	first := l.record(100, 0x10)
	l.record(3*pageSize, 0x10)
	mark(1)
	mark(2)
	end(1, infoCommit|0x80)
	end(3, infoAbort)
	second := l.record(100, infoShutdown)
	end(2, infoCommit)
	fork := end(4, infoCommit)
	l.tli = 3
	end(5, infoCommit)
	p := l.params(0)
	p.History, p.Limit = cluster.History{{Timeline: 1, Switch: fork}}, l.at()
	end(6, infoCommit)
	l.write(t)

	type (
		trace   = committrace.Trace
		finding = committrace.Finding
	)
	lost, committed := finding{Run: committrace.Ended}, finding{Run: committrace.Ended, Committed: true}
	cases := []struct {
		name  string
		trace trace
		want  finding
	}{
		{"a marker", trace{Timeline: 1, From: first, Token: token(1)}, finding{Run: committrace.Ended, Marked: true, Committed: true}},
		{"a marker whose XID is used again", trace{Timeline: 1, From: first, Token: token(2)}, finding{Run: committrace.Ended, Marked: true}},
		{"no marker", trace{Timeline: 1, From: first, Token: token(9)}, lost},
		{"from within a record", trace{Timeline: 1, From: l.base + 2*pageSize, XID: 1}, committed},
		{"an abort", trace{Timeline: 1, From: first, XID: 3}, lost},
		{"an XID of the next run", trace{Timeline: 1, From: first, XID: 4}, lost},
		{"an XID of the previous run", trace{Timeline: 1, From: second, XID: 1}, lost},
		{"the last record of a timeline", trace{Timeline: 1, From: second, XID: 4}, committed},
		{"an XID of the next timeline", trace{Timeline: 1, From: second, XID: 5}, lost},
		{"beyond the fork", trace{Timeline: 1, From: fork + 8, XID: 5}, lost},
		{"not flushed", trace{Timeline: 3, From: fork, XID: 6}, finding{Run: committrace.Running}},
		{"another history", trace{Timeline: 2, From: fork, XID: 5}, finding{}},
		{"removed WAL", trace{Timeline: 1, From: l.base - 800, XID: 1}, finding{}},
	}
	var all []trace
	for _, c := range cases {
		all = append(all, c.trace)
	}
	together, err := findCommits(t.Context(), p, all)
	if err != nil {
		t.Fatal(err)
	}
	for i, c := range cases {
		if alone, err := findCommits(t.Context(), p, all[i:i+1]); err != nil || alone[0] != c.want || together[i] != c.want {
			t.Errorf("%s: %+v alone (%v) and %+v together, want %+v", c.name, alone, err, together[i], c.want)
		}
	}
}
