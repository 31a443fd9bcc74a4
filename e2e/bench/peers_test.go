// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/peers"
)

const (
	peerWorkers = 100 // connections of the application's pool
	peerIdle    = 15 * time.Second
	// peerPoolAge is how long the pool has run at a fault, if a gateway opens spare logins for it. The other systems
	// prepare nothing, so waiting for them would only prolong the run.
	peerPoolAge = 20 * time.Second
)

// peersBench measures all systems with the same clients.
type peersBench struct {
	t     *testing.T
	run   *peers.Run
	image string
	flags []string       // of the clients' container
	fault *regexp.Regexp // selects faults; if empty, all faults and the costs are measured
	file  string         // where the run is saved; empty if it is not
	same  string         // the first system's settings, which all others must match
}

// TestBenchPeers compares pgquorum with the systems in e2e/peers. A full run writes docs/reference/benchmarks.md.
// PGQ_BENCH_SYSTEM and PGQ_BENCH_FAULT select parts by regular expression. A partial run is only printed, and saved if
// PGQ_BENCH_RUN names a file. With PGQ_BENCH_PART=redundancy, its times to full redundancy replace those of the page.
func TestBenchPeers(t *testing.T) {
	system, fault := os.Getenv("PGQ_BENCH_SYSTEM"), os.Getenv("PGQ_BENCH_FAULT")
	b := &peersBench{t: t, fault: regexp.MustCompile(fault), file: os.Getenv("PGQ_BENCH_RUN")}
	var err error
	b.run, err = peers.Load(b.file)
	b.must(err)
	full := system+fault+b.file == "" && !testing.Short()
	if full {
		b.file = publishedRun
	}
	part := os.Getenv("PGQ_BENCH_PART")
	if part != "" && part != peers.Redundancy {
		t.Fatalf("PART=%s: only %s can be measured again on its own", part, peers.Redundancy)
	}
	b.build()
	if b.run.Began.IsZero() {
		b.run.Began = time.Now()
	}
	for round := range harness.Rounds(t, 5) {
		for i := range peers.Systems { // rotate the order in each round
			if s := peers.Systems[(i+round)%len(peers.Systems)]; regexp.MustCompile(system).MatchString(s.Name) {
				b.measureSystem(s)
			}
		}
	}
	if full {
		b.must(b.run.Write("docs/reference"))
	}
	t.Log(b.run.Summary())
	if n := b.run.Sum(peers.Lost, peers.Ours); n != 0 {
		t.Errorf("acknowledged rows that pgquorum lost, or -1 if they could not be read: %.0f", n)
	}
	if part != "" && !full && !t.Failed() {
		b.publishRedundancy()
	}
}

const publishedRun = "docs/reference/benchmarks/run.json"

// publishRedundancy puts the times to full redundancy of a partial run into the page.
func (b *peersBench) publishRedundancy() {
	published, err := peers.Load(publishedRun)
	b.must(err)
	b.must(published.ReplaceRedundancy(b.run))
	b.must(published.Save(publishedRun))
	b.must(published.Write("docs/reference"))
}

// save writes the results so far, in case the run is interrupted.
func (b *peersBench) save() {
	b.t.Helper()
	if b.run.Ended = time.Now(); b.file != "" {
		b.must(b.run.Save(b.file))
	}
}

func (b *peersBench) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

// build builds the image and the client program, and records the versions.
func (b *peersBench) build() {
	b.t.Helper()
	ctx := harness.Deadline(b.t, 15*time.Minute)
	base := "debian:trixie"
	if _, err := docker.Run(ctx, nil, "images/build", base); err != nil {
		base = harness.OfficialImage(b.t, "17") // without a registry it is made of the same release's packages
	}
	res, err := docker.Command(ctx, "build", "-q", "-t", "pgquorum-peers", "--build-arg", "BASE="+base, "--build-arg", "PROGRAM="+harness.Image(), "e2e/peers/image")
	b.must(err)
	b.image = strings.TrimSpace(res.Stdout)
	program := b.t.TempDir()
	_, err = docker.Run(ctx, []string{"CGO_ENABLED=0"}, "go", "build", "-o", program, "./e2e/pools")
	b.must(err)
	b.flags = []string{"-v", program + ":/go:ro"}
	versions, err := docker.Command(ctx, "run", "--rm", "--user", "postgres", b.image, "bash", "-c",
		`pgquorum --version; postgres --version; patroni --version; etcd --version | head -1; haproxy -v | head -1; pg_autoctl --version | head -1`)
	b.must(err)
	b.run.Versions = strings.Split(strings.TrimSpace(versions.Stdout), "\n")
	b.run.Machine = harness.DescribeMachine(b.t)
	b.t.Cleanup(func() { b.must(peers.Down(context.Background())) })
}

