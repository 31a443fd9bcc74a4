// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// A set of registers is checked after usesOfSet operations. That keeps each check cheap and finds violations early.
const (
	perSet       = 3
	usesOfSet    = 300
	checkTimeout = 30 * time.Second
)

type action uint8

const (
	read action = iota
	write
	swap // compare and set
)

// access is one operation on a register, as its client knows it.
type access struct {
	action
	key      int
	old, now int64 // swap: from old to now; write: now; read: now is what it saw
	swapped  bool
	doubt    bool // no answer: it may have happened at any time since, or never
}

func (a *access) wrote() bool { return a.action == write || a.swapped }

func (a access) String() string {
	s := map[action]string{read: "read", write: "write", swap: fmt.Sprintf("swap %d for", a.old)}[a.action] + fmt.Sprintf(" %d", a.now)
	switch {
	case a.doubt:
		s += ", no answer"
	case a.action == swap:
		s += fmt.Sprintf(": %t", a.swapped)
	}
	return s
}

// register is the sequential model of one row. A missing row reads as 0, which no client writes.
var register = porcupine.Model{
	Init: func() any { return int64(0) },
	Step: func(state, input, _ any) (bool, any) {
		has, a := state.(int64), input.(access)
		switch {
		case a.action == read:
			return a.now == has, has
		case a.action == write:
			return true, a.now
		case has == a.old:
			return a.swapped || a.doubt, a.now
		}
		return !a.swapped || a.doubt, has
	},
	DescribeOperation: func(input, _ any) string { return input.(access).String() },
}

// registerSet is some registers that are used at a time.
type registerSet struct {
	first int // key
	ops   []porcupine.Operation
	left  int // operations that may begin
	open  int // that have begun and not ended
}

// registers is the history that all register clients share.
type registers struct {
	began    time.Time
	mu       sync.Mutex
	set      *registerSet
	next     int64 // value: no two writes have the same
	checked  int
	unsure   int // sets whose check timed out
	checkers sync.WaitGroup
}

// begin gives a client a register, and a value that nobody has written.
func (r *registers) begin(rng *rand.Rand) (s *registerSet, key int, value int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.set == nil || r.set.left == 0 {
		first := 0
		if r.set != nil {
			first = r.set.first + perSet
		}
		r.set = &registerSet{first: first, left: usesOfSet}
	}
	r.next++
	r.set.left--
	r.set.open++
	return r.set, r.set.first + rng.IntN(perSet), r.next
}

// end records an operation, unless op is nil. The last one of a set starts its check.
func (r *registers) end(s *registerSet, op *porcupine.Operation, fail func(error)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s.open--
	if op != nil {
		s.ops = append(s.ops, *op)
	}
	if s.open == 0 && s.left == 0 {
		r.checkSet(s, fail)
	}
}

// checkSet checks a finished set in the background.
func (r *registers) checkSet(s *registerSet, fail func(error)) {
	r.checkers.Go(func() {
		result, err := checkLinearizable(s.ops)
		if err != nil {
			fail(err)
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.checked += len(s.ops)
		if result == porcupine.Unknown {
			r.unsure++
		}
	})
}

// flush checks the set that was in use when the clients stopped.
func (r *registers) flush(fail func(error)) {
	if r.set != nil && r.set.left > 0 {
		r.checkSet(r.set, fail)
	}
	r.set = nil
	r.checkers.Wait()
}

// checkLinearizable checks each register's history.
func checkLinearizable(ops []porcupine.Operation) (porcupine.CheckResult, error) {
	keys := map[int][]porcupine.Operation{}
	for _, o := range ops {
		k := o.Input.(access).key
		keys[k] = append(keys[k], o)
	}
	sure := porcupine.Ok
	for k, list := range keys {
		switch porcupine.CheckOperationsTimeout(register, list, checkTimeout) {
		case porcupine.Illegal:
			slices.SortFunc(list, func(a, b porcupine.Operation) int { return int(a.Call - b.Call) })
			var b strings.Builder
			for _, o := range list {
				end := "         "
				if o.Return != math.MaxInt64 {
					end = fmt.Sprintf("%9.3f", time.Duration(o.Return).Seconds())
				}
				fmt.Fprintf(&b, "%9.3f to %s  client %d: %s\n", time.Duration(o.Call).Seconds(), end, o.ClientId, o.Input)
			}
			return porcupine.Illegal, fmt.Errorf("register %d is not linearizable:\n%s", k, b.String())
		case porcupine.Unknown:
			sure = porcupine.Unknown
		case porcupine.Ok:
		}
	}
	return sure, nil
}

// runRegisterClient is one client of the registers.
func (w *Watch) runRegisterClient(ctx context.Context, c *client, id int) {
	defer c.close()
	r := w.registers
	rng := rand.New(rand.NewPCG(w.opt.Seed, uint64(100+id)))
	saw := map[int]int64{}
	loop(ctx, 40*time.Millisecond, func(ctx context.Context) {
		set, key, value := r.begin(rng)
		a := access{action: action(rng.IntN(3)), key: key, now: value, old: saw[key]}
		if a.action == swap && a.old == 0 {
			a.action = read
		}
		x := commit{}
		outcome, _ := c.do(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			x.begun = time.Now()
			return a.run(ctx, conn, &x.timeline)
		})
		x.done = time.Now()
		op := &porcupine.Operation{ClientId: id, Input: a, Call: x.begun.Sub(r.began).Nanoseconds(), Return: x.done.Sub(r.began).Nanoseconds()}
		switch {
		case outcome == ledger.Failed || x.begun.IsZero():
			op = nil
		case outcome == ledger.Unknown:
			a.doubt = true
			op.Input, op.Return = a, math.MaxInt64
			if a.action == read {
				op = nil
			}
		case !a.wrote() && (!isElectedTimeline(x.timeline) || w.justThawed(x.done)):
			op = nil // ignore reads from a manually promoted or just thawed node
		case a.action == read || a.wrote():
			saw[key] = a.now
		}
		if outcome == ledger.Acknowledged && a.wrote() {
			w.twoWriters(w.order.add(x))
		}
		r.end(set, op, w.notLinear)
	})
}

// run carries it out, in one statement.
func (a *access) run(ctx context.Context, conn *pgx.Conn, on *int) error {
	switch a.action {
	case read:
		return conn.QueryRow(ctx, "select coalesce((select value from register where id = $1), 0), "+timelineSQL, a.key).Scan(&a.now, on)
	case write:
		return conn.QueryRow(ctx, "insert into register values ($1, $2) on conflict (id) do update set value = excluded.value returning "+timelineSQL,
			a.key, a.now).Scan(on)
	default:
		return conn.QueryRow(ctx, "with u as (update register set value = $2 where id = $1 and value = $3 returning id) select exists (select from u), "+timelineSQL,
			a.key, a.now, a.old).Scan(&a.swapped, on)
	}
}
