// SPDX-License-Identifier: Apache-2.0

package entrance

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// story plays gateways against the roster of a primary that has served for long.
type story struct {
	t *testing.T
	Roster
	Situation
}

func newStory(t *testing.T) *story {
	start := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	return &story{t: t, Now: start, ServingSince: start.Add(-time.Hour)}
}

func named(names ...string) (all []view.Gateway) {
	for _, name := range names {
		all = append(all, view.Gateway{Name: name, Address: "192.0.2.1"})
	}
	return all
}

// pass has these gateways linked for a time, after which the problems must contain want, or be none.
func (s *story) pass(d time.Duration, linked []view.Gateway, want string) {
	s.t.Helper()
	s.Observe(s.Now, linked)
	s.Now = s.Now.Add(d)
	s.Observe(s.Now, linked)
	got := ""
	for _, p := range s.Problems(s.Situation) {
		got += string(p.Severity) + ": " + p.String() + "\n"
	}
	if (got == "") != (want == "") || !strings.Contains(got, want) {
		s.t.Fatalf("the problems are %q, want %q", got, want)
	}
}

func TestGoneGateways(t *testing.T) {
	s := newStory(t)
	s.pass(time.Hour, nil, "") // a cluster without gateways
	s.pass(time.Hour, named("a", "b"), "")
	s.pass(patience-time.Second, named("a"), "")
	s.pass(time.Second, named("a"), "warning: the gateway b is gone")
	s.pass(patience, nil, "critical: no gateway is left to let clients in: the gateways a, b are gone")
	s.pass(time.Second, named("a", "renamed"), "")
	s.pass(forgetOne, named("a"), "warning: the gateway renamed is gone")
	s.pass(time.Second, named("a"), "")
	s.pass(time.Minute, named("a", "updated"), "") // the new container starts first
	s.pass(time.Hour, named("updated"), "")
	s.pass(forgetLast, nil, "critical")
	s.pass(time.Second, nil, "")
}

func TestGatewaysStartedTogetherReplaceNone(t *testing.T) {
	s := newStory(t)
	s.pass(5*time.Second, named("a"), "")
	s.pass(time.Minute, named("a", "b"), "")
	s.pass(patience, named("b"), "the gateway a is gone")
}

// TestGatewayOfReplacedMachine: a machine that was replaced comes back for a minute. Its gateway has the name of its successor's.
func TestGatewayOfReplacedMachine(t *testing.T) {
	s := newStory(t)
	former, present := view.Gateway{Name: "gateway-db1", Address: "192.0.2.1"}, view.Gateway{Name: "gateway-db1", Address: "192.0.2.4", Machine: "192.0.2.4"}
	s.pass(time.Hour, []view.Gateway{present}, "")
	s.pass(time.Minute, []view.Gateway{present, former}, "")
	s.pass(patience, []view.Gateway{present}, "")
}

// TestNewPrimaryWithoutGateway: a failover does not make a cluster healthy that clients cannot reach.
func TestNewPrimaryWithoutGateway(t *testing.T) {
	s := newStory(t)
	s.pass(time.Hour, named("db"), "")
	s.pass(time.Minute, nil, "critical")
	s.ServingSince = s.Now
	s.pass(time.Second, nil, "warning: no gateway is linked")
}

func TestExpectedGateway(t *testing.T) {
	s := newStory(t)
	s.Expected, s.ServingSince = true, s.Now
	s.pass(patience-time.Second, nil, "")
	s.pass(time.Second, nil, "critical: no gateway is there")
	s.pass(time.Second, named("db"), "")
	s.pass(0, nil, "warning: no gateway is linked")
	s.pass(patience-time.Second, nil, "warning: no gateway is linked")
	s.pass(2*forgetLast, nil, "critical")
	s.ServingSince = time.Time{}
	s.pass(time.Second, nil, "") // a standby cannot tell
}

func TestGatewayOfAbsentNode(t *testing.T) {
	s := newStory(t)
	s.pass(time.Hour, named("pg1", "pg2"), "")
	s.Absent = []cluster.NodeName{"pg2"}
	s.pass(time.Minute, named("pg1"), "")
}

