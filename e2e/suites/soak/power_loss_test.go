// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package soak

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/crash"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/loop"
	"github.com/pgquorum/pgquorum/e2e/seed"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestPowerCuts repeatedly cuts the power of all nodes at once while clients write. Every disk loses what was not
// fsynced. Afterwards every acknowledged row must be on every node exactly once, and no page or index may be corrupt.
func TestPowerCuts(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	rounds := harness.Rounds(t, len(cutPoints))
	p := startPowerLossCluster(t, max(10, 2*rounds))
	for i := range rounds {
		m := cutPoints[i%len(cutPoints)]
		p.subtest(fmt.Sprintf("%d %s", i+1, m.name), func() { p.round(m, i) })
	}
	p.churn.stop()
	p.StopAndVerify()
	t.Logf("%d power cuts, all disks within %s; %d found a rewind or a clone under way", p.cuts, p.slowest, p.plans)
}

// powerLossCluster is a cluster whose nodes have disks that can lose power.
type powerLossCluster struct {
	*harness.Cluster
	disks   map[string]*crash.Volume
	rng     *rand.Rand
	churn   *churn
	cuts    int
	slowest time.Duration // between the first disk and the last one of a cut
	plans   int           // power cuts that found a plan of PROTOCOL 8.2 on a disk
}

// busyDisk makes Postgres constantly write pages that no checkpoint has fsynced yet, so that they can be torn.
var busyDisk = []string{"-c", "shared_buffers=4MB", "-c", "checkpoint_timeout=30s", "-c", "bgwriter_delay=10ms", "-c", "bgwriter_flush_after=0", "-c", "checkpoint_flush_after=0"}

func startPowerLossCluster(t *testing.T, minutes int) *powerLossCluster {
	t.Helper()
	if err := loop.Available(); err != nil {
		needs.Missing(t, "%v", err)
	}
	first := seed.First()
	t.Logf("%s=%d", seed.Variable, first)
	p := &powerLossCluster{disks: map[string]*crash.Volume{}, rng: rand.New(rand.NewPCG(first, 0))}
	set := harness.Options{BusyWriters: true, Args: busyDisk, Minutes: minutes, Volumes: map[string]string{}}
	dir := t.TempDir()
	for _, n := range []string{"pg1", "pg2", "pg3"} {
		disk, err := crash.Make(harness.Deadline(t, harness.HangTimeout), filepath.Join(dir, n), 2048)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			if err := disk.Remove(ctx); err != nil {
				t.Errorf("clean up: %v", err)
			}
		})
		p.disks[n], set.Volumes[n] = disk, disk.Dir()
	}
	p.Cluster = harness.StartCluster(t, set)
	p.churn = p.startChurn()
	return p
}

// subtest runs on the shared cluster, so its failure ends the whole test.
func (p *powerLossCluster) subtest(name string, run func()) {
	whole := p.T
	ok := whole.Run(name, func(t *testing.T) {
		p.T = t
		run()
	})
	p.T = whole
	if !ok {
		p.churn.cancel()
		whole.FailNow()
	}
}

// cutPoint is what the cluster is doing when the power fails.
type cutPoint struct {
	name   string
	begin  func(*powerLossCluster, context.Context) error // nil: it serves
	within time.Duration                                  // the power goes at some time in so much after begin
}

var cutPoints = []cutPoint{
	{"under load", nil, time.Second},
	{"in a failover", (*powerLossCluster).failover, time.Second},
}

// round cuts the power of all nodes at a moment, and in most rounds again while they recover.
func (p *powerLossCluster) round(m cutPoint, number int) {
	before := p.AwaitRedundancy()
	for range 1 + p.rng.IntN(100) {
		p.Must(p.Ledger.WaitAck(p.Ctx))
	}
	if m.begin != nil {
		p.Must(m.begin(p, p.Ctx))
	}
	p.sleepRandom(m.within)
	p.powerOff(p.Nodes()...)
	for range number % 3 {
		p.powerOn(p.Nodes()...)
		p.sleepRandom(8 * time.Second)
		p.powerOff(p.Nodes()...)
	}
	p.powerOn(p.Nodes()...)
	p.WaitSettled(m.name)
	after := p.AwaitRedundancy()
	if after.Epoch <= before.Epoch {
		p.T.Fatalf("epoch %d after epoch %d: the primary went on as if its machine had not been off (PROTOCOL 5.8)", after.Epoch, before.Epoch)
	}
	p.CheckOnePrimary(p.Ctx, after.Primary)
	p.runAmcheck(after.Primary)
}

// sleepRandom waits for a random time up to most.
func (p *powerLossCluster) sleepRandom(most time.Duration) {
	select {
	case <-time.After(time.Duration(p.rng.Int64N(int64(most)))):
	case <-p.Ctx.Done():
	}
}

