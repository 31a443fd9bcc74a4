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

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/machines"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// setup is what a test wants of its stack beyond the shipped compose file.
type setup struct {
	project string
	port    int               // the first of five
	image   string            // image()
	args    []string          // of every container
	shared  string            // where every container has one and the same volume
	volumes map[string]string // for each node the directory of this machine that is its volume; nil: ordinary volumes
	share   string            // a directory of this machine that every container has as /backup
	files   map[string]string // of every container: a path there, and the file of this machine that is mounted on it
	env     map[string]string // of every node
	mounts  map[string]string // of one node each: "pg1:/a/path/there", and the directory of this machine that is mounted on it
	nodeEnv map[string]map[string]string
	disk    int           // MB that each volume has, in memory, which is lost with the container; 0: an ordinary volume
	minutes int           // for the whole test; 0: 25
	page    bool          // the test runs the commands of a page: its containers have the rights of the shipped file, and no more
	lab     *machines.Lab // each node is on a machine of its own; nil: all are on this one
	mute    bool          // the test itself tells what happened when it failed
}

// world is the shipped three-node stack under a running writer.
type world struct {
	*stack.Stack
	t      *testing.T
	ctx    context.Context
	ledger *ledger.Ledger
	image  string
	hooks  string         // the directory that is /docker-entrypoint-initdb.d
	from   machines.Place // where the clients are; zero: here
}

