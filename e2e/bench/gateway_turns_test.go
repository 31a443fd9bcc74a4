// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// pgbenchLoad is a built-in script of pgbench, its protocol and its number of clients.
type pgbenchLoad struct {
	script, protocol string
	clients          int
}

func (l pgbenchLoad) String() string {
	return fmt.Sprintf("%s %s, %d", l.script, l.protocol, l.clients)
}

// pgbenchDatabases has one database for each script. Reads fit into shared_buffers. Writes have so many rows that they
// rarely wait for the lock of a suspended client.
var pgbenchDatabases = map[string]struct{ name, scale string }{
	"-S": {"reads", "1"}, bulkScript: {"reads", "1"}, "-N": {"writes", "10"}, insertScript: {"writes", "10"}, returningScript: {"writes", "10"},
}

// pgbenchTurn is what one pgbench did between SIGCONT and SIGSTOP.
type pgbenchTurn struct {
	rate float64 // queries per second
	cpu  float64 // of the proxy, in microseconds per query
}

// proxyArena is one Postgres behind all proxies, and a container for their clients.
type proxyArena struct {
	t       *testing.T
	ctx     context.Context
	clients docker.Container
	observe *pgx.Conn
	routes  map[string]proxyRoute
	counter string // a query for what the turns count; empty: the statements of pgbench
}

type proxyRoute struct {
	address string
	proxy   docker.Container // zero: none
}

// connString adds the load's database to an address. A URL names its own.
func (r proxyRoute) connString(load pgbenchLoad) string {
	if strings.HasPrefix(r.address, "postgresql://") {
		return r.address
	}
	return r.address + " dbname=" + pgbenchDatabases[load.script].name
}

// startArena starts the containers, and fills the databases of the scripts.
func (b *gatewayBench) startArena(maxConnections int, scripts ...string) *proxyArena {
	where, node, gateway := b.startNodeAndGateway("-c", "shared_preload_libraries=pg_stat_statements", "-c", "max_connections="+strconv.Itoa(maxConnections))
	a := &proxyArena{t: b.t, ctx: harness.Deadline(b.t, 30*time.Minute), routes: map[string]proxyRoute{
		viaNothing:   {address: "host=pg1"},
		viaGateway:   {"host=gateway", gateway},
		viaRelay:     {"host=gateway port=5434", gateway},
		viaHAProxy:   {"host=haproxy", b.startTool(where, "haproxy", nil, "haproxy", "-f", "/pools/haproxy.cfg")},
		viaPgBouncer: {"host=pgbouncer", b.startTool(where, "pgbouncer", []string{"PASSWORD=" + harness.Password}, "sh", "/pools/pgbouncer.sh")},
	}}
	a.clients = b.startTool(where, "pgbench", []string{"PGPASSWORD=" + harness.Password, "PGUSER=postgres", "PGSSLMODE=require"}, "sleep", "infinity")
	var err error
	a.observe, err = harness.Connect(a.ctx, node)
	a.must(err)
	a.exec("set scram_iterations = 1; alter role postgres password '" + harness.Password + "'") // logins are not measured
	a.fill(scripts...)
	return a
}

// fill creates the databases of the scripts.
func (a *proxyArena) fill(scripts ...string) {
	a.t.Cleanup(func() { a.observe.Close(context.Background()) })
	a.exec("create extension pg_stat_statements")
	for _, script := range scripts {
		db := pgbenchDatabases[script]
		a.exec("create database " + db.name)
		res, err := a.clients.Exec(a.ctx, "pgbench", "-i", "-q", "-I", "dtGvp", "-s", db.scale, a.routes[viaNothing].address+" dbname="+db.name)
		a.must(err)
		a.must(harness.ErrorIf(res.Code != 0, res.Stderr))
	}
	a.exec("checkpoint")
}

func (a *proxyArena) must(err error) {
	if a.t.Helper(); err != nil {
		a.t.Fatal(err)
	}
}

func (a *proxyArena) exec(sql string) {
	_, err := a.observe.Exec(a.ctx, sql)
	a.must(err)
}

// takeTurns runs a load on all routes. Each has a pgbench that stays connected, because in short runs a pooler gains by
// its warm backends. Only one runs at a time, for a short turn, in alternating order.
func (a *proxyArena) takeTurns(load pgbenchLoad, routes []string, rounds int, length time.Duration) turnsByRoute {
	var order []*suspendedPgbench
	for _, route := range routes {
		p := a.startPgbench(load, route)
		defer p.kill()
		order = append(order, p)
	}
	alternate(order, 1, length) // to warm up
	return alternate(order, rounds, length)
}

