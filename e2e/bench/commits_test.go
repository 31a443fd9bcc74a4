// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"context"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/stats"
	"github.com/pgquorum/pgquorum/e2e/peers"
)

// A machine's speed drifts by more than two systems differ. So both run at once, and their clients take short turns. Each
// sample is the ratio of a few neighbouring turns, in which the drift cancels out. The ratio also differs from one start of the
// systems to the next, so each round starts them again, and the spread is that of the rounds.

const (
	commitTurn      = 250 * time.Millisecond
	turnsPerSample  = 4 // of each route; an even number, so that each goes first equally often
	samplesPerRound = 5
	warmUpTurns     = 12 // until a gateway has opened its spare logins
)

var commitLoad = pgbenchLoad{"-N", "prepared", 16}

// endedTransactions counts commits without an extension: each transaction of commitLoad takes one ID.
const endedTransactions = "select pg_snapshot_xmax(pg_current_snapshot())::text::float8"

// TestBenchCommits compares the commits per second of pgquorum with those of each other system, and of a swap with those of
// one plain server. PGQ_BENCH_SYSTEM selects the other systems by regular expression. PGQ_BENCH_PART=gateway shows instead
// what each kind of the gateway's work costs.
func TestBenchCommits(t *testing.T) {
	part, selected := os.Getenv("PGQ_BENCH_PART"), regexp.MustCompile(os.Getenv("PGQ_BENCH_SYSTEM"))
	if part != "" && part != "gateway" {
		t.Fatalf("PART=%s: the only part is gateway", part)
	}
	b := newCommitsBench(t)
	for range harness.Rounds(t, 5) {
		if part == "gateway" {
			b.compareGateways()
		} else {
			b.compareSystems(selected)
		}
	}
	if len(b.rows) == 0 {
		t.Fatal("SYSTEM matches no system that pgquorum is compared with")
	}
	table := "|System|Compared with|Commits per second|Ratio|Lowest and highest round|\n|---|---|---|---|---|\n"
	for _, row := range b.rows {
		table += row.String()
	}
	t.Logf("%s\n%s", b.run.Versions[0], table)
}

func commitGoals(t *testing.T) []goal {
	b := newCommitsBench(t)
	for range harness.Rounds(t, 3) {
		ours, patroni := b.startPair(peers.Systems[0], peers.Systems[1])
		b.compare(patroni.entry, ours.entry)
	}
	return []goal{{"commits per second, to Patroni behind HAProxy", stats.Median(b.rows[0].ratios), 1, true}}
}

type commitsBench struct {
	*peersBench
	rows []*commitComparison
}

func newCommitsBench(t *testing.T) *commitsBench {
	b := &peersBench{t: t, run: &peers.Run{Settings: map[string]map[string]string{}}}
	b.build()
	return &commitsBench{peersBench: b}
}

func (b *commitsBench) compareSystems(selected *regexp.Regexp) {
	for i, other := range peers.Systems[1:] {
		if !selected.MatchString(other.Name) {
			continue
		}
		ours, theirs := b.startPair(peers.Systems[0], other)
		b.compare(theirs.entry, ours.entry)
		if i == 0 { // once, to tell the proxies' share from the servers'
			b.compare(theirs.direct, ours.direct)
		}
	}
	if !selected.MatchString(peers.Plain.Name) {
		return
	}
	for _, swap := range peers.Swaps {
		ours, theirs := b.startPair(swap, peers.Plain)
		b.compare(theirs.entry, ours.entry)
	}
}

// compareGateways compares gateways that leave out some work with the usual one, all in front of one cluster.
func (b *commitsBench) compareGateways() {
	b.must(peers.Down(b.t.Context()))
	system, variants := peers.GatewayVariants()
	usual := b.start(system).entry
	var routes []commitRoute
	for _, name := range slices.Sorted(maps.Keys(variants)) {
		usual.arena.routes[name] = proxyRoute{address: variants[name]}
		routes = append(routes, commitRoute{usual.arena, name})
	}
	b.compare(usual, routes...)
}

// commitRoute is a way for clients to reach a system.
type commitRoute struct {
	arena *proxyArena
	name  string
}

// commitRoutes lead through the system's proxy, if it has one, and past it.
type commitRoutes struct{ entry, direct commitRoute }

// startPair runs two systems and no other, because an idle one may take much CPU.
func (b *commitsBench) startPair(ours, theirs peers.System) (_, _ commitRoutes) {
	b.must(peers.Down(b.t.Context()))
	return b.start(ours), b.start(theirs)
}

func (b *commitsBench) start(s peers.System) commitRoutes {
	c, ctx := b.up(s), harness.Deadline(b.t, time.Hour)
	if c == nil {
		b.t.FailNow()
	}
	primary, err := c.WaitRedundant(ctx)
	b.must(err)
	b.settings(ctx, c)
	observe, err := c.Connect(ctx, primary)
	b.must(err)
	b.t.Cleanup(func() { observe.Close(context.Background()) })
	direct := s.Name + ", direct"
	arena := &proxyArena{t: b.t, ctx: ctx, clients: c.Container(peers.Clients), observe: observe, counter: endedTransactions,
		routes: map[string]proxyRoute{s.Name: {address: c.Entry()}, direct: {address: peers.Direct(primary)}}}
	return commitRoutes{entry: commitRoute{arena, s.Name}, direct: commitRoute{arena, direct}}
}

// compare measures one round of each of our routes against theirs.
func (b *commitsBench) compare(theirs commitRoute, ours ...commitRoute) {
	var order []*suspendedPgbench
	for _, route := range append(slices.Clone(ours), theirs) {
		p := route.arena.startPgbench(commitLoad, route.name)
		defer p.kill()
		order = append(order, p)
	}
	alternate(order, warmUpTurns, commitTurn)
	var samples []turnsByRoute
	for range samplesPerRound {
		samples = append(samples, alternate(order, turnsPerSample, commitTurn))
	}
	for _, route := range ours {
		b.t.Logf("%s to %s: %.2f", route.name, theirs.name, b.row(route.name, theirs.name).addRound(samples))
	}
}

// row returns the comparison of two routes, which it adds in the first round.
func (b *commitsBench) row(ours, theirs string) *commitComparison {
	for _, c := range b.rows {
		if c.ours == ours && c.theirs == theirs {
			return c
		}
	}
	c := &commitComparison{ours: ours, theirs: theirs}
	b.rows = append(b.rows, c)
	return c
}

type commitComparison struct {
	ours, theirs         string
	ourRates, theirRates []float64 // of each sample
	ratios               []float64 // of each round: the median of its samples
}

// addRound returns the ratios of the samples.
func (c *commitComparison) addRound(samples []turnsByRoute) (ratios []float64) {
	for _, turns := range samples {
		ourRate, theirRate := meanRate(turns[c.ours]), meanRate(turns[c.theirs])
		c.ourRates, c.theirRates = append(c.ourRates, ourRate), append(c.theirRates, theirRate)
		ratios = append(ratios, ourRate/theirRate)
	}
	c.ratios = append(c.ratios, stats.Median(ratios))
	return ratios
}

// String is a row of the table.
func (c *commitComparison) String() string {
	return fmt.Sprintf("|%s|%s|%.0f and %.0f|%.2f|%.2f to %.2f|\n", c.ours, c.theirs,
		stats.Median(c.ourRates), stats.Median(c.theirRates), stats.Median(c.ratios), slices.Min(c.ratios), slices.Max(c.ratios))
}

func meanRate(turns []pgbenchTurn) (mean float64) {
	for _, turn := range turns {
		mean += turn.rate / float64(len(turns))
	}
	return mean
}
