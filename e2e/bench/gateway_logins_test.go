// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// clients measures the failover time while fifty clients reconnect.
func (b *gatewayBench) clients() string {
	var all []poolRound
	for range b.rounds {
		all = append(all, b.round(poolFaults[0], "nobody", nil))
		for _, path := range paths {
			p, stop := b.startPoolClients(path, 50, realPools[0])
			all = append(all, b.round(poolFaults[0], path, p))
			stop()
		}
	}
	var table strings.Builder
	fmt.Fprintf(&table, "%-16s %6s %15s %15s %16s\n", "50 clients", "rounds", "cluster p50 ms", "cluster max ms", "times as long")
	var alone int64
	for _, path := range append([]string{"nobody"}, paths...) {
		list := validRounds(all, poolFaults[0].name, path)
		if len(list) == 0 {
			continue
		}
		p50, most := medianAndMax(list, func(f poolRound) time.Duration { return f.cluster })
		if path == "nobody" {
			alone = p50
		}
		fmt.Fprintf(&table, "%-16s %6d %15d %15d %16.2f\n", path, len(list), p50, most, float64(p50)/float64(max(alone, 1)))
	}
	return table.String()
}

const manyLogins = 500

// logins measures how long many clients take to log in and get a result, when all connect just as the primary dies.
func (b *gatewayBench) logins() string {
	tc := b.cluster()
	address, err := b.sharedGateway.IP(tc.Ctx)
	tc.Must(err)
	password, err := tc.Password()
	tc.Must(err)
	cfg, err := pgx.ParseConfig(fmt.Sprintf("postgresql://postgres:%s@%s/postgres", password, address))
	tc.Must(err)
	var everybody sync.WaitGroup
	var lock sync.Mutex
	var served []time.Time
	failed := 0
	login := func(ctx context.Context) {
		for ctx.Err() == nil {
			c, err := pgx.ConnectConfig(ctx, cfg)
			if err == nil {
				_, err = c.Exec(ctx, "select 1")
				defer c.Close(context.WithoutCancel(ctx))
			}
			lock.Lock()
			if err == nil {
				served = append(served, time.Now())
			} else {
				failed++
			}
			lock.Unlock()
			if err == nil {
				return
			}
		}
	}
	h := poolFault{"500 logins", nil, func(ctx context.Context, c docker.Container, s docker.State) error {
		err := harness.KillAtOnce(ctx, c, s)
		for range manyLogins {
			everybody.Go(func() { login(ctx) })
		}
		return err
	}, func(ctx context.Context, _ docker.Container) error {
		everybody.Wait()
		return ctx.Err()
	}}
	var table strings.Builder
	fmt.Fprintf(&table, "%-10s %12s %18s %18s %8s %8s\n", h.name, "cluster ms", "half served after", "all served after", "failed", "steal %")
	for range b.rounds {
		served, failed = nil, 0
		f := b.round(h, "gateway", nil)
		if f.steal > maxStealPercent {
			continue
		}
		slices.SortFunc(served, time.Time.Compare)
		after := func(i int) int64 { return served[i].Sub(f.served).Milliseconds() }
		fmt.Fprintf(&table, "%-10s %12d %18d %18d %8d %8.1f\n", "", f.cluster.Milliseconds(), after(manyLogins/2), after(manyLogins-1), failed, f.steal)
	}
	return table.String()
}
