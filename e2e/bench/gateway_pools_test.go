// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// pool is a program of e2e/pools.
type pool struct {
	name, program string
	oneHost       bool // it takes no list of hosts
}

var realPools = []pool{
	{"pgxpool", "/go/pools", false},
	{"database/sql", "/go/pools", false},
	{"HikariCP", "java -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp $(printf /usr/share/java/%s.jar: HikariCP postgresql slf4j-api slf4j-nop) /pools/Pool.java", false},
	{"psycopg", "python3 /pools/pool.py", false},
	{"SQLAlchemy", "python3 /pools/pool.py", false},
	{"node-postgres", "node /pools/pool.js", true},
}

// paths are the routes from clients to the primary.
var (
	paths     = []string{"gateway", "list"}
	poolPaths = []string{"kept", "gateway", "list"} // gateway: its pass-through port
)

var gatewayHosts = map[string]string{"gateway": "gateway:5434", "kept": "gateway"}

// url is the connection string of a pool.
func (p pool) url(path, password string) string {
	jdbc := p.name == "HikariCP"
	switch {
	case jdbc && path != "list":
		return "jdbc:postgresql://" + gatewayHosts[path] + "/postgres?user=postgres&password=" + password
	case jdbc:
		return "jdbc:postgresql://pg1,pg2,pg3/postgres?targetServerType=primary&hostRecheckSeconds=0&connectTimeout=2&socketTimeout=5&user=postgres&password=" + password
	case path != "list":
		return "postgresql://postgres:" + password + "@" + gatewayHosts[path] + "/postgres"
	}
	return "postgresql://postgres:" + password + "@pg1,pg2,pg3/postgres?target_session_attrs=read-write&connect_timeout=2&tcp_user_timeout=3000"
}

// poolClients are pools that write through one path, all in one container.
type poolClients struct {
	run string // the name of their rows

	mu       sync.Mutex
	outcomes map[string]ledger.History // of each pool
	noise    []string                  // lines that are no outcomes
}

// startPoolClients returns when each pool has written for a moment. stop ends them.
func (b *gatewayBench) startPoolClients(path string, workers int, list ...pool) (p *poolClients, stop func()) {
	b.t.Helper()
	tc := b.cluster()
	password, err := tc.Password()
	tc.Must(err)
	box := b.startTool(tc.Project()+"_default", "pools", nil, "sleep", "infinity")
	p = &poolClients{run: harness.UniqueName(b.t), outcomes: map[string]ledger.History{}}
	var lines []string
	for _, one := range list {
		if one.oneHost && path == "list" {
			continue
		}
		lines = append(lines, fmt.Sprintf("%s %s %s %d '%s' 2>&1 &", one.program, one.name, p.run+one.name, workers, one.url(path, password)))
		p.outcomes[one.name] = nil
	}
	cmd := exec.CommandContext(tc.Ctx, "docker", "exec", box.ID, "sh", "-c", strings.Join(lines, "\n")+"\nwait")
	out, err := cmd.StdoutPipe()
	tc.Must(err)
	tc.Must(cmd.Start())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		p.readOutcomes(out)
		_ = cmd.Wait() // its container was removed
	}()
	began := time.Now()
	tc.Must(p.wait(harness.Deadline(b.t, time.Minute), func(h ledger.History) bool { return h.Since(began).Count(ledger.Acknowledged) > 5*workers }))
	return p, func() {
		tc.Must(box.Remove(tc.Ctx))
		<-ended
	}
}

// readOutcomes parses the pools' output: see e2e/pools/main.go.
func (p *poolClients) readOutcomes(r io.Reader) {
	for s := bufio.NewScanner(r); s.Scan(); {
		p.mu.Lock()
		if name, a, ok := parseOutcome(s.Text()); ok {
			p.outcomes[name] = append(p.outcomes[name], a)
		} else {
			p.noise = append(p.noise, s.Text())
		}
		p.mu.Unlock()
	}
}

func parseOutcome(line string) (pool string, a ledger.Attempt, ok bool) {
	f := strings.SplitN(line, " ", 5)
	if len(f) < 5 {
		return "", a, false
	}
	var micros int64
	if _, err := fmt.Sscan(strings.Join(f[1:4], " "), &a.Writer, &a.Seq, &micros); err != nil {
		return "", a, false
	}
	a.Done = time.UnixMicro(micros)
	if a.Err = f[4]; a.Err == "ok" {
		a.Outcome, a.Err = ledger.Acknowledged, ""
	}
	return f[0], a, true
}

// wait waits until every pool's history satisfies holds.
func (p *poolClients) wait(ctx context.Context, holds func(ledger.History) bool) error {
	if p == nil {
		return nil
	}
	return docker.Wait(ctx, "every pool to write", func(context.Context) error {
		p.mu.Lock()
		defer p.mu.Unlock()
		for name, h := range p.outcomes {
			if !holds(h) {
				return fmt.Errorf("%s does not, and the pools say %q", name, p.noise[max(0, len(p.noise)-5):])
			}
		}
		return nil
	})
}

