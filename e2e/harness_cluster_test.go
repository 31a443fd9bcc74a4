// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"maps"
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

// clusterOptions is what a test needs beyond the shipped compose file.
type clusterOptions struct {
	project     string
	port        int               // the first of five published ports
	image       string            // default: image()
	args        []string          // arguments of every container
	sharedMount string            // mount point of a volume that all containers share
	volumes     map[string]string // host directory to use as each node's volume; nil: named volumes
	backupDir   string            // host directory that every container mounts at /backup
	files       map[string]string // for every container: mount point to host file
	env         map[string]string // of every node
	mounts      map[string]string // for single nodes: "pg1:/mount/point" to host directory
	nodeEnv     map[string]map[string]string
	disk        int           // size of each volume as a tmpfs, in MB; 0: named volumes
	minutes     int           // timeout of the whole test; 0: 25
	shippedCaps bool          // keep the shipped capabilities and read-only root, as tests of documented commands must
	lab         *machines.Lab // each node is on a machine of its own; nil: all are on this one
	noLogDump   bool          // the test prints its own diagnostics on failure
}

// testCluster is the shipped three-node compose stack, usually with clients that write all the time.
type testCluster struct {
	*stack.Stack
	t      *testing.T
	ctx    context.Context
	ledger *ledger.Ledger
	image  string
	hooks  string                 // the directory that is /docker-entrypoint-initdb.d
	from   machines.ClientNetwork // the clients' network; zero: this host's
}

// initScript creates one object of each kind that the dump comparison should cover.
const initScript = `
	create table hook (at timestamptz not null);
	insert into hook values (now());
	create role reporter login password 'x' valid until '2099-01-01';
	create role writers;
	grant writers to reporter with admin option;
	create table orders (id int primary key, note text);
	grant select on orders to reporter;
	create schema later authorization writers;
	create view later.known as select id from orders;
	comment on view later.known is 'not the notes';
	alter role reporter in database postgres set work_mem = '7MB';
	alter default privileges in schema later grant select on tables to reporter;
	create database second;`

// writeOverride writes a compose override file with these options, and an init script for each node.
func (s clusterOptions) writeOverride(dir string) (string, error) {
	hooks := filepath.Join(dir, "hooks")
	if err := os.Mkdir(hooks, 0o755); err != nil {
		return "", err
	}
	if err := os.WriteFile(filepath.Join(hooks, "10_once.sql"), []byte(initScript), 0o644); err != nil {
		return "", err
	}
	for _, d := range []string{dir, hooks} { // the umask may have taken what the server's user needs
		if err := os.Chmod(d, 0o755); err != nil {
			return "", err
		}
	}
	var text strings.Builder
	text.WriteString("services:\n")
	// Most tests need more privileges in the containers than the shipped file grants.
	rights := "    read_only: false\n    cap_add: [DAC_OVERRIDE, KILL]\n"
	if s.shippedCaps {
		rights = ""
	}
	services := []string{"pg1", "pg2", "pg3"}
	if s.lab != nil {
		services = []string{"pg"} // of every machine
	}
	for _, n := range services {
		fmt.Fprintf(&text, "  %s:\n%s    volumes:\n      - %s:/docker-entrypoint-initdb.d:ro\n", n, rights, hooks)
		if s.sharedMount != "" {
			fmt.Fprintf(&text, "      - shared:%s\n", s.sharedMount)
		}
		if s.backupDir != "" {
			fmt.Fprintf(&text, "      - %s:/backup\n", s.backupDir)
		}
		if s.volumes[n] != "" {
			fmt.Fprintf(&text, "      - %s:/var/lib/postgresql\n", s.volumes[n])
		}
		for _, path := range slices.Sorted(maps.Keys(s.files)) {
			fmt.Fprintf(&text, "      - %s:%s:ro\n", s.files[path], path)
		}
		for _, at := range slices.Sorted(maps.Keys(s.mounts)) {
			if path, ok := strings.CutPrefix(at, n+":"); ok {
				fmt.Fprintf(&text, "      - %s:%s\n", s.mounts[at], path)
			}
		}
		env := maps.Clone(s.nodeEnv[n])
		if env == nil {
			env = map[string]string{}
		}
		env["PGQUORUM_LOG_LEVEL"] = "debug" // tests look for single steps
		maps.Copy(env, s.env)
		if s.disk > 0 {
			env["PGQUORUM_ALLOW_EPHEMERAL"] = "1"
		}
		text.WriteString("    environment:\n")
		for _, name := range slices.Sorted(maps.Keys(env)) {
			fmt.Fprintf(&text, "      %s: %q\n", name, env[name])
		}
		if len(s.args) > 0 {
			fmt.Fprintf(&text, "    command: [%q, \"%s\"]\n", "postgres", strings.Join(s.args, `", "`))
		}
	}
	s.declareVolumes(&text)
	path := filepath.Join(dir, "override.yml")
	return path, os.WriteFile(path, []byte(text.String()), 0o644)
}

