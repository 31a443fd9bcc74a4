// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/follow"
	"github.com/pgquorum/pgquorum/gateway"
	"github.com/pgquorum/pgquorum/node/operator"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// offlineShell is the shell of a node without raft and peers.
type offlineShell struct{ *shell }

func (offlineShell) Send(cluster.Incarnation, cluster.Envelope, bool) {}
func (offlineShell) Propose(cluster.Command)                          {}
func (offlineShell) Calm(bool)                                        {}
func (offlineShell) Service(view.Service)                             {}

// nodeWithoutPostgres makes a node that has no Postgres, and lets it run until the test ends.
func nodeWithoutPostgres(t *testing.T, kind string) *node {
	t.Helper()
	dir, err := os.MkdirTemp("", "pgq") // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	n := newTestShell(t, nil).n
	n.links, n.opt.Postgres.RunDir, n.opt.Postgres.StateDir = newLinks(n), dir, dir
	n.gateways = gateway.NewNodeServer(n.service, n.log)
	n.opt.Agent = agent.Options{Self: 1, Name: "w", Witness: kind != "stands aside", Program: cluster.Program{Level: cluster.Level}}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	run := func(f func()) {
		go func() { defer close(ended); f() }()
		t.Cleanup(func() { cancel(); n.loop.Post(agent.StopRequested{}); <-ended })
	}
	if !n.opt.Agent.Witness {
		n.opt.Old = ExistingData{Member: true, Waits: "the volume is of Postgres 17"}
		run(func() { _, _ = n.runInactive(ctx) })
		soon, stop := context.WithTimeout(ctx, 10*time.Second)
		defer stop()
		if err := pollUntil(soon, func() error {
			if n.forming.Load() == nil {
				return operator.ErrNotFormed
			}
			return nil
		}); err != nil {
			t.Fatal("the node does not report why it waits")
		}
		return n
	}
	if err := n.openPostgres(); err != nil {
		t.Fatal(err)
	}
	id := "ours"
	n.clusterID.Store(&id)
	n.shell, n.opt.Postgres.DataDir = newShell(n), ""
	n.operator = newOperator(n)
	n.tr.Store(startTransport(t, transport.Hello{Name: "w"}, func(transport.Hello) error { return nil }))
	if _, err := n.servers(ctx); err != nil {
		t.Fatal(err)
	}
	if kind == "witness that waits" {
		t.Cleanup(cancel)
		return n
	}
	o := n.opt.Agent
	o.State = &cluster.State{
		Level: cluster.Level, ClusterID: id, Phase: cluster.PhasePromoted, LeaseMS: 2000, D: cluster.Durability{Set: []cluster.Incarnation{2}},
		Members: []cluster.Member{{Inc: 1, Name: "w", Voter: true, Witness: true}, {Inc: 2, Name: "b", Voter: true}},
		Configs: []cluster.VoterConfig{{Index: 1, Voters: []cluster.Incarnation{1, 2}}}, Epochs: []cluster.EpochRecord{{Epoch: 1, Primary: 2, Timeline: 1}},
	}
	n.loop = agent.NewLoop(agent.LoopOptions{Machine: o, Shell: offlineShell{n.shell}, Clock: Now, Log: n.log})
	n.links.attach(n.loop)
	run(func() { n.loop.Run(ctx) })
	return n
}

