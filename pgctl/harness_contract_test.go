// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// These tests run a real Postgres: the first found in PG_BIN, PATH or Debian's place, as a user that is not
// root. They need no network and no Docker: go test -c -tags contract ./pgctl, then run it anywhere.

// scopedChildren gives each of several servers in one test process a KillAll of its own.
type scopedChildren struct {
	all *proc.Children

	mu     sync.Mutex
	roots  []int
	killed []int
}

func (o *scopedChildren) Start(s proc.Spec) (*proc.Child, error) {
	c, err := o.all.Start(s)
	if err == nil {
		o.mu.Lock()
		o.roots = append(o.roots, c.Pid())
		o.mu.Unlock()
	}
	return c, err
}

func (o *scopedChildren) KillAll() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	list, err := procfs.List()
	if err != nil {
		return err
	}
	for _, root := range o.roots {
		for _, p := range procfs.Descendants(list, root) {
			o.killed = append(o.killed, p.PID)
		}
		o.killed = append(o.killed, root)
	}
	o.roots = nil
	for _, pid := range o.killed {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
	return nil
}

func (o *scopedChildren) Gone(ctx context.Context) error {
	return poll.Until(ctx, time.Millisecond, func() (bool, error) {
		o.mu.Lock()
		defer o.mu.Unlock()
		list, err := procfs.List()
		return err == nil && !slices.ContainsFunc(list, func(p procfs.Process) bool {
			return !p.Dead() && slices.Contains(o.killed, p.PID)
		}), err
	})
}

type node struct {
	*Postgres
	t    *testing.T
	name string
	port int
	inc  cluster.Incarnation
}

func (n *node) source() Source { return Source{Host: "127.0.0.1", Addr: "127.0.0.1", Port: n.port} }

// testCluster holds what the nodes of one test share.
type testCluster struct {
	t        *testing.T
	ctx      context.Context
	children *proc.Children
	dir, bin string
	cert     []byte
	key      []byte

	initialised bool // a node has a new data directory already
}

func newTestCluster(t *testing.T) *testCluster {
	if os.Geteuid() == 0 {
		t.Fatal("Postgres does not run as root: compile the test and run it as another user")
	}
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	t.Cleanup(cancel)
	children, err := proc.New(proc.Options{})
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "pgq")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = children.KillAll()
		_ = children.Gone(context.Background())
		children.Close() // its reaper must not take the children of the next test
		if !t.Failed() {
			_ = os.RemoveAll(dir)
		} else {
			t.Log("left in place: ", dir)
		}
	})
	w := &testCluster{t: t, ctx: ctx, children: children, dir: dir, bin: findBin(t)}
	w.cert, w.key = selfSigned(t)
	return w
}

func findBin(t *testing.T) string {
	if b := os.Getenv("PG_BIN"); b != "" {
		return b
	}
	if p, err := exec.LookPath("postgres"); err == nil {
		if p, err = filepath.EvalSymlinks(p); err == nil {
			return filepath.Dir(p)
		}
	}
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	if len(found) == 0 {
		t.Fatal("no Postgres found: set PG_BIN")
	}
	return found[len(found)-1]
}

func freePort(t *testing.T) int {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port
}

func (w *testCluster) node(name string, inc cluster.Incarnation) *node {
	base := filepath.Join(w.dir, name)
	for _, d := range []string{base, filepath.Join(base, "sock"), filepath.Join(base, "state/kit/1/x")} { // copies and rewinds leave kits alone
		if err := os.MkdirAll(d, 0o700); err != nil {
			w.t.Fatal(err)
		}
	}
	log, err := os.Create(filepath.Join(base, "log"))
	if err != nil {
		w.t.Fatal(err)
	}
	port := freePort(w.t)
	me, err := user.Current()
	if err != nil {
		w.t.Fatal(err)
	}
	p, err := New(Options{
		DataDir: filepath.Join(base, "data"), StateDir: filepath.Join(base, "state"), BinDir: w.bin,
		ServerArgs: []string{
			"-c", fmt.Sprintf("port=%d", port), "-c", "listen_addresses=127.0.0.1",
			"-c", "unix_socket_directories=" + filepath.Join(base, "sock"), "-c", "cluster_name=" + name,
			"-c", "shared_buffers=32MB", "-c", "max_connections=20", "-c", "log_line_prefix=%m [%p] %b ",
		},
		Env: append(os.Environ(), "PGHOSTADDR=127.0.0.99", "PGSSLMODE=disable", "POSTGRES_PASSWORD=p", "POSTGRES_INITDB_ARGS=--auth-host=scram-sha-256 --wal-segsize=16"), OSUser: me.Username,
		Children: &scopedChildren{all: w.children}, Node: cluster.NodeName(name), Incarnation: inc,
		ReplUser: "pgquorum", ReplTLS: true, ReplFrom: []string{"127.0.0.1/32"}, Stdout: log, Stderr: log, EnsureInit: "no-such-script", Entrypoint: "no-such-script",
		Log: slog.New(slog.NewTextHandler(log, nil)),
	})
	if err != nil {
		w.t.Fatal(err)
	}
	p.SetCredentials(Credentials{Replication: "a-password-of-256-bits", Local: "local", Cert: w.cert, Key: w.key})
	w.t.Cleanup(func() { _ = p.Close() })
	return &node{Postgres: p, t: w.t, name: name, port: port, inc: inc}
}

