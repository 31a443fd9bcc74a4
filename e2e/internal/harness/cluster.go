// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	document "github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/machines"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// Cluster is the shipped three-node compose stack, usually with clients that write all the time.
type Cluster struct {
	*stack.Stack
	Slot   Slot
	T      *testing.T
	Ctx    context.Context
	Ledger *ledger.Ledger
	Image  string
	Hooks  string                 // the directory that is /docker-entrypoint-initdb.d
	From   machines.ClientNetwork // the clients' network; zero: this host's

	noLogDump, discarded bool
}

// StartCluster bootstraps a cluster, waits until it is redundant, and starts the writers.
func StartCluster(t *testing.T, set Options) *Cluster {
	t.Helper()
	tc := StartIdleCluster(t, set)
	dsn, err := tc.DSN()
	tc.Must(err)
	if set.SecondSite {
		for _, port := range tc.Slot.SparePorts() {
			dsn = strings.Replace(dsn, "/postgres?", fmt.Sprintf(",127.0.0.1:%d/postgres?", port), 1)
		}
	}
	pace := 100 * time.Millisecond
	if set.BusyWriters {
		pace = 10 * time.Millisecond
	}
	tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: dsn, Writers: 2, Pace: pace, Lookup: tc.From.Lookup, Dial: tc.From.Dial})
	tc.Must(err)
	tc.WaitForWrite() // or a check of the rows could pass with none
	return tc
}

// StartIdleCluster is StartCluster without writers.
func StartIdleCluster(t *testing.T, set Options) *Cluster {
	t.Helper()
	ctx, dir := Deadline(t, set.timeout()), t.TempDir()
	override, err := set.writeOverride(dir)
	if err != nil {
		t.Fatal(err)
	}
	if set.Image == "" {
		set.Image = Image()
	}
	slot := Reserve(t)
	opt := stack.Options{
		Project: slot.Name, Image: set.Image, Port: slot.Port,
		Secrets: filepath.Join(t.TempDir(), "secrets"), Files: []string{override},
	}
	var from machines.ClientNetwork
	if set.Lab != nil {
		opt.Lab, from = set.Lab, set.Lab.On(AppHost)
	}
	s, err := stack.New(ctx, opt)
	if err != nil {
		t.Fatal(err)
	}
	tc := &Cluster{Stack: s, Slot: slot, T: t, Ctx: ctx, Image: set.Image, Hooks: filepath.Join(dir, "hooks"), From: from}
	tc.DiscardAfterTest()
	tc.Must(s.Up(ctx, s.Nodes()...)) // tests that need the gateway start it themselves
	tc.AwaitRedundancy()
	tc.noLogDump = set.NoLogDump // only now can the test print them
	return tc
}

func (tc *Cluster) Must(err error) {
	tc.T.Helper()
	if err != nil {
		tc.T.Fatal(err)
	}
}

func (tc *Cluster) WithTimeout(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(tc.Ctx, d)
}

// AwaitRedundancy waits until every standby streams, and the status reports redundancy.
func (tc *Cluster) AwaitRedundancy() stack.Status {
	tc.T.Helper()
	return tc.AwaitRedundancyWithin(HangTimeout)
}

func (tc *Cluster) AwaitRedundancyWithin(d time.Duration) stack.Status {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(d)
	defer cancel()
	st, err := tc.WaitRedundant(ctx, nil)
	tc.Must(err)
	return st
}

func (tc *Cluster) PrimaryNode() string {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(HangTimeout)
	defer cancel()
	p, err := tc.Primary(ctx)
	tc.Must(err)
	return p
}

func (tc *Cluster) ContainerOf(node string) docker.Container {
	tc.T.Helper()
	c, err := tc.Container(tc.Ctx, node)
	tc.Must(err)
	return c
}

// Standbys are the nodes that are not primary.
func (tc *Cluster) Standbys(primary string) []string {
	return slices.DeleteFunc(tc.Nodes(), func(n string) bool { return n == primary })
}

func (tc *Cluster) OtherNode(not string) string { return tc.Standbys(not)[0] }

// WaitEpoch waits until an epoch later than old has a primary.
func (tc *Cluster) WaitEpoch(ctx context.Context, old uint64) (stack.Status, error) {
	var now stack.Status
	err := docker.Wait(ctx, "a later epoch", func(ctx context.Context) error {
		st, err := tc.AnyStatus(ctx)
		if err != nil {
			return err
		}
		if st.Primary == "" || st.Epoch <= old {
			return fmt.Errorf("primary is %q in epoch %d", st.Primary, st.Epoch)
		}
		now = st
		return nil
	})
	return now, err
}