// measureSystem measures one round of one system. A system that does not start, or does not recover, is a result.
func (b *peersBench) measureSystem(s peers.System) {
	b.must(peers.Down(b.t.Context()))
	before := harness.ReadCPUTimes(b.t)
	<-time.After(2 * time.Second) // the measured time itself
	b.run.Busy = append(b.run.Busy, before.Busy(b.t))
	c := b.up(s)
	needsCosts := b.fault.String() == "" && b.run.Sum(peers.Costs, s.Name) == 0 // once, because they hardly vary
	if c != nil && needsCosts {
		b.measureCosts(c)
	}
	for _, f := range peers.Faults {
		if !b.fault.MatchString(f.Name) {
			continue
		}
		if c == nil {
			b.must(peers.Down(b.t.Context()))
			if c = b.up(s); c == nil {
				break
			}
		}
		if !b.measureFault(c, f) {
			b.t.Logf("%s: not redundant after %q: recreating it\n%s", s.Name, f.Name, c.Logs(b.t.Context()))
			c = nil
		}
	}
}

// up starts a system beside those that run, or returns nil if it does not become redundant. It gets the tables of the pool
// and of pgbench, which also give a rewind some data and WAL to deal with.
func (b *peersBench) up(s peers.System) *peers.Cluster {
	b.t.Helper()
	ctx, began := harness.Deadline(b.t, peers.Limit), time.Now()
	c, err := s.UpBeside(ctx, b.image, b.flags...)
	b.must(err)
	if _, err := c.WaitRedundant(ctx); err != nil {
		b.t.Errorf("%s does not start: %v\n%s", s.Name, err, c.Logs(b.t.Context()))
		return nil
	}
	_, err = c.Sh(ctx, peers.Clients, fmt.Sprintf("psql -qc '%s' '%[2]s' && pgbench -iqs 10 '%[2]s' && psql -qc checkpoint '%[2]s'", poolRows, c.Entry()))
	b.must(err)
	b.t.Logf("%s: started in %s", s.Name, time.Since(began).Round(time.Second))
	return c
}

// measureFault injects a fault under an application, and reports whether the system became redundant again.
func (b *peersBench) measureFault(c *peers.Cluster, f peers.Fault) bool {
	b.t.Helper()
	ctx := harness.Deadline(b.t, 4*peers.Limit)
	limited := func() context.Context { return harness.Deadline(b.t, peers.Limit) }
	primary, err := c.WaitRedundant(limited())
	if err != nil {
		b.t.Logf("%s, before %s: %v", c.Name, f.Name, err)
		return false
	}
	victim := c.Container(primary)
	_, err = victim.WaitState(ctx, "the primary's container to have run for a while", func(s docker.State) bool {
		at, err := time.Parse(time.RFC3339Nano, s.StartedAt)
		return err == nil && time.Since(at) > minUptime
	})
	b.must(err)
	pool, steady, stop := b.startApplication(c)
	defer stop()

	before, began := harness.ReadCPUTimes(b.t), time.Now()
	if err := f.Inject(ctx, c, primary); err != nil {
		b.t.Errorf("%s, %s: %v", c.Name, f.Name, err)
		return false
	}
	proven := time.Now()
	var recovered <-chan recovery
	if f.Heal == nil { // the cluster may be redundant before the whole pool has logged in again
		recovered = awaitRecovery(limited(), c, began)
	}
	resumed := false
	writes := pool.wait(limited(), func(h ledger.History) bool {
		resumed = workersSince(h, proven.Add(time.Second)) > 0
		return workersSince(h, proven) == peerWorkers
	})
	if f.Heal != nil {
		healed := time.Now()
		b.must(f.Heal(victim, ctx))
		recovered = awaitRecovery(limited(), c, healed)
	}
	end := <-recovered
	figures := map[string]float64{peers.Redundancy: end.took.Seconds()}
	pool.since(steady, func(_ string, h ledger.History) {
		outage, _ := h.Outage()
		figures[peers.Outage], figures[peers.Errors] = min(outage, peers.Limit).Seconds(), float64(h.Count(ledger.Unknown))
		figures[peers.Wait] = min(longestSessionWait(h), peers.Limit).Seconds()
		for kind, n := range countFailures(h) {
			b.run.Add(peers.Kinds, failureKinds[kind], c.Name, n)
		}
	})
	if writes != nil {
		figures[peers.Wait] = peers.Limit.Seconds()
	}
	if writes != nil && !resumed {
		figures[peers.Outage] = peers.Limit.Seconds()
	}
	figures[peers.Lost] = b.countLostRows(c, pool)
	b.run.Stolen = append(b.run.Stolen, steal(before, b.t))
	load, _ := os.ReadFile("/proc/loadavg")
	b.t.Logf("%s, %s: %v; %s was primary, then %s; steal %.1f %%, load %.4s; %v %v", c.Name, f.Name, figures, primary, end.primary, steal(before, b.t), load, writes, end.err)
	for _, table := range []string{peers.Outage, peers.Wait, peers.Errors, peers.Redundancy, peers.Lost} {
		b.run.Add(table, f.Name, c.Name, figures[table])
	}
	b.save()
	return end.err == nil
}

