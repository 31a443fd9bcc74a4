// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/raft/fsm"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// TestEvidence: only the end of a link that we dialled, by the kernel, to PID 1 of a container, at an address that both
// ends agree about, with a redial that is refused or finds another boot, proves that a node is dead (PROTOCOL 6.2,
// 6.3).
func TestEvidence(t *testing.T) {
	boot := cluster.Boot{Number: 3, ID: 7}
	dead := transport.LinkDown{
		Peer: transport.Hello{Name: "a", Node: 1, Boot: boot, PID1: true, HeldTwice: true}, Dialled: true,
		Cause: transport.CauseEOF, Redial: transport.RedialRefused, AddressesAgree: true,
	}
	changed := func(f func(*transport.LinkDown)) transport.LinkDown {
		e := dead
		f(&e)
		return e
	}
	for what, e := range map[string]transport.LinkDown{
		"EOF":                      dead,
		"reset":                    changed(func(e *transport.LinkDown) { e.Cause = transport.CauseReset }),
		"another boot answers":     changed(func(e *transport.LinkDown) { e.Redial = transport.RedialOtherBoot }),
		"the socket was held once": changed(func(e *transport.LinkDown) { e.Peer.HeldTwice = false }),
	} {
		if got := deathEvidence(e); got == nil || !got.About(1, boot) || got.HeldTwice != e.Peer.HeldTwice {
			t.Errorf("%s: evidence %+v", what, got)
		}
	}
	for what, e := range map[string]transport.LinkDown{
		"not PID 1":           changed(func(e *transport.LinkDown) { e.Peer.PID1 = false }),
		"addresses disagree":  changed(func(e *transport.LinkDown) { e.AddressesAgree = false }),
		"time-out":            changed(func(e *transport.LinkDown) { e.Cause = transport.CauseTimeout }),
		"closed by its code":  changed(func(e *transport.LinkDown) { e.Cause = transport.CauseClosed }),
		"our own close":       changed(func(e *transport.LinkDown) { e.Cause = transport.CauseLocal }),
		"goodbye":             changed(func(e *transport.LinkDown) { e.Cause = transport.CauseGoodbye }),
		"the same boot":       changed(func(e *transport.LinkDown) { e.Redial = transport.RedialSameBoot }),
		"a redial in vain":    changed(func(e *transport.LinkDown) { e.Redial = transport.RedialNoAnswer }),
		"no redial":           changed(func(e *transport.LinkDown) { e.Redial = transport.RedialNotTried }),
		"a link that came in": changed(func(e *transport.LinkDown) { e.Dialled = false }),
	} {
		if got := deathEvidence(e); got != nil {
			t.Errorf("%s is evidence: %+v", what, got)
		}
	}
}

// TestSourceAddrs: a standby connects from the source address of its node's links, for a while after the last one too.
// Outbound links do not count.
func TestSourceAddrs(t *testing.T) {
	link := func(address string, dialled bool) transport.LinkInfo {
		return transport.LinkInfo{RemoteAddress: address, Dialled: dialled}
	}
	a := sourceAddrs{}
	for _, c := range []struct {
		at   time.Duration
		up   []transport.LinkInfo
		want string
	}{
		{0, nil, "[]"},
		{0, []transport.LinkInfo{link("10.0.0.3:4711", false), link("10.0.0.9:7432", true)}, "[10.0.0.3]"},
		{time.Second, []transport.LinkInfo{link("[::ffff:10.0.0.3]:4712", false), link("[fe80::2%eth0]:1", false), link("[2001:db8::2]:1", false)}, "[10.0.0.3 2001:db8::2 fe80::2]"},
		{2 * time.Second, []transport.LinkInfo{link("10.0.0.4:1", false)}, "[10.0.0.3 10.0.0.4 2001:db8::2 fe80::2]"}, // moved
		{sourceAddrTTL + 1500*time.Millisecond, nil, "[10.0.0.4]"},
	} {
		if got := fmt.Sprint(a.refresh(c.up, c.at)); got != c.want {
			t.Errorf("after %s: %s, want %s", c.at, got, c.want)
		}
	}
}

// nopShell ignores the agent's actions.
type nopShell struct{ agent.Shell }

func (nopShell) Send(cluster.Incarnation, cluster.Envelope, bool) {}
func (nopShell) Calm(bool)                                        {}
func (nopShell) Service(view.Service)                             {}

// runningMember is node 1 of the cluster "ours", with a loop that runs.
func runningMember(t *testing.T) *node {
	t.Helper()
	id := "ours"
	n := &node{opt: Options{Agent: agent.Options{Self: 1}}, log: slog.New(slog.DiscardHandler)}
	n.clusterID.Store(&id)
	n.links = newLinks(n)
	n.loop = agent.NewLoop(agent.LoopOptions{Machine: agent.Options{Self: 1}, Shell: nopShell{}, Clock: Now, Log: n.log})
	n.links.attach(n.loop)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan int, 1)
	go func() { done <- n.loop.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		n.loop.Post(agent.StopRequested{}) // nothing is formed: it leaves
		<-done
	})
	return n
}

