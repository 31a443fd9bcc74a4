// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// commit is one that a node has acknowledged. Each epoch has a timeline of its own, and a later epoch a higher one.
type commit struct {
	node        string // empty: through a gateway or a multi-host string
	timeline    int
	local       bool // with synchronous_commit=local
	begun, done time.Time
}

func (c commit) String() string {
	how := "a commit"
	if c.local {
		how = "a commit without synchronous_commit"
	}
	return fmt.Sprintf("%s on %q, timeline %d, from %s to %s", how, c.node, c.timeline, c.begun.Format(clock), c.done.Format(clock))
}

const clock = "15:04:05.000"

// commitOrder detects split brain: a commit acknowledged in an epoch ends all older epochs.
type commitOrder struct {
	mu      sync.Mutex
	first   map[int]commit // of each timeline: acknowledged first
	last    map[int]commit // begun last
	on      map[int]commit // one whose node is known
	commits int
}

func newCommitOrder() *commitOrder {
	return &commitOrder{first: map[int]commit{}, last: map[int]commit{}, on: map[int]commit{}}
}

// add records a commit, and returns an error if it violates the order.
func (o *commitOrder) add(c commit) error {
	if !isElectedTimeline(c.timeline) {
		if c.local { // somebody has promoted a standby by hand (PROTOCOL 15.e)
			return nil
		}
		return fmt.Errorf("two writers: %s, which no election has assigned", c)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.commits++
	if f, ok := o.first[c.timeline]; !ok || c.done.Before(f.done) {
		o.first[c.timeline] = c
	}
	if l, ok := o.last[c.timeline]; !ok || c.begun.After(l.begun) {
		o.last[c.timeline] = c
	}
	if x, ok := o.on[c.timeline]; c.node != "" && ok && x.node != c.node {
		return fmt.Errorf("two writers in one epoch: %s, and %s", x, c)
	} else if c.node != "" {
		o.on[c.timeline] = c
	}
	for t, x := range o.first {
		if t > c.timeline && x.done.Before(c.begun) {
			return fmt.Errorf("two writers: %s, and after it %s", x, c)
		}
	}
	for t, x := range o.last {
		if t < c.timeline && c.done.Before(x.begun) {
			return fmt.Errorf("two writers: %s, and after it %s", c, x)
		}
	}
	return nil
}

// probe writes to one node whenever that node allows it.
func (w *Watch) probe(ctx context.Context, c *client, node string, local bool) {
	defer c.close()
	loop(ctx, 50*time.Millisecond, func(ctx context.Context) {
		x := commit{node: node, local: local}
		standby := false
		outcome, err := c.do(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			if err := conn.QueryRow(ctx, "select pg_is_in_recovery()").Scan(&standby); err != nil || standby {
				return err
			}
			x.begun = time.Now()
			return conn.QueryRow(ctx, "insert into probe values ($1) returning "+timelineSQL, node).Scan(&x.timeline)
		})
		x.done = time.Now()
		if err != nil || standby || outcome != ledger.Acknowledged || (local && w.justThawed(x.done)) {
			return
		}
		w.twoWriters(w.order.add(x))
	})
}