// declareVolumes writes the volumes that the services name.
func (s clusterOptions) declareVolumes(text *strings.Builder) {
	if s.sharedMount != "" || s.disk > 0 {
		text.WriteString("volumes:\n")
	}
	if s.sharedMount != "" {
		text.WriteString("  shared:\n")
	}
	if s.disk > 0 {
		for _, n := range []string{"pg1", "pg2", "pg3"} {
			fmt.Fprintf(text, "  %s: {driver_opts: {type: tmpfs, device: tmpfs, o: \"size=%dm\"}}\n", n, s.disk)
		}
	}
}

// startCluster bootstraps a cluster, waits until it is redundant, and starts the writers.
func startCluster(t *testing.T, set clusterOptions) *testCluster {
	t.Helper()
	tc := startIdleCluster(t, set)
	dsn, err := tc.DSN()
	tc.must(err)
	tc.ledger, err = ledger.Start(tc.ctx, ledger.Options{DSN: dsn, Writers: 2, Lookup: tc.from.Lookup, Dial: tc.from.Dial})
	tc.must(err)
	return tc
}

// startIdleCluster is startCluster without writers.
func startIdleCluster(t *testing.T, set clusterOptions) *testCluster {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(cmp.Or(set.minutes, 25))*time.Minute)
	t.Cleanup(cancel)
	dir := t.TempDir()
	override, err := set.writeOverride(dir)
	if err != nil {
		t.Fatal(err)
	}
	if set.image == "" {
		set.image = image()
	}
	opt := stack.Options{
		Project: set.project, Root: "..", Image: set.image, Port: set.port,
		Secrets: filepath.Join(t.TempDir(), "secrets"), Files: []string{override},
	}
	var from machines.ClientNetwork
	if set.lab != nil {
		opt.Lab, from = set.lab, set.lab.On(appHost)
	}
	s, err := stack.New(ctx, opt)
	if err != nil {
		t.Fatal(err)
	}
	tc := &testCluster{Stack: s, t: t, ctx: ctx, image: set.image, hooks: filepath.Join(dir, "hooks"), from: from}
	t.Cleanup(func() {
		if t.Failed() && !set.noLogDump {
			t.Log(s.Logs(context.Background()))
		}
		if err := s.Discard(context.Background()); err != nil {
			t.Error(err)
		}
	})
	if err := s.Down(ctx, true); err != nil {
		t.Fatal(err)
	}
	tc.must(s.Up(ctx, s.Nodes()...)) // tests that need the gateway start it themselves
	tc.waitRedundant(90 * time.Second)
	return tc
}

func (tc *testCluster) must(err error) {
	tc.t.Helper()
	if err != nil {
		tc.t.Fatal(err)
	}
}

func (tc *testCluster) withTimeout(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(tc.ctx, d)
}

func (tc *testCluster) waitRedundant(d time.Duration) stack.Status {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(d)
	defer cancel()
	st, err := tc.WaitRedundant(ctx, nil)
	tc.must(err)
	return st
}

func (tc *testCluster) primary() string {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(30 * time.Second)
	defer cancel()
	p, err := tc.Primary(ctx)
	tc.must(err)
	return p
}