// startTransport is the transport of a node that dials these peers, and asks accept about each link.
func startTransport(t *testing.T, self transport.Hello, accept func(transport.Hello) error, peers ...transport.Peer) *transport.Transport {
	t.Helper()
	id, err := certs.Key{Clean: []byte("a secret that is stretched elsewhere")}.Member(self.Name)
	if err != nil {
		t.Fatal(err)
	}
	tr, err := transport.New(transport.Options{
		Self: self.Name, Listen: "127.0.0.1:0", Peers: func() []transport.Peer { return peers }, ServerTLS: id.ServerTLS(), ClientTLS: id.ClientTLS(""),
		Hello: func() transport.Hello { return self }, Accept: accept, Handler: nopHandler{}, Logger: slog.New(slog.DiscardHandler),
		Silence: time.Hour, // a busy machine ends no link
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tr.Close(false) })
	return tr
}

// nopHandler ignores transport events.
type nopHandler struct{}

func (nopHandler) LinkUp(transport.LinkUp)             {}
func (nopHandler) LinkDown(transport.LinkDown)         {}
func (nopHandler) HelloChanged(transport.HelloChanged) {}
func (nopHandler) Message(transport.Message)           {}

// TestPeersToDial: a node dials the peers in its PGQUORUM_PEERS, the members, and newcomers that may join, at their
// advertised addresses, but no removed node (PROTOCOL 9.13).
func TestPeersToDial(t *testing.T) {
	n := runningMember(t)
	n.opt.Config.Self = config.Peer{Name: "a", Host: "a.lan", Port: 7432}
	n.opt.Config.Members = []config.Peer{n.opt.Config.Self, {Name: "b", Host: "b.lan", Port: 7000}}
	n.fsm.Changed = func(fsm.Change) error { return nil }
	for name, address := range map[cluster.NodeName]string{"b": "elsewhere:1", "d": "10.0.0.4:7432", "e": "e:7432", "f": "f.lan:7433", "g": "nonsense"} {
		n.links.recordAddress(transport.Hello{Name: name, Address: address})
	}
	dials := func(names ...cluster.NameRequest) string {
		t.Helper()
		s := cluster.State{Level: 1, Members: []cluster.Member{{Inc: 1, Name: "a"}, {Inc: 2, Name: "b"}, {Inc: 3, Name: "c"}, {Inc: 4, Name: "d"}}, Names: names}
		if err := n.fsm.Restore(1, s.Encode()); err != nil {
			t.Fatal(err)
		}
		var all []string
		for _, p := range n.links.peers() {
			all = append(all, fmt.Sprintf("%s=%s:%d", p.Name, p.Host, p.Port))
		}
		slices.Sort(all)
		return strings.Join(all, " ")
	}
	const members = "a=a.lan:7432 b=b.lan:7000 c=c:7432 d=10.0.0.4:7432"
	if got := dials(); got != members {
		t.Errorf("at first: %s", got)
	}
	if got := dials(cluster.NameRequest{Name: "f"}, cluster.NameRequest{Name: "g"}); got != members+" f=f.lan:7433" {
		t.Errorf("after an add: %s", got)
	}
	if got := dials(cluster.NameRequest{Name: "b", Out: true}, cluster.NameRequest{Name: "f", Out: true}); got != members {
		t.Errorf("while a member leaves: %s", got)
	}
	n.opt.Config.Members = append(n.opt.Config.Members, config.Peer{Name: "x", Host: "x", Port: 1})
	if got := dials(cluster.NameRequest{Name: "x", Out: true}); got != members {
		t.Errorf("one that is listed and removed: %s", got)
	}
}

// TestJoinerDialsBack: a node that lists only itself dials the peers that have dialled it, once it joins their cluster
// (PROTOCOL 9.5).
func TestJoinerDialsBack(t *testing.T) {
	n := runningMember(t)
	n.links.recordAddress(transport.Hello{Name: "b", Address: "b.lan:7000"})
	if got, want := n.links.peers(), []transport.Peer{{Name: "b", Host: "b.lan", Port: 7000}}; !slices.Equal(got, want) {
		t.Errorf("while it joins, it dials %v, want %v", got, want)
	}
	n.clusterID.Store(new(""))
	if got := n.links.peers(); len(got) > 0 {
		t.Errorf("outside any cluster, it dials %v", got)
	}
}

// TestWhoMayJoin: a node asks to join only for itself, and under a name that is free to it (PROTOCOL 9.12, 9.13).
func TestWhoMayJoin(t *testing.T) {
	n := runningMember(t)
	n.opt.Config.Members = []config.Peer{{Name: "listed"}, {Name: "gone"}}
	n.fsm.Changed = func(fsm.Change) error { return nil }
	s := cluster.State{Level: 1, Members: []cluster.Member{{Inc: 1, Name: "a"}}, Names: []cluster.NameRequest{{Name: "gone", Out: true}, {Name: "added"}}}
	if err := n.fsm.Restore(1, s.Encode()); err != nil {
		t.Fatal(err)
	}
	for name, may := range map[cluster.NodeName]bool{"listed": true, "a": true, "added": true, "gone": false, "stranger": false} {
		from := transport.Hello{Name: name, Node: 7}
		if got := n.links.mayJoin(from, cluster.Member{Inc: 7, Name: name}); got != may {
			t.Errorf("%s may join: %v", name, got)
		}
		if n.links.mayJoin(from, cluster.Member{Inc: 8, Name: name}) || n.links.mayJoin(from, cluster.Member{Inc: 7, Name: "a"}) && name != "a" {
			t.Errorf("%s asks for another", name)
		}
	}
}