// WaitSettled waits for full redundancy and checks that every acknowledged row is on every node exactly once.
func (tc *Cluster) WaitSettled(what string) {
	tc.T.Helper()
	began := time.Now()
	tc.AwaitRedundancy()
	took := time.Since(began)
	h := tc.Ledger.Snapshot()
	rep, err := tc.Ledger.Verify(tc.Ctx, h)
	tc.Must(err)
	if err := rep.Missing(); err != nil {
		tc.T.Fatalf("%s: %v", what, err)
	}
	tc.CheckRowsOnAllNodes(h)
	tc.T.Logf("%s: redundant after %s; %d rows acknowledged, 0 lost", what, took.Round(time.Millisecond), rep.Acknowledged)
}

// CheckRowsOnAllNodes checks that every node has every acknowledged row, and that the init scripts ran once.
func (tc *Cluster) CheckRowsOnAllNodes(h ledger.History) {
	tc.T.Helper()
	for _, n := range tc.Nodes() {
		dsn, err := tc.NodeDSN(n)
		tc.Must(err)
		ctx, cancel := tc.WithTimeout(HangTimeout)
		tc.Must(docker.Wait(ctx, n+" to hold everything", func(ctx context.Context) error {
			c, err := tc.Connect(ctx, dsn)
			if err != nil {
				return err
			}
			defer c.Close(ctx)
			var hooks int
			if err := c.QueryRow(ctx, `select count(*) from hook`).Scan(&hooks); err != nil {
				return err
			}
			if hooks != 1 {
				return fmt.Errorf("init hooks ran %d times", hooks)
			}
			keys, err := tc.Ledger.StoredAt(ctx, c)
			if err != nil {
				return err
			}
			return ledger.Check(h, keys).Missing()
		}))
		cancel()
	}
}

// StopAndVerify stops the writers and compares the outcomes they saw with the stored rows.
func (tc *Cluster) StopAndVerify() {
	tc.T.Helper()
	rep, err := tc.Ledger.Verify(tc.Ctx, tc.Ledger.Stop())
	tc.Must(err)
	tc.Must(rep.Err())
	tc.T.Logf("in all: %d acknowledged, %d failed, %d unknown, 0 lost", rep.Acknowledged, rep.Failed, rep.Unknown)
}

// NewClusterFromCopy copies the compose files to root and prepares a cluster from them, without starting it. more are
// override files.
func NewClusterFromCopy(t *testing.T, root string, more ...string) *Cluster {
	t.Helper()
	ctx, cancel := context.WithTimeout(testContext(t), 25*time.Minute)
	t.Cleanup(cancel)
	tc := &Cluster{Slot: Reserve(t), T: t, Ctx: ctx, Image: Image()}
	tc.Must(os.Mkdir(filepath.Join(root, "compose"), 0o755))
	for _, dir := range []string{"compose/monitoring", "compose/pgbouncer"} {
		tc.Must(os.CopyFS(filepath.Join(root, dir), os.DirFS(dir)))
	}
	tc.Must(os.WriteFile(filepath.Join(root, "compose", ".env"), nil, 0o600))
	for _, name := range []string{"docker-compose.yml", "five.yml", "witness.yml", "haproxy.yml", "haproxy.cfg"} {
		text, err := os.ReadFile(filepath.Join("compose", name))
		tc.Must(err)
		tc.Must(os.WriteFile(filepath.Join(root, "compose", name), text, 0o644))
	}
	var err error
	tc.Stack, err = stack.New(ctx, stack.Options{
		Project: tc.Slot.Name, Root: root, Image: Image(), Port: tc.Slot.Port, Secrets: filepath.Join(t.TempDir(), "secrets"), Files: more,
	})
	tc.Must(err)
	tc.DiscardAfterTest()
	return tc
}

// DiscardAfterTest deletes the cluster when the test ends.
func (tc *Cluster) DiscardAfterTest() {
	t := tc.T
	t.Cleanup(func() { tc.discard(t) })
}

// discard deletes the cluster, and prints its logs if t has failed.
func (tc *Cluster) discard(t *testing.T) {
	if tc.discarded {
		return
	}
	tc.discarded = true
	if tc.Ledger != nil {
		tc.Ledger.Stop() // or it writes to the next cluster on these ports
	}
	if t.Failed() && !tc.noLogDump {
		t.Log(tc.Logs(context.Background()))
	}
	if err := tc.Discard(context.Background()); err != nil {
		t.Error(err)
	}
}