// powerOff cuts the power of nodes at once.
func (p *powerLossCluster) powerOff(nodes ...string) {
	p.T.Helper()
	var disks []*crash.Volume
	var boxes []docker.Container
	var pids []int
	for _, n := range nodes {
		box := p.ContainerOf(n)
		_, err := docker.Command(p.Ctx, "update", "--restart=no", box.ID)
		p.Must(err)
		s, err := box.State(p.Ctx)
		p.Must(err)
		disks, boxes = append(disks, p.disks[n]), append(boxes, box)
		if s.Running {
			pids = append(pids, s.Pid)
		}
	}
	took, err := crash.PowerCut(disks...)
	for _, pid := range pids { // first of all: a host without power runs nothing
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
			p.T.Fatal(err)
		}
	}
	p.Must(err)
	p.cuts, p.slowest = p.cuts+1, max(p.slowest, took)
	for _, box := range boxes {
		_, err := box.WaitState(p.Ctx, "the machine to be off", func(s docker.State) bool { return !s.Running && !s.Restarting })
		p.Must(err)
	}
}

// powerOn switches machines on again.
func (p *powerLossCluster) powerOn(nodes ...string) {
	p.T.Helper()
	p.Must(harness.InParallel(nodes, func(n string) error { return p.disks[n].Mount(p.Ctx) }))
	for _, n := range nodes {
		plan, err := os.ReadFile(filepath.Join(p.disks[n].Dir(), "pgquorum", "plan.json"))
		if err == nil {
			p.plans++
			p.T.Logf("%s had a plan: %s", n, plan)
		}
		p.Must(p.fakeReboot(n))
	}
	p.Must(harness.InParallel(nodes, func(n string) error {
		box, err := p.Container(p.Ctx, n)
		if err != nil {
			return err
		}
		if _, err := docker.Command(p.Ctx, "update", "--restart=unless-stopped", box.ID); err != nil {
			return err
		}
		return box.Restart(p.Ctx)
	}))
}

// fakeReboot makes a node see another kernel boot id than when it was primary (PROTOCOL 5.8). The real kernel keeps
// running.
func (p *powerLossCluster) fakeReboot(node string) error {
	own, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(p.disks[node].Dir(), "pgquorum", "served.json"), os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) { // it was never primary
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	text, err := io.ReadAll(f)
	if err != nil {
		return err
	}
	own = bytes.TrimSpace(own)
	if _, err = f.WriteAt(bytes.Replace(text, own, bytes.Repeat([]byte("0"), len(own)), 1), 0); err != nil {
		return err
	}
	return f.Sync() // the next cut may come soon
}

// failover kills the primary's container.
func (p *powerLossCluster) failover(ctx context.Context) error {
	return p.ContainerOf(p.PrimaryNode()).Kill(ctx)
}

// runAmcheck checks every table and index on each node.
func (p *powerLossCluster) runAmcheck(primary string) {
	p.T.Helper()
	nodes := append([]string{primary}, slices.DeleteFunc(p.Nodes(), func(n string) bool { return n == primary })...)
	for _, n := range nodes { // the primary first: it makes the extension
		line := "pg_amcheck -U postgres --heapallindexed postgres"
		if n == primary {
			line += " --install-missing"
		} else { // it may not have replayed that yet
			ctx, cancel := p.WithTimeout(harness.HangTimeout)
			p.Must(docker.Wait(ctx, n+" to have amcheck", func(ctx context.Context) error {
				_, err := p.SQL(ctx, n, "select 'bt_index_check(regclass)'::regprocedure")
				return err
			}))
			cancel()
		}
		if _, err := p.Exec(p.Ctx, n, line); err != nil {
			p.T.Fatalf("the data are damaged: %v", err)
		}
	}
}

// churn are clients that change pages all over a table and its indexes.
type churn struct {
	cancel context.CancelFunc
	ended  chan struct{}
}

func (c *churn) stop() {
	c.cancel()
	<-c.ended
}

const churnRows = 20000

func (p *powerLossCluster) startChurn() *churn {
	dsn, err := p.DSN()
	p.Must(err)
	conn, err := pgx.Connect(p.Ctx, dsn)
	p.Must(err)
	_, err = conn.Exec(p.Ctx, `create table churn (id int primary key, n int not null, pad text not null);
		insert into churn select i, i, repeat('x', 200) from generate_series(1, `+strconv.Itoa(churnRows)+`) i; create index on churn (n)`)
	p.Must(errors.Join(err, conn.Close(p.Ctx)))
	ctx, cancel := context.WithCancel(p.Ctx)
	c := &churn{cancel: cancel, ended: make(chan struct{})}
	go func() {
		defer close(c.ended)
		for ctx.Err() == nil {
			_ = updateRandomRows(ctx, dsn) // its servers lose their power
		}
	}()
	return c
}

// updateRandomRows changes rows for as long as there is a primary.
func updateRandomRows(ctx context.Context, dsn string) error {
	wait := time.After(100 * time.Millisecond)
	defer func() { <-wait }()
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	for {
		limit, cancel := context.WithTimeout(ctx, 5*time.Second)
		_, err := conn.Exec(limit, `update churn set n = (random() * 1e9)::int where id in (select (random() * $1)::int from generate_series(1, 20))`, churnRows)
		cancel()
		if err != nil {
			return err
		}
	}
}