// TestGatewayOnEachMachine: three machines have a node and a gateway each. Whatever is lost, the nodes give one message at most.
func TestGatewayOnEachMachine(t *testing.T) {
	addresses := map[cluster.NodeName]string{"db1": "192.0.2.1", "db2": "192.0.2.2", "db3": "192.0.2.3"}
	all := []cluster.NodeName{"db1", "db2", "db3"}
	for name, c := range map[string]struct {
		gateways []cluster.NodeName // the machines on which one is left
		lost     []cluster.NodeName
		want     string
	}{
		"nothing":               {gateways: all},
		"a machine":             {gateways: all[:2], lost: all[2:]},
		"a standby's gateway":   {gateways: all[:2], want: "db3 error: its machine has no gateway for the applications there"},
		"the primary's gateway": {gateways: all[1:], want: "db1 error: its machine has no gateway for the applications there"},
		"all gateways":          {want: "db1 critical: no gateway is left to let clients in: the gateways db, db, db are gone"},
	} {
		got := ""
		for _, node := range all[:len(all)-len(c.lost)] {
			machines, running := map[string]cluster.Member{}, all
			for other, address := range addresses {
				if other != node {
					machines[address] = cluster.Member{Name: other}
				}
			}
			w := Watcher{
				StateDir: t.TempDir(), Expected: true, Serves: func(context.Context) bool { return node == "db1" }, Report: func(cluster.Problems) {},
				Absent: func() []cluster.NodeName { return c.lost }, Machines: func() map[string]cluster.Member { return machines },
				Linked: func() (linked []view.Gateway) {
					for _, machine := range running {
						linked = append(linked, view.Gateway{Name: "db", Address: addresses[machine]})
					}
					return linked
				},
			}
			now := time.Now()
			w.step(t.Context(), now)
			running = c.gateways
			w.step(t.Context(), now.Add(time.Hour))
			w.step(t.Context(), now.Add(time.Hour+patience))
			for _, p := range w.reported {
				got += string(node) + " " + string(p.Severity) + ": " + p.Summary
			}
		}
		if got != c.want {
			t.Errorf("after the loss of %s the nodes say %q, want %q", name, got, c.want)
		}
	}
}

// TestGatewayOfNewMachine: a slow clone raises no alarm about the gateway that follows it. One that stays away does.
func TestGatewayOfNewMachine(t *testing.T) {
	elsewhere, own := view.Gateway{Name: "gateway-db1", Address: "192.0.2.1"}, view.Gateway{Name: "gateway-db2", Address: "172.18.0.3"}
	var machines map[string]cluster.Member // unknown until the node has joined
	linked, isRedundant, now := []view.Gateway{elsewhere}, false, time.Now()
	w := Watcher{
		StateDir: t.TempDir(), Expected: true, Serves: func(context.Context) bool { return false }, Report: func(cluster.Problems) {},
		Absent: func() []cluster.NodeName { return nil }, Machines: func() map[string]cluster.Member { return machines },
		Linked: func() []view.Gateway { return linked }, Redundant: func() bool { return isRedundant },
	}
	expect := func(when string, after time.Duration, want cluster.ProblemCode) {
		t.Helper()
		w.step(t.Context(), now)
		now = now.Add(after)
		w.step(t.Context(), now)
		if got := w.reported.Trouble().Code; got != want {
			t.Fatalf("%s: got %q, want %q", when, got, want)
		}
	}
	expect("before it joins", time.Minute, "")
	machines = map[string]cluster.Member{elsewhere.Address: {Name: "db1"}}
	expect("while it clones", time.Hour, "")
	isRedundant = true
	expect("while deploy starts the gateway", patience-time.Second, "")
	expect("if that does not come", time.Second, cluster.ProblemGatewayGone)
	isRedundant = false
	expect("if a node fails too", time.Minute, cluster.ProblemGatewayGone)
	linked = append(linked, own)
	expect("once it has come", time.Minute, "")
	linked = linked[:1]
	expect("if it goes, even without redundancy", patience, cluster.ProblemGatewayGone)
}

func TestRefusedClients(t *testing.T) {
	s := newStory(t)
	db := named("db")
	db[0].Path = view.GatewayPath{Port: 5432, Failure: "un\x1breachable", FailingMS: patience.Milliseconds() - 1}
	s.pass(time.Second, db, "")
	db[0].Path.FailingMS++
	s.pass(time.Second, db, "critical: new clients of the gateway db cannot connect: un?reachable")

	db[0].Path = view.GatewayPath{Port: 5432}
	closed := errors.New("i/o timeout")
	s.Entries[0].recordPort(s.Now, closed)
	s.pass(time.Hour, db, "") // it may never have been open to the nodes
	s.Entries[0].recordPort(s.Now, nil)
	s.Entries[0].recordPort(s.Now, closed)
	s.pass(patience, db, "Open its port 5432")
}

// TestWatcher: the roster outlasts the node, and clients that get in overrule a port that is closed to the node.
func TestWatcher(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	linked := []view.Gateway{{Name: "db", Address: "127.0.0.1", Path: view.GatewayPath{Port: ln.Addr().(*net.TCPAddr).Port}}}
	var problems cluster.Problems
	template := Watcher{
		StateDir: t.TempDir(), Linked: func() []view.Gateway { return linked }, Serves: func(context.Context) bool { return true },
		Machines: func() map[string]cluster.Member { return nil },
		Absent:   func() []cluster.NodeName { return nil }, Report: func(l cluster.Problems) { problems = l },
	}
	w, now := template, time.Now()
	expect := func(want cluster.ProblemCode) {
		t.Helper()
		now = now.Add(patience)
		w.step(t.Context(), now)
		if problems.Trouble().Code != want {
			t.Fatalf("the problems are %v, want %q", problems, want)
		}
	}
	expect("")
	_ = ln.Close()
	expect("")
	expect("clients_refused")
	linked[0].Path.Logins++
	expect("")

	w, linked = template, nil
	w.load()
	expect("")
	expect("gateway_gone")
}