// NewSibling prepares a second Compose project on the same ports, without starting it. A DocShell knows it by name.
func (tc *Cluster) NewSibling(name string) *Cluster {
	tc.T.Helper()
	other, err := tc.Sibling(tc.Ctx, tc.Slot.Name+"-"+name, tc.Image)
	tc.Must(err)
	second := *tc
	second.Stack = other
	second.DiscardAfterTest()
	return &second
}

// UpWithEnv starts the nodes with extra variables, which the shipped compose file takes from the shell.
func (tc *Cluster) UpWithEnv(env map[string]string) {
	tc.T.Helper()
	Setenv(tc.T, env)
	tc.Must(tc.Up(tc.Ctx, tc.Nodes()...))
	tc.AwaitRedundancy()
}

// UpWithOptions recreates nodes with other options, and leaves the others as they are.
func (tc *Cluster) UpWithOptions(ctx context.Context, set Options, nodes ...string) error {
	if _, err := set.writeServices(tc.Hooks); err != nil {
		return err
	}
	return tc.WithImage(cmp.Or(set.Image, Image())).Up(ctx, nodes...)
}

func Setenv(t *testing.T, env map[string]string) {
	for name, value := range env {
		t.Setenv(name, value)
	}
}

// StopNode stops a container cleanly and returns its log.
func (tc *Cluster) StopNode(node string) string {
	tc.T.Helper()
	c, began := tc.ContainerOf(node), time.Now()
	code, err := c.Stop(tc.Ctx, 2*time.Minute)
	tc.Must(err)
	tc.T.Logf("%s has stopped in %s", node, time.Since(began).Round(100*time.Millisecond))
	log, err := c.Logs(tc.Ctx)
	tc.Must(err)
	if code != 0 {
		tc.T.Fatalf("%s has ended with %d:\n%s", node, code, log)
	}
	return log
}

func (tc *Cluster) KillNodes(nodes ...string) {
	tc.T.Helper()
	_, err := tc.Compose(tc.Ctx, append([]string{"kill"}, nodes...)...)
	tc.Must(err)
}

// KillAndAwaitFailover kills the primary and returns the new one.
func (tc *Cluster) KillAndAwaitFailover(primary string) string {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(HangTimeout)
	defer cancel()
	st, err := tc.Status(ctx, primary)
	tc.Must(err)
	began := time.Now()
	tc.Must(tc.ContainerOf(primary).Kill(ctx))
	now, err := tc.WaitEpoch(ctx, st.Epoch)
	tc.Must(err)
	tc.T.Logf("%s serves %s after the end of %s", now.Primary, time.Since(began).Round(time.Millisecond), primary)
	return now.Primary
}

// SwitchOverTo makes a node the primary.
func (tc *Cluster) SwitchOverTo(node string) {
	tc.T.Helper()
	if tc.PrimaryNode() != node {
		_, err := tc.Exec(tc.Ctx, node, "pgquorum switchover "+node)
		tc.Must(err)
	}
}

// WaitForWrite waits until a write that starts after the call is acknowledged.
func (tc *Cluster) WaitForWrite() {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(HangTimeout)
	defer cancel()
	tc.Must(tc.Ledger.WaitAck(ctx))
}

// Eventually polls f until it returns nil.
func (tc *Cluster) Eventually(what string, f func(context.Context) error) {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(HangTimeout)
	defer cancel()
	began := time.Now()
	tc.Must(docker.Wait(ctx, what, f))
	tc.T.Logf("%s after %s", what, time.Since(began).Round(time.Millisecond))
}

func (tc *Cluster) StatusDoc() document.Doc {
	tc.T.Helper()
	doc, err := tc.Doc(tc.Ctx, tc.PrimaryNode())
	tc.Must(err)
	return doc
}

// The hosts of the shipped files, with their addresses there, and one more host without a node.
var (
	HostNames = []string{"pg1", "pg2", "pg3"}
	AppHost   = stack.Application
)

func OtherHosts(primary string) []string {
	var list []string
	for _, n := range HostNames {
		if n != primary {
			list = append(list, n)
		}
	}
	return list
}

// StartLab starts a machine for each node, and one for the clients. The test must declare needs.Root and needs.Alone.
func StartLab(t *testing.T) *machines.Lab {
	t.Helper()
	name := Reserve(t).Name
	lab, err := machines.New(t.Context(), machines.Options{
		Name: name, Dir: filepath.Join(os.TempDir(), name), Names: append(HostNames[:3:3], AppHost), Images: []string{Image()},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := lab.Close(); err != nil {
			t.Error(err)
		}
	})
	return lab
}