// hook is what the init hook makes, some of each that a dump shall show.
const hook = `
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

// override writes the compose file that adds what the test wants, and an init hook, to each node.
func (s setup) override(dir string) (string, error) {
	hooks := filepath.Join(dir, "hooks")
	if err := os.Mkdir(hooks, 0o755); err != nil {
		return "", err
	}
	if err := os.WriteFile(filepath.Join(hooks, "10_once.sql"), []byte(hook), 0o644); err != nil {
		return "", err
	}
	for _, d := range []string{dir, hooks} { // the umask may have taken what the server's user needs
		if err := os.Chmod(d, 0o755); err != nil {
			return "", err
		}
	}
	var text strings.Builder
	text.WriteString("version: \"3.8\"\nservices:\n")
	// What other tests do in containers needs more than the nodes have in the shipped file.
	rights := "    read_only: false\n    cap_add: [DAC_OVERRIDE, KILL]\n"
	if s.page {
		rights = ""
	}
	services := []string{"pg1", "pg2", "pg3"}
	if s.lab != nil {
		services = []string{"pg"} // of every machine
	}
	for _, n := range services {
		fmt.Fprintf(&text, "  %s:\n%s    volumes:\n      - %s:/docker-entrypoint-initdb.d:ro\n", n, rights, hooks)
		if s.shared != "" {
			fmt.Fprintf(&text, "      - shared:%s\n", s.shared)
		}
		if s.share != "" {
			fmt.Fprintf(&text, "      - %s:/backup\n", s.share)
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
	s.declare(&text)
	path := filepath.Join(dir, "override.yml")
	return path, os.WriteFile(path, []byte(text.String()), 0o644)
}

// declare writes the volumes that the services name.
func (s setup) declare(text *strings.Builder) {
	if s.shared != "" || s.disk > 0 {
		text.WriteString("volumes:\n")
	}
	if s.shared != "" {
		text.WriteString("  shared:\n")
	}
	if s.disk > 0 {
		for _, n := range []string{"pg1", "pg2", "pg3"} {
			fmt.Fprintf(text, "  %s: {driver_opts: {type: tmpfs, device: tmpfs, o: \"size=%dm\"}}\n", n, s.disk)
		}
	}
}

// startWorld forms a cluster, waits until it is redundant, and begins to write.
func startWorld(t *testing.T, set setup) *world {
	t.Helper()
	w := quietWorld(t, set)
	dsn, err := w.DSN()
	w.must(err)
	w.ledger, err = ledger.Start(w.ctx, ledger.Options{DSN: dsn, Writers: 2, Lookup: w.from.Lookup, Dial: w.from.Dial})
	w.must(err)
	return w
}

// quietWorld is a redundant cluster that nobody writes to.
func quietWorld(t *testing.T, set setup) *world {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(cmp.Or(set.minutes, 25))*time.Minute)
	t.Cleanup(cancel)
	dir := t.TempDir()
	override, err := set.override(dir)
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
	var from machines.Place
	if set.lab != nil {
		opt.Lab, from = set.lab, set.lab.On(application)
	}
	s, err := stack.New(ctx, opt)
	if err != nil {
		t.Fatal(err)
	}
	w := &world{Stack: s, t: t, ctx: ctx, image: set.image, hooks: filepath.Join(dir, "hooks"), from: from}
	t.Cleanup(func() {
		if t.Failed() && !set.mute {
			t.Log(s.Logs(context.Background()))
		}
		if err := s.Discard(context.Background()); err != nil {
			t.Error(err)
		}
	})
	if err := s.Down(ctx, true); err != nil {
		t.Fatal(err)
	}
	w.must(s.Up(ctx, s.Nodes()...)) // who wants the gateway starts it
	w.redundant(90 * time.Second)
	return w
}

func image() string {
	if i := os.Getenv("PGQUORUM_IMAGE"); i != "" {
		return i
	}
	return "pgquorum:18"
}

// imageOf is the image under test, on another major.
func imageOf(major string) string {
	name, _, _ := strings.Cut(image(), ":")
	return name + ":" + major
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// connect connects from where the clients are.
func (w *world) connect(ctx context.Context, dsn string) (*pgx.Conn, error) {
	cfg, err := pgx.ParseConfig(dsn)
	if err != nil {
		return nil, err
	}
	if w.from.Dial != nil {
		cfg.LookupFunc, cfg.DialFunc = w.from.Lookup, w.from.Dial
	}
	return pgx.ConnectConfig(ctx, cfg)
}

func (w *world) limit(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(w.ctx, d)
}

func (w *world) redundant(d time.Duration) stack.Status {
	w.t.Helper()
	ctx, cancel := w.limit(d)
	defer cancel()
	st, err := w.WaitRedundant(ctx, nil)
	w.must(err)
	return st
}

func (w *world) primary() string {
	w.t.Helper()
	ctx, cancel := w.limit(30 * time.Second)
	defer cancel()
	p, err := w.Primary(ctx)
	w.must(err)
	return p
}

func (w *world) container(node string) docker.Container {
	w.t.Helper()
	c, err := w.Container(w.ctx, node)
	w.must(err)
	return c
}

// standbys are the nodes that are not primary.
func (w *world) standbys(primary string) []string {
	return slices.DeleteFunc(w.Nodes(), func(n string) bool { return n == primary })
}

func (w *world) other(not string) string { return w.standbys(not)[0] }

// exec runs a shell line in a node's container; a code other than 0 is an error.
func (w *world) exec(ctx context.Context, node, line string) (string, error) {
	c, err := w.Container(ctx, node)
	if err != nil {
		return "", err
	}
	res, err := c.Exec(ctx, "bash", "-c", line)
	if err == nil && res.Code != 0 {
		err = fmt.Errorf("%s: %s: exit code %d: %s%s", node, line, res.Code, res.Stdout, res.Stderr)
	}
	return strings.TrimSpace(res.Stdout), err
}

// sql runs a statement in a node's container and returns psql's bare output.
func (w *world) sql(ctx context.Context, node, statement string) (string, error) {
	c, err := w.Container(ctx, node)
	if err != nil {
		return "", err
	}
	res, err := c.Exec(ctx, "psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-U", "postgres", "-c", statement)
	if err == nil && res.Code != 0 {
		err = fmt.Errorf("%s: %s: %s", node, statement, res.Stderr)
	}
	return strings.TrimSpace(res.Stdout), err
}

// waitEpoch waits until an epoch later than old has a primary.
func (w *world) waitEpoch(ctx context.Context, old uint64) (stack.Status, error) {
	var now stack.Status
	err := docker.Wait(ctx, "a later epoch", func(ctx context.Context) error {
		st, err := w.AnyStatus(ctx)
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

// settle waits for full redundancy and checks that every acknowledged row is on every node exactly once.
func (w *world) settle(what string, d time.Duration) {
	w.t.Helper()
	began := time.Now()
	w.redundant(d)
	took := time.Since(began)
	h := w.ledger.Snapshot()
	rep, err := w.ledger.Verify(w.ctx, h)
	w.must(err)
	if err := rep.Missing(); err != nil {
		w.t.Fatalf("%s: %v", what, err)
	}
	w.everyNode(h)
	w.t.Logf("%s: redundant after %s; %d rows acknowledged, 0 lost", what, took.Round(time.Millisecond), rep.Acknowledged)
}

// everyNode checks that every acknowledged row is everywhere, and that the init hooks ran once.
func (w *world) everyNode(h ledger.History) {
	w.t.Helper()
	for _, n := range w.Nodes() {
		dsn, err := w.NodeDSN(n)
		w.must(err)
		ctx, cancel := w.limit(20 * time.Second)
		w.must(docker.Wait(ctx, n+" to hold everything", func(ctx context.Context) error {
			c, err := w.connect(ctx, dsn)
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
			keys, err := w.ledger.StoredAt(ctx, c)
			if err != nil {
				return err
			}
			return ledger.Check(h, keys).Missing()
		}))
		cancel()
	}
}

// finish ends the writers and holds everything that they were told against what is there.
func (w *world) finish() {
	w.t.Helper()
	rep, err := w.ledger.Verify(w.ctx, w.ledger.Stop())
	w.must(err)
	w.must(rep.Err())
	w.t.Logf("in all: %d acknowledged, %d failed, %d unknown, 0 lost", rep.Acknowledged, rep.Failed, rep.Unknown)
}

// steps runs each as a test of its own on the one stack. PGQ_E2E_STEP picks some, by a part of their names.
func (w *world) steps(list []step) {
	w.t.Helper()
	only := os.Getenv("PGQ_E2E_STEP")
	for _, s := range list {
		if !strings.Contains(s.name, only) {
			continue
		}
		ok := w.t.Run(s.name, func(t *testing.T) {
			sub := *w
			sub.t = t
			s.run(&sub)
		})
		if !ok {
			w.t.Fatalf("the stack is not usable after %q", s.name)
		}
	}
}

// step is one part of the life of a stack.
type step struct {
	name string
	run  func(*world)
}