func (tc *testCluster) container(node string) docker.Container {
	tc.t.Helper()
	c, err := tc.Container(tc.ctx, node)
	tc.must(err)
	return c
}

// standbys are the nodes that are not primary.
func (tc *testCluster) standbys(primary string) []string {
	return slices.DeleteFunc(tc.Nodes(), func(n string) bool { return n == primary })
}

func (tc *testCluster) otherNode(not string) string { return tc.standbys(not)[0] }

// waitEpoch waits until an epoch later than old has a primary.
func (tc *testCluster) waitEpoch(ctx context.Context, old uint64) (stack.Status, error) {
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

// waitSettled waits for full redundancy and checks that every acknowledged row is on every node exactly once.
func (tc *testCluster) waitSettled(what string, d time.Duration) {
	tc.t.Helper()
	began := time.Now()
	tc.waitRedundant(d)
	took := time.Since(began)
	h := tc.ledger.Snapshot()
	rep, err := tc.ledger.Verify(tc.ctx, h)
	tc.must(err)
	if err := rep.Missing(); err != nil {
		tc.t.Fatalf("%s: %v", what, err)
	}
	tc.checkRowsOnAllNodes(h)
	tc.t.Logf("%s: redundant after %s; %d rows acknowledged, 0 lost", what, took.Round(time.Millisecond), rep.Acknowledged)
}

// checkRowsOnAllNodes checks that every node has every acknowledged row, and that the init scripts ran once.
func (tc *testCluster) checkRowsOnAllNodes(h ledger.History) {
	tc.t.Helper()
	for _, n := range tc.Nodes() {
		dsn, err := tc.NodeDSN(n)
		tc.must(err)
		ctx, cancel := tc.withTimeout(20 * time.Second)
		tc.must(docker.Wait(ctx, n+" to hold everything", func(ctx context.Context) error {
			c, err := tc.connect(ctx, dsn)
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
			keys, err := tc.ledger.StoredAt(ctx, c)
			if err != nil {
				return err
			}
			return ledger.Check(h, keys).Missing()
		}))
		cancel()
	}
}

// stopAndVerify stops the writers and compares the outcomes they saw with the stored rows.
func (tc *testCluster) stopAndVerify() {
	tc.t.Helper()
	rep, err := tc.ledger.Verify(tc.ctx, tc.ledger.Stop())
	tc.must(err)
	tc.must(rep.Err())
	tc.t.Logf("in all: %d acknowledged, %d failed, %d unknown, 0 lost", rep.Acknowledged, rep.Failed, rep.Unknown)
}

// runSteps runs each step as a subtest on the same cluster. PGQ_E2E_STEP selects steps by a substring of their names.
func (tc *testCluster) runSteps(list []step) {
	tc.t.Helper()
	only := os.Getenv("PGQ_E2E_STEP")
	for _, s := range list {
		if !strings.Contains(s.name, only) {
			continue
		}
		ok := tc.t.Run(s.name, func(t *testing.T) {
			sub := *tc
			sub.t = t
			s.run(&sub)
		})
		if !ok {
			tc.t.Fatalf("the stack is not usable after %q", s.name)
		}
	}
}

// step is one subtest on a shared cluster.
type step struct {
	name string
	run  func(*testCluster)
}

// newClusterFromCopy copies the compose files to root and prepares a cluster from them, without starting it. more are
// override files.
func newClusterFromCopy(t *testing.T, root, project string, port int, more ...string) *testCluster {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	t.Cleanup(cancel)
	tc := &testCluster{t: t, ctx: ctx, image: image()}
	tc.must(os.Mkdir(filepath.Join(root, "compose"), 0o755))
	tc.must(os.CopyFS(filepath.Join(root, "compose", "monitoring"), os.DirFS("../compose/monitoring")))
	for _, name := range []string{"docker-compose.yml", "five.yml", "witness.yml", "haproxy.yml", "haproxy.cfg"} {
		text, err := os.ReadFile(filepath.Join("..", "compose", name))
		tc.must(err)
		tc.must(os.WriteFile(filepath.Join(root, "compose", name), text, 0o644))
	}
	var err error
	tc.Stack, err = stack.New(ctx, stack.Options{
		Project: project, Root: root, Image: image(), Port: port, Secrets: filepath.Join(t.TempDir(), "secrets"), Files: more,
	})
	tc.must(err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(tc.Logs(context.Background()))
		}
		if err := tc.Discard(context.Background()); err != nil {
			t.Error(err)
		}
	})
	tc.must(tc.Down(ctx, true)) // what a killed run has left
	return tc
}