// alternate gives each pgbench a turn in each round, and reverses their order after it.
func alternate(order []*suspendedPgbench, rounds int, length time.Duration) turnsByRoute {
	all := turnsByRoute{}
	for range rounds {
		for _, p := range order {
			all[p.route] = append(all[p.route], p.arena.turn(p, length))
		}
		slices.Reverse(order)
	}
	return all
}

// suspendedPgbench is a pgbench whose clients are connected.
type suspendedPgbench struct {
	arena *proxyArena
	route string
	pid   int
	proxy []docker.Process
	ended chan struct{}
	err   error // why it ended
}

func (p *suspendedPgbench) kill() {
	if p.running() == nil {
		_ = unix.Kill(p.pid, unix.SIGKILL)
	}
	<-p.ended
}

func (p *suspendedPgbench) running() error {
	select {
	case <-p.ended:
		return p.err
	default:
		return nil
	}
}

func (a *proxyArena) startPgbench(load pgbenchLoad, route string) *suspendedPgbench {
	others, err := a.clients.Processes()
	a.must(err)
	p, before := &suspendedPgbench{arena: a, route: route, ended: make(chan struct{})}, a.queries()
	go func() {
		defer close(p.ended)
		res, err := a.clients.Exec(a.ctx, "pgbench", "-n", load.script, "-M", load.protocol, "-c", strconv.Itoa(load.clients),
			"-j", strconv.Itoa(min(load.clients, 2)), "-T", "3600", a.routes[route].connString(load))
		p.err = fmt.Errorf("pgbench %s through %s has ended (%w): %s", load, route, err, res.Stderr)
	}()
	// It sends only a few queries until all clients are connected.
	a.must(docker.Wait(a.ctx, "pgbench to connect", func(context.Context) error {
		a.must(p.running())
		return harness.ErrorIf(a.queries() < before+100+2*float64(load.clients), "too few queries")
	}))
	all, err := a.clients.Processes()
	a.must(err)
	i := slices.IndexFunc(all, func(q docker.Process) bool { return q.Name == "pgbench" && !slices.Contains(others, q) })
	a.must(harness.ErrorIf(i < 0, "the process of pgbench is not visible"))
	p.pid = all[i].Pid
	a.must(unix.Kill(p.pid, unix.SIGSTOP))
	if proxy := a.routes[route].proxy; proxy.ID != "" {
		p.proxy, err = proxy.Processes()
		a.must(err)
	}
	return p
}

func (a *proxyArena) turn(p *suspendedPgbench, length time.Duration) pgbenchTurn {
	a.must(p.running())
	queries, cpu, began := a.settledQueries(), a.cpuTime(p.proxy), time.Now()
	a.must(unix.Kill(p.pid, unix.SIGCONT))
	<-time.After(length)
	a.must(unix.Kill(p.pid, unix.SIGSTOP))
	took := time.Since(began)
	queries = max(1, a.settledQueries()-queries)
	return pgbenchTurn{rate: queries / took.Seconds(), cpu: float64((a.cpuTime(p.proxy) - cpu).Microseconds()) / queries}
}

// pgbenchStatements counts those of all pgbench runs so far, without a gateway's probes. Unlike other statistics,
// pg_stat_statements has no delay.
const pgbenchStatements = `select coalesce(sum(calls), 0)::float8 from pg_stat_statements(true)
	where query !~ 'pg_current_wal_flush_lsn|pg_catalog.repeat' and dbid <> (select oid from pg_database where datname = current_database())`

func (a *proxyArena) queries() (n float64) {
	a.must(a.observe.QueryRow(a.ctx, cmp.Or(a.counter, pgbenchStatements)).Scan(&n))
	return n
}

// requireMarkers fails unless a gateway has paid for answering commits.
func (a *proxyArena) requireMarkers() {
	var marked bool
	a.must(a.observe.QueryRow(a.ctx, "select exists (select from pg_stat_statements where query ~ 'pg_logical_emit_message.*byteacat')").Scan(&marked))
	a.must(harness.ErrorIf(!marked, "the gateway has written no markers, as it does by default"))
}

// settledQueries is queries, once those in flight have ended.
func (a *proxyArena) settledQueries() float64 {
	for last := a.queries(); ; {
		n := a.queries()
		if n == last {
			return n
		}
		last = n
	}
}

func (a *proxyArena) cpuTime(all []docker.Process) (sum time.Duration) {
	for _, p := range all {
		used, err := processCPUTime(p)
		a.must(err)
		sum += used
	}
	return sum
}