// wroteSince waits until each pool has written after a moment.
func (p *poolClients) wroteSince(ctx context.Context, at time.Time) error {
	return p.wait(ctx, func(h ledger.History) bool {
		return slices.ContainsFunc(h[max(0, len(h)-100):], func(a ledger.Attempt) bool { return a.Outcome == ledger.Acknowledged && a.Done.After(at) })
	})
}

// since calls show with each pool's history since at. A nil p has no pools.
func (p *poolClients) since(at time.Time, show func(pool string, h ledger.History)) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, h := range p.outcomes {
		show(name, h.Since(at))
	}
}

// checkNoLoss returns an error unless every acknowledged row is stored exactly once.
func (p *poolClients) checkNoLoss(ctx context.Context, tc *harness.Cluster) error {
	dsn, err := tc.DSN()
	if err != nil {
		return err
	}
	c, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	for name, h := range p.outcomes {
		rows, err := c.Query(ctx, "select worker, number from pool_rows where run = $1", p.run+name)
		if err != nil {
			return err
		}
		keys, err := pgx.CollectRows(rows, pgx.RowToStructByPos[ledger.Key])
		if err == nil {
			err = ledger.Check(h, keys).Missing()
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// poolFault is a way to lose the primary. The new primary proves its effect.
type poolFault struct {
	name   string
	before func(*harness.Cluster) // a preparation whose outage counts too; may be nil
	inject func(context.Context, docker.Container, docker.State) error
	heal   func(context.Context, docker.Container) error // nil: Docker does it
}

var poolFaults = []poolFault{
	{"killed, restarted by its policy", nil, harness.KillAtOnce, nil},
	{
		"frozen", nil, func(ctx context.Context, c docker.Container, _ docker.State) error { return c.Pause(ctx) },
		func(ctx context.Context, c docker.Container) error { return c.Unpause(ctx) },
	},
	{
		"pgquorum switchover", nil, func(ctx context.Context, c docker.Container, _ docker.State) error {
			_, err := c.Exec(ctx, "pgquorum", "switchover")
			return err
		}, nil,
	},
	{"docker stop", nil, stopNode, startNode},
	{"all nodes restarted in turn", restartStandbys, stopNode, startNode},
}

func stopNode(ctx context.Context, c docker.Container, _ docker.State) error {
	_, err := c.Stop(ctx, time.Minute)
	return err
}

func startNode(ctx context.Context, c docker.Container) error { return c.Restart(ctx) }

func restartStandbys(tc *harness.Cluster) {
	tc.T.Helper()
	for _, n := range tc.Standbys(tc.PrimaryNode()) {
		tc.Must(stopNode(tc.Ctx, tc.ContainerOf(n), docker.State{}))
		tc.Must(startNode(tc.Ctx, tc.ContainerOf(n)))
		tc.AwaitRedundancy()
	}
}

const (
	frozenFor = 7 * time.Second  // at most; then blocked clients get their response
	minUptime = 10 * time.Second // Docker restarts a container at once only if it has run for that long
)

// poolRound is the result of one round.
type poolRound struct {
	fault, path string
	served      time.Time     // when a new primary did
	cluster     time.Duration // from the fault to then
	steal       float64
	outage      map[string]time.Duration // of each pool
	errors      map[string]int
}

// round injects a fault under writing pools, and returns when the cluster is redundant again. p may be nil.
func (b *gatewayBench) round(h poolFault, path string, p *poolClients) poolRound {
	b.t.Helper()
	tc := b.cluster()
	ctx, cancel := tc.WithTimeout(3 * time.Minute)
	defer cancel()
	victim := tc.ContainerOf(tc.AwaitRedundancy().Primary)
	state, err := victim.WaitState(ctx, "the primary's container to have run for a while", func(s docker.State) bool {
		at, err := time.Parse(time.RFC3339Nano, s.StartedAt)
		return err == nil && time.Since(at) > minUptime
	})
	tc.Must(err)
	news := watchForNewPrimary(ctx, tc)
	tc.Must(p.wroteSince(ctx, time.Now()))

	before, first := harness.ReadCPUTimes(b.t), time.Now()
	if h.before != nil {
		h.before(tc)
	}
	began := time.Now()
	tc.Must(h.inject(ctx, victim, state))
	var served time.Time
	select {
	case served = <-news:
	case <-ctx.Done():
		b.t.Fatalf("%s: no new primary", h.name)
	}
	if h.heal != nil {
		limited, cancel := context.WithDeadline(ctx, began.Add(frozenFor))
		_ = p.wroteSince(limited, served) // or not: then some wait for the frozen node
		cancel()
		tc.Must(h.heal(ctx, victim))
	}
	tc.Must(p.wroteSince(ctx, served))
	f := poolRound{
		fault: h.name, path: path, served: served, cluster: served.Sub(began), steal: steal(before, b.t),
		outage: map[string]time.Duration{}, errors: map[string]int{},
	}
	tc.AwaitRedundancy() // meanwhile the pools discover their dead idle connections
	var text strings.Builder
	p.since(first.Add(-300*time.Millisecond), func(name string, h ledger.History) { // with commits before the fault
		f.outage[name], _ = h.Outage()
		f.errors[name] = h.Count(ledger.Unknown)
		fmt.Fprintf(&text, ", %s %d ms %d errors", name, f.outage[name].Milliseconds(), f.errors[name])
		if path == "kept" {
			for _, a := range h {
				if a.Err != "" {
					fmt.Fprintf(&text, " (%s)", a.Err)
				}
			}
		}
	})
	b.t.Logf("%s, %s: steal %.1f %%, the cluster %d ms%s", h.name, path, f.steal, f.cluster.Milliseconds(), text.String())
	return f
}

// watchForNewPrimary delivers the time at which the next primary logs that it serves. It only follows logs.
func watchForNewPrimary(ctx context.Context, tc *harness.Cluster) <-chan time.Time {
	tc.T.Helper()
	news, since := make(chan time.Time, len(tc.Nodes())), time.Now()
	for _, n := range tc.Nodes() {
		c := tc.ContainerOf(n)
		go func() {
			for ctx.Err() == nil { // a log ends with its container, and goes on when that is restarted
				if at, ok := servesAt(ctx, c, since); ok {
					news <- at
					return
				}
				select {
				case <-ctx.Done():
				case <-time.After(500 * time.Millisecond):
				}
			}
		}()
	}
	return news
}

// servesAt follows a node's log until it reports becoming the primary, or ends.
func servesAt(ctx context.Context, c docker.Container, since time.Time) (at time.Time, ok bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cmd := exec.CommandContext(ctx, "docker", "logs", "-f", "-t", "--since", since.Format(time.RFC3339Nano), c.ID)
	out, err := cmd.StdoutPipe()
	if err != nil {
		return at, false
	}
	cmd.Stderr = cmd.Stdout
	if cmd.Start() != nil {
		return at, false
	}
	defer func() { cancel(); _ = cmd.Wait() }()
	for s := bufio.NewScanner(out); s.Scan(); {
		stamp, line, _ := strings.Cut(s.Text(), " ")
		if at, err = time.Parse(time.RFC3339Nano, stamp); err == nil && strings.Contains(line, " is the new primary: ") {
			return at, true
		}
	}
	return at, false
}

// pools measures the outages that six real connection pools see.
func (b *gatewayBench) pools(paths ...string) string {
	tc := b.cluster()
	var all []poolRound
	for range b.rounds {
		for _, path := range paths {
			p, stop := b.startPoolClients(path, 10, realPools...)
			for _, h := range poolFaults {
				all = append(all, b.round(h, path, p))
			}
			stop()
			tc.Must(p.checkNoLoss(tc.Ctx, tc))
		}
	}
	return poolTable(all)
}

// validRounds selects the rounds of a fault and path, except those with too much CPU steal.
func validRounds(all []poolRound, hurt, path string) []poolRound {
	return slices.DeleteFunc(slices.Clone(all), func(f poolRound) bool { return f.fault != hurt || f.path != path || f.steal > maxStealPercent })
}

func poolTable(all []poolRound) string {
	var table strings.Builder
	fmt.Fprintf(&table, "%-32s %-8s %-14s %6s %7s %7s %18s %12s\n", "primary", "through", "pool", "rounds", "p50 ms", "max ms", "p50 minus cluster", "errors, mean")
	for _, h := range poolFaults {
		for _, path := range poolPaths {
			list := validRounds(all, h.name, path)
			if len(list) == 0 {
				continue
			}
			p50, most := medianAndMax(list, func(f poolRound) time.Duration { return f.cluster })
			fmt.Fprintf(&table, "%-32s %-8s %-14s %6d %7d %7d\n", h.name, path, "(the cluster)", len(list), p50, most)
			for _, one := range realPools {
				if _, ok := list[0].outage[one.name]; !ok {
					continue
				}
				p50, most := medianAndMax(list, func(f poolRound) time.Duration { return f.outage[one.name] })
				more, _ := medianAndMax(list, func(f poolRound) time.Duration { return f.outage[one.name] - f.cluster })
				errors := 0
				for _, f := range list {
					errors += f.errors[one.name]
				}
				fmt.Fprintf(&table, "%-32s %-8s %-14s %6d %7d %7d %18d %12.1f\n", h.name, path, one.name, len(list), p50, most, more, float64(errors)/float64(len(list)))
			}
		}
	}
	return table.String()
}