// onlyVariants skips a test that is too slow for "make test". The Makefile finds these tests by this call.
func onlyVariants(t *testing.T) {
	t.Helper()
	if os.Getenv("PGQ_VARIANTS") == "" {
		t.Skip("run by make variants")
	}
}

// newSibling prepares a second compose project, without starting it.
func (tc *testCluster) newSibling(project string) *testCluster {
	tc.t.Helper()
	other, err := tc.Sibling(tc.ctx, project, tc.image)
	tc.must(err)
	tc.t.Cleanup(func() {
		if tc.t.Failed() {
			tc.t.Log(other.Logs(context.Background()))
		}
		if err := other.Discard(context.Background()); err != nil {
			tc.t.Error(err)
		}
	})
	tc.must(other.Down(tc.ctx, true))
	second := *tc
	second.Stack = other
	return &second
}

// upWithEnv starts the nodes with extra variables, which the shipped compose file takes from the shell.
func (tc *testCluster) upWithEnv(env map[string]string) {
	tc.t.Helper()
	setenv(tc.t, env)
	tc.must(tc.Up(tc.ctx, tc.Nodes()...))
	tc.waitRedundant(2 * time.Minute)
}

func setenv(t *testing.T, env map[string]string) {
	for name, value := range env {
		t.Setenv(name, value)
	}
}

// stopNode stops a container cleanly and returns its log.
func (tc *testCluster) stopNode(node string) string {
	tc.t.Helper()
	c, began := tc.container(node), time.Now()
	code, err := c.Stop(tc.ctx, 2*time.Minute)
	tc.must(err)
	tc.t.Logf("%s has stopped in %s", node, time.Since(began).Round(100*time.Millisecond))
	log, err := c.Logs(tc.ctx)
	if tc.must(err); code != 0 {
		tc.t.Fatalf("%s has ended with %d:\n%s", node, code, log)
	}
	return log
}

func (tc *testCluster) killNodes(nodes ...string) {
	tc.t.Helper()
	_, err := tc.Compose(tc.ctx, append([]string{"kill"}, nodes...)...)
	tc.must(err)
}

// killAndAwaitFailover kills the primary and returns the new one.
func (tc *testCluster) killAndAwaitFailover(primary string) string {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(30 * time.Second)
	defer cancel()
	st, err := tc.Status(ctx, primary)
	tc.must(err)
	began := time.Now()
	tc.must(tc.container(primary).Kill(ctx))
	now, err := tc.waitEpoch(ctx, st.Epoch)
	tc.must(err)
	tc.t.Logf("%s serves %s after the end of %s", now.Primary, time.Since(began).Round(time.Millisecond), primary)
	return now.Primary
}

// switchOverTo makes a node the primary.
func (tc *testCluster) switchOverTo(node string) {
	tc.t.Helper()
	if tc.primary() != node {
		_, err := tc.exec(tc.ctx, node, "pgquorum switchover "+node)
		tc.must(err)
	}
}

// waitForWrite waits until a write that starts after the call is acknowledged.
func (tc *testCluster) waitForWrite() {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(time.Minute)
	defer cancel()
	tc.must(tc.ledger.WaitAck(ctx))
}

// eventually polls f for up to two minutes.
func (tc *testCluster) eventually(what string, f func(context.Context) error) {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(2 * time.Minute)
	defer cancel()
	began := time.Now()
	tc.must(docker.Wait(ctx, what, f))
	tc.t.Logf("%s after %s", what, time.Since(began).Round(time.Millisecond))
}

func (tc *testCluster) statusDoc() document.Doc {
	tc.t.Helper()
	doc, err := tc.Doc(tc.ctx, tc.primary())
	tc.must(err)
	return doc
}