// recovery is the end of a wait for full redundancy.
type recovery struct {
	primary string
	took    time.Duration // at most peers.Limit
	err     error
}

func awaitRecovery(ctx context.Context, c *peers.Cluster, since time.Time) <-chan recovery {
	done := make(chan recovery, 1)
	go func() {
		primary, err := c.WaitRedundant(ctx)
		done <- recovery{primary, min(time.Since(since), peers.Limit), err}
	}()
	return done
}

// longestSessionWait is the longest time between two commits of one worker.
func longestSessionWait(h ledger.History) (longest time.Duration) {
	byWorker := map[int]ledger.History{}
	for _, a := range h {
		byWorker[a.Writer] = append(byWorker[a.Writer], a)
	}
	for _, own := range byWorker {
		wait, _ := own.Outage()
		longest = max(longest, wait)
	}
	return longest
}

var failureKinds = [...]string{"got no connection", "rolled back", "outcome of the commit unknown"}

// countFailures counts each of failureKinds, by the step that e2e/pools names in an error.
func countFailures(h ledger.History) (n [len(failureKinds)]float64) {
	for _, a := range h {
		switch step, _, _ := strings.Cut(a.Err, ":"); {
		case step == "connect":
			n[0]++
		case step == "write", strings.Contains(a.Err, "SQLSTATE 40001"):
			n[1]++
		case step == "commit":
			n[2]++
		}
	}
	return n
}

// workersSince is how many workers of a pool have committed something since the given time.
func workersSince(h ledger.History, at time.Time) int {
	wrote := map[int]bool{}
	for _, a := range h.Since(at) {
		if a.Outcome == ledger.Acknowledged {
			wrote[a.Writer] = true
		}
	}
	return len(wrote)
}

// startApplication starts a pool that commits rows. Since steady, all its workers are connected and have committed.
func (b *peersBench) startApplication(c *peers.Cluster) (p *poolClients, steady time.Time, stop func()) {
	b.t.Helper()
	const name = "pgxpool"
	p = &poolClients{run: harness.UniqueName(b.t), outcomes: map[string]ledger.History{name: nil}}
	line := fmt.Sprintf("echo $$ >/tmp/pool; exec /go/pools %s %s %d '%s' steady", name, p.run+name, peerWorkers, c.Entry())
	cmd := exec.Command("docker", "exec", c.Container(peers.Clients).ID, "bash", "-c", line)
	out, err := cmd.StdoutPipe()
	b.must(err)
	b.must(cmd.Start())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		p.readOutcomes(out)
		_ = cmd.Wait() // it was killed
	}()
	age := time.Second
	if c.Name == peers.Ours {
		age = peerPoolAge
	}
	for _, after := range []time.Duration{age, time.Second} { // the first commit includes the login
		steady = time.Now().Add(after)
		b.must(p.wait(harness.Deadline(b.t, time.Minute), func(h ledger.History) bool { return workersSince(h, steady) == peerWorkers }))
	}
	return p, steady, func() {
		_, err := c.Sh(context.Background(), peers.Clients, "kill -9 $(cat /tmp/pool)")
		b.must(err)
		<-ended
	}
}