// TestWithoutPostgres: nothing that an operator or a peer may ask crashes a node that has no Postgres.
func TestWithoutPostgres(t *testing.T) {
	type ask func(context.Context, *node) error
	requests := map[string]ask{
		"facts":            func(ctx context.Context, n *node) error { _, err := n.operator.Facts(ctx, ""); return err },
		"facts of a peer":  func(ctx context.Context, n *node) error { _, _ = n.operator.Facts(ctx, "b"); return nil },
		"order of a peer":  func(ctx context.Context, n *node) error { _, _ = n.operator.Operation(ctx, "b", "1"); return nil },
		"status":           func(_ context.Context, n *node) error { api.Status(apiNode{n}.View()); return nil },
		"health":           func(_ context.Context, n *node) error { api.Ready(apiNode{n}.View()); return nil },
		"ca":               func(_ context.Context, n *node) error { n.caCertificate(); return nil },
		"reload":           func(_ context.Context, n *node) error { n.reload(); return nil },
		"a gateway's link": func(ctx context.Context, n *node) error { n.gatewayTrustProblem(ctx, netip.IPv6Loopback()); return nil },
	}
	for _, op := range []cluster.Op{cluster.OpFacts, cluster.OpRequestResult} {
		requests["a peer asks for "+string(op)] = func(_ context.Context, n *node) error {
			if n.tr.Load() != nil { // an inactive node has no peers
				n.operator.AnswerPeer("b", cluster.Request{Op: op})
			}
			return nil
		}
	}
	for _, o := range append(command.All(), command.Spec{Op: cluster.OpDryRunUpgrade}) {
		requests[string(o.Op)] = func(ctx context.Context, n *node) error {
			ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond) // some wait for a majority
			defer cancel()
			_, _ = apiNode{n}.Request(ctx, cluster.Request{Op: o.Op, Target: "b"})
			return nil
		}
	}
	for _, kind := range []string{"witness", "witness that waits", "stands aside"} {
		n := nodeWithoutPostgres(t, kind)
		for name, ask := range requests {
			func() {
				defer func() {
					if p := recover(); p != nil {
						t.Errorf("%s, %s: %v", kind, name, p)
					}
				}()
				if err := ask(t.Context(), n); err != nil {
					t.Errorf("%s, %s: %v", kind, name, err)
				}
			}()
		}
	}
}

// TestInactiveNode: a member that cannot use its volume reports why on the local socket, and that it is not
// bootstrapping.
func TestInactiveNode(t *testing.T) {
	dir, err := os.MkdirTemp("", "pgq") // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	n := newTestShell(t, &fakePG{}).n
	n.links, n.opt.Postgres.RunDir, n.opt.Old = newLinks(n), dir, ExistingData{Member: true, Waits: "the volume is of Postgres 17"}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		_, err := n.runInactive(ctx)
		ended <- err
	}()
	v := apiNode{n}.View()
	for end := time.Now().Add(10 * time.Second); v.Forming == "" && time.Now().Before(end); v = (apiNode{n}).View() {
	}
	if d := api.Status(v); d.Phase != status.PhaseWaiting || d.Forming != n.opt.Old.Waits {
		t.Errorf("%+v", d)
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// TestWitnessExitsWithItsError: the error carries the remedy, which a panic would replace.
func TestWitnessExitsWithItsError(t *testing.T) {
	n := newTestShell(t, nil).n
	t.Chdir(t.TempDir()) // the absolute path is too long for a socket
	n.opt.Postgres.StateDir, n.opt.Postgres.RunDir, n.opt.Log = ".", ".", n.log
	n.opt.Agent = agent.Options{Self: 1, Name: "w", Witness: true, Program: cluster.Program{Level: cluster.Level}}
	n.opt.Config = config.Config{Listen: "127.0.0.1", Secret: "secret", Heartbeat: agent.Beat, ElectionTimeout: time.Second}
	n.fsm.Program, n.fsm.Changed, n.fsm.Log = n.opt.Agent.Program, n.stateChanged, n.log
	if err := raft.CreateEmpty(raft.WALOptions{Dir: "raft", ID: 1, Logger: n.log}); err != nil {
		t.Fatal(err)
	}
	n.startStoreService()
	n.fatal = make(chan error, 1)
	n.fail(errFake)
	if _, err := n.run(t.Context()); !errors.Is(err, errFake) || n.loop == nil {
		t.Errorf("the agent has run: %t; the error is %v", n.loop != nil, err)
	}
}

// A command that the node cannot begin has changed nothing, so its code is 412 and not 503.
func TestEarlyRefusalsOverHTTP(t *testing.T) {
	n := nodeWithoutPostgres(t, "witness that waits")
	port := api.NewHTTP(api.Options{Node: apiNode{n}, Token: "t"})
	var err error
	if n.follower, err = follow.Open(follow.Options{Address: "postgresql://mover@old", StateDir: t.TempDir()}); err != nil {
		t.Fatal(err)
	}
	for why, standby := range map[string]*standbyCluster{
		"not formed yet":    nil,
		"a standby cluster": {offers: []cluster.Offer{{Name: "w", Follow: &cluster.FollowStatus{}}}, config: n.follower.Config()},
	} {
		n.standby.Store(standby)
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "https://w/pause", nil)
		r.SetBasicAuth("", "t")
		if port.ServeHTTP(w, r); w.Code != http.StatusPreconditionFailed || !strings.Contains(w.Body.String(), why) {
			t.Errorf("%s: code %d: %s", why, w.Code, w.Body)
		}
	}
}
