// SPDX-License-Identifier: Apache-2.0

package xactstatus

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// tx is a modelled transaction, with its true outcome.
type tx struct {
	id              cluster.TransactionID
	open, committed bool
}

// record is a message or a commit.
type record struct {
	end    cluster.LSN
	tx     *tx
	commit bool
}

// server models a primary and its successors: a failover truncates the WAL, and transaction IDs without a surviving
// record are reused.
type server struct {
	log     []record // the present history
	flushed int      // records of it that are in the files
	left    []record // what crashes took out of the history, and the files may still hold
	next    uint64
	all     []*tx
	stuck   bool // no other node confirms a commit
}

func (s *server) end() cluster.LSN {
	if len(s.log) == 0 {
		return 0x100
	}
	return s.log[len(s.log)-1].end
}

func (s *server) write(t *tx, commit bool) {
	s.log = append(s.log, record{end: s.end() + 0x40, tx: t, commit: commit})
}

func (s *server) begin() {
	t := &tx{open: true, id: cluster.TransactionID{XID: s.next, Text: fmt.Sprintf("%d-%d", s.next, len(s.all))}}
	s.next++
	s.write(t, false)
	t.id.End = s.end()
	s.all = append(s.all, t)
}

// crash ends the primary. The next one has the log up to a record.
func (s *server) crash(at int) {
	s.left = append(slices.Clone(s.log[at:]), s.left...)
	s.log, s.flushed, s.next = s.log[:at], at, 700
	for _, t := range s.all {
		t.open, t.committed = false, false
	}
	for _, r := range s.log {
		s.next = max(s.next, r.tx.id.XID+1)
		r.tx.committed = r.tx.committed || r.commit
	}
}

// status is pg_xact_status.
func (s *server) status(xid string) string {
	status := "aborted"
	for _, t := range s.all {
		if fmt.Sprint(t.id.XID) != xid {
			continue
		}
		if t.committed {
			return "committed"
		}
		if t.open {
			status = "in progress"
		}
	}
	return status
}

func (s *server) params() Params {
	return Params{
		Ask: func(_ context.Context, sql string) ([][]string, error) {
			if _, arg, ok := strings.Cut(sql, "pg_xact_status('"); ok {
				return [][]string{{s.status(strings.TrimSuffix(arg, "')"))}}, nil
			}
			flushed := cluster.LSN(0x100)
			if s.flushed > 0 {
				flushed = s.log[s.flushed-1].end
			}
			return [][]string{{"00000001", flushed.String(), s.end().String()}}, nil
		},
		Find: func(_ cluster.Timeline, end cluster.LSN, text string) (wal.Found, error) {
			for _, r := range append(slices.Clone(s.log[:s.flushed]), s.left...) {
				if r.end == end {
					if r.tx.id.Text == text && !r.commit {
						return wal.FoundMessage, nil
					}
					return wal.FoundOther, nil
				}
			}
			return wal.FoundNothing, nil
		},
		Barrier: func(context.Context) error {
			if s.stuck {
				return errors.New("no standby")
			}
			return nil
		},
	}
}

// TestStatusAcrossFailovers runs random transactions, crashes and failovers, and requires a true answer for every
// transaction. pg_xact_status alone gives wrong answers, which shows that the model covers the hard case.
func TestStatusAcrossFailovers(t *testing.T) {
	naive, answers := 0, map[string]int{}
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 1))
		s := &server{next: 700}
		for step := range 120 {
			open := slices.DeleteFunc(slices.Clone(s.all), func(t *tx) bool { return !t.open })
			switch n := rng.IntN(20); {
			case n == 0:
				s.crash(rng.IntN(len(s.log) + 1))
			case n < 6:
				s.flushed = len(s.log)
			case n < 13 || len(open) == 0:
				s.begin()
			default:
				x := open[rng.IntN(len(open))]
				x.open, x.committed = false, n < 18
				if x.committed {
					s.write(x, true)
				}
			}
			if step%10 != 9 {
				continue
			}
			for _, x := range s.all {
				f, err := Lookup(t.Context(), s.params(), x.id)
				if err != nil || f.Known && (f.Committed != x.committed || x.open) {
					t.Fatalf("seed %d: %s is reported as %q (%v): committed %v, open %v", seed, x.id.Text, f, err, x.committed, x.open)
				}
				answers[f.String()]++
				if s.status(fmt.Sprint(x.id.XID)) == "committed" && !x.committed {
					naive++
				}
			}
		}
	}
	if naive == 0 || answers["committed"] == 0 || answers["not committed"] == 0 || answers[reasonInProgress] == 0 {
		t.Errorf("the XID alone was wrong %d times; answers: %v", naive, answers)
	}
	t.Logf("the XID alone was wrong %d times; answers: %v", naive, answers)
}

// TestUnknown covers the cases in which the outcome is unknown.
func TestUnknown(t *testing.T) {
	s := &server{next: 700}
	s.begin()
	x := s.all[0]
	x.open, x.committed = false, true
	s.write(x, true)
	s.flushed = 2
	ask := func(p Params) string {
		f, err := Lookup(t.Context(), p, x.id)
		if err != nil {
			return "error"
		}
		return f.String()
	}
	if got := ask(s.params()); got != "committed" {
		t.Fatal(got)
	}
	s.stuck = true
	if got := ask(s.params()); got != reasonNotReplicated {
		t.Errorf("a commit that no other node has: %s", got)
	}
	p := s.params()
	p.Find = func(cluster.Timeline, cluster.LSN, string) (wal.Found, error) { return wal.FoundNothing, nil }
	if got := ask(p); got != reasonWALRemoved {
		t.Errorf("without its WAL: %s", got)
	}
	p = s.params()
	whole := p.Ask
	for status, want := range map[string]string{"": reasonTooOld, "in progress": reasonInProgress} {
		p.Ask = func(ctx context.Context, sql string) ([][]string, error) {
			if strings.Contains(sql, "pg_xact_status") {
				return [][]string{{status}}, nil
			}
			return whole(ctx, sql)
		}
		if got := ask(p); got != want {
			t.Errorf("status %q: %s", status, got)
		}
	}
	p.Ask = func(context.Context, string) ([][]string, error) { return nil, errors.New("no connection") }
	if got := ask(p); got != "error" {
		t.Errorf("without a server: %s", got)
	}
}