// countLostRows counts the acknowledged rows that the primary does not have.
func (b *peersBench) countLostRows(c *peers.Cluster, p *poolClients) float64 {
	b.t.Helper()
	var output ledger.History
	p.since(time.Time{}, func(_ string, h ledger.History) { output = h })
	text, err := c.Sh(harness.Deadline(b.t, 30*time.Second), peers.Clients, fmt.Sprintf(`psql -XAtF ' ' -c "select worker, number from pool_rows where run = '%spgxpool'" '%s'`, p.run, c.Entry()))
	if err != nil {
		b.t.Logf("%s: read the rows: %v", c.Name, err)
		return peers.Unknown
	}
	var stored []ledger.Key
	for line := range strings.Lines(text) {
		var k ledger.Key
		_, err := fmt.Sscan(line, &k.Writer, &k.Seq)
		b.must(err)
		stored = append(stored, k)
	}
	return float64(len(ledger.Check(output, stored).Lost))
}

// measureCosts measures a system's idle resource usage.
func (b *peersBench) measureCosts(c *peers.Cluster) {
	b.t.Helper()
	ctx := harness.Deadline(b.t, 3*time.Minute)
	b.settings(ctx, c)
	<-time.After(restAfter)
	before, began := b.cpuSeconds(ctx, c), time.Now()
	<-time.After(peerIdle) // the measured time itself
	idle := (b.cpuSeconds(ctx, c) - before) / time.Since(began).Seconds()
	b.run.Add(peers.Costs, "idle CPU of all containers, % of one core", c.Name, 100*idle)
	b.run.Add(peers.Costs, "memory excluding the three database servers, MB", c.Name, b.memory(ctx, c))
}

// cpuSeconds is the CPU time used by all containers.
func (b *peersBench) cpuSeconds(ctx context.Context, c *peers.Cluster) (total float64) {
	b.t.Helper()
	for _, h := range c.Hosts() {
		text, err := c.Sh(ctx, h, `cat /sys/fs/cgroup/cpuacct/cpuacct.usage 2>/dev/null || sed -n 's/^usage_usec \(.*\)/\1000/p' /sys/fs/cgroup/cpu.stat`)
		b.must(err)
		ns, err := strconv.ParseFloat(text, 64)
		b.must(err)
		total += ns / 1e9
	}
	return total
}

// memory is the PSS of all processes except the nodes' Postgres, in MB.
func (b *peersBench) memory(ctx context.Context, c *peers.Cluster) (total float64) {
	b.t.Helper()
	for _, h := range c.Hosts() {
		top, err := docker.Command(ctx, "top", c.Container(h).ID, "-eo", "pid")
		b.must(err)
		for _, pid := range strings.Fields(top.Stdout)[1:] {
			exe, err := os.Readlink("/proc/" + pid + "/exe")
			if err != nil || filepath.Base(exe) == "postgres" && slices.Contains(peers.Nodes, h) {
				continue // already exited, or Postgres
			}
			if _, pss, _, err := harness.ReadProcessUsage(pid); err == nil {
				total += float64(pss) / 1024
			}
		}
	}
	if total == 0 {
		b.t.Fatal("no process found: this needs root")
	}
	return total
}

// sameForAll are the settings that affect commit throughput and that every system can share.
const sameForAll = `('shared_buffers', 'fsync', 'full_page_writes', 'synchronous_commit', 'max_connections', 'max_wal_size', 'checkpoint_timeout',
	'wal_buffers', 'autovacuum', 'ssl', 'wal_sync_method', 'data_checksums')`

// settings reads how Postgres is configured. The page shows the settings that differ between systems.
func (b *peersBench) settings(ctx context.Context, c *peers.Cluster) {
	b.t.Helper()
	primary, err := c.Primary(ctx)
	b.must(err)
	same, err := c.SQL(ctx, primary, `select name || '=' || setting from pg_settings where name in `+sameForAll+` order by 1`)
	b.must(err)
	if b.same = cmp.Or(b.same, same); b.same != same {
		b.t.Errorf("%s has different settings, which makes the comparison unfair:\n%s", c.Name, harness.DiffLines(b.same, same))
	}
	text, err := c.SQL(ctx, primary, `select name || '=' || current_setting(name) from pg_settings
		where setting is distinct from boot_val and source not in ('client', 'session') and name not in `+mayDiffer+` order by 1`)
	b.must(err)
	b.run.Configured(c.Name, text)
}