func (w *testCluster) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// waitFor polls a condition with a deadline.
func (w *testCluster) waitFor(what string, f func() bool) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, 20*time.Second)
	defer cancel()
	if err := poll.Until(ctx, 5*time.Millisecond, func() (bool, error) { return f(), nil }); err != nil {
		w.t.Fatalf("%s: %v", what, err)
	}
}

func (w *testCluster) sql(n *node, q string) []row {
	w.t.Helper()
	rows, err := n.execFresh(w.ctx, "test", "SET search_path = public; "+q)
	if err != nil {
		w.t.Fatalf("%s: %s: %v", n.name, q, err)
	}
	return rows
}

// activeMember is a member that is streaming.
func activeMember(inc cluster.Incarnation) cluster.SlotTarget {
	return cluster.SlotTarget{Inc: inc, Busy: true}
}

// ensureSlots keeps WAL on a node for other members.
func (w *testCluster) ensureSlots(n *node, members ...cluster.SlotTarget) []cluster.RetainedWAL {
	w.t.Helper()
	kept, err := n.EnsureSlots(w.ctx, members)
	w.must(err)
	return kept
}

func (w *testCluster) initPrimary(name string, inc cluster.Incarnation) *node {
	n := w.node(name, inc)
	w.initOrCopy(n)
	w.must(n.Prepare(w.ctx))
	d, err := n.Disk(w.ctx)
	if err != nil || d.Kind != Present || d.Highest != 1 {
		w.t.Fatalf("disk after init: %+v, %v", d, err)
	}
	w.must(n.Start(w.ctx, StartSpec{}))
	if on := w.sql(n, "SHOW data_checksums")[0][0]; on != "on" {
		w.t.Errorf("checksums are %s on a new cluster", on)
	}
	changed, err := n.EnsureRoles(w.ctx)
	if err != nil || !changed {
		w.t.Fatalf("role: %v %v", changed, err)
	}
	if changed, err = n.EnsureRoles(w.ctx); err != nil || changed {
		w.t.Fatalf("role again: %v %v", changed, err)
	}
	return n
}

func (w *testCluster) follow(n, up *node, app string) {
	w.t.Helper()
	w.must(n.SetUpstream("127.0.0.1", up.port, app))
	w.awaitStreaming(n, up, app)
}

func (w *testCluster) awaitStreaming(n, up *node, app string) {
	w.t.Helper()
	w.waitFor(n.name+" streams from "+up.name, func() bool {
		s, err := up.Observe(w.ctx)
		return err == nil && slices.ContainsFunc(s.Senders, func(x Sender) bool {
			return x.App == app && x.State == "streaming"
		})
	})
}

func selfSigned(t *testing.T) (cert, key []byte) {
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	tmpl := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "x"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, k.Public(), k)
	if err != nil {
		t.Fatal(err)
	}
	raw, err := x509.MarshalPKCS8PrivateKey(k)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: raw})
}

// templates are data directories as Init left them, by the programs and environment that it used.
var templates = map[string]string{}

// initOrCopy gives a node a new data directory. For the first node of a test it is a copy, which takes a tenth of the
// time of Init. A second copy would have the same system identifier.
func (w *testCluster) initOrCopy(n *node) {
	w.t.Helper()
	copyDir := func(from, to string) {
		_, err := n.runTool(w.ctx, toolSpec{name: "cp", searchPath: true, env: os.Environ(), args: []string{"-aT", from, to}})
		w.must(err)
	}
	key, first := w.bin+strings.Join(n.opt.Env, "\n"), !w.initialised
	w.initialised = true
	if template := templates[key]; template != "" && first {
		w.must(n.dir.BeginInit())
		copyDir(template, n.opt.DataDir)
		control, err := wal.ReadControl(n.opt.DataDir)
		w.must(errors.Join(err, n.dir.EndInit(control.SystemID)))
		return
	}
	w.must(n.Init(w.ctx))
	if first {
		template, err := os.MkdirTemp("", "pgq-template")
		w.must(err)
		copyDir(n.opt.DataDir, template)
		templates[key] = template
	}
}

// connectUser opens a session of a user's.
func (w *testCluster) connectUser(n *node) *pgconn.PgConn {
	w.t.Helper()
	c, err := pgconn.Connect(w.ctx, fmt.Sprintf("host=%s port=%d user=u dbname=postgres", filepath.Join(w.dir, n.name, "sock"), n.port))
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

func (w *testCluster) exec(c *pgconn.PgConn, sql string) {
	w.t.Helper()
	if _, err := c.Exec(w.ctx, sql).ReadAll(); err != nil {
		w.t.Fatalf("%s: %v", sql, err)
	}
}

// alterSystem sends a single statement: ALTER SYSTEM cannot run in a transaction block.
func (w *testCluster) alterSystem(n *node, setting string) {
	w.t.Helper()
	if _, err := n.execFresh(w.ctx, "test", "ALTER SYSTEM SET "+setting); err != nil {
		w.t.Fatal(err)
	}
}
