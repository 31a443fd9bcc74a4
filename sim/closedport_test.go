// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// portWorld is a cluster whose nodes try each other's ports, as the shell of a real node does.
type portWorld struct {
	*World
	t       *testing.T
	primary *node // at the start
	epoch   cluster.Epoch

	// gateways are the reports of the gateways, given the primary of the moment.
	gateways []func(primary *node) view.GatewayPath
}

func newPortWorld(t *testing.T, opt Options) *portWorld {
	opt.Seed, opt.Data = max(*flagSeed, 1), 3-opt.Witnesses
	w := &portWorld{World: newWorld(t, opt), t: t}
	w.startAll()
	healthy(t, w.World, 30*time.Second)
	w.pass(3 * time.Second)
	w.primary, w.epoch = w.serving(), w.check.newest.Epoch().Epoch
	w.gateways = append(w.gateways, w.pathFromOutside)
	w.tryPorts()
	return w
}

// pathFromOutside is the report of a gateway that a firewall treats like the other nodes.
func (w *portWorld) pathFromOutside(primary *node) view.GatewayPath {
	if w.net.closed[w.standbyOf(primary).idx][primary.idx] {
		return unreachablePath(primary)
	}
	return workingPath(primary)
}

func workingPath(*node) view.GatewayPath { return view.GatewayPath{Port: pgPort} }

func unreachablePath(primary *node) view.GatewayPath {
	return view.GatewayPath{Port: pgPort, Failure: "unreachable", Unreachable: primary.name}
}

func (w *portWorld) standbyOf(n *node) *node { return w.nodes[(n.idx+1)%w.opt.Data] }

func (w *portWorld) tryPorts() {
	w.after(5*time.Second, w.tryPorts)
	var gateways []view.Gateway
	primary := w.serving()
	for _, path := range w.gateways {
		if primary != nil {
			gateways = append(gateways, view.Gateway{Path: path(primary)})
		}
	}
	for _, from := range w.nodes {
		if from.life == nil || from.witness {
			continue
		}
		seen := agent.PortsSeen{Gateways: gateways}
		for _, port := range from.life.m.PortsToTry(gateways) {
			to := w.nodeNamed(string(w.check.newest.NameOf(port.Node)))
			if to.life != nil && to.life.pg != nil && !w.net.closed[from.idx][to.idx] {
				seen.Open = append(seen.Open, port.Node)
			} else {
				seen.Closed = append(seen.Closed, port.Node)
			}
		}
		from.life.post(seen)
	}
}

// closePort refuses new connections from the other nodes.
func (w *portWorld) closePort(n *node) {
	for _, from := range w.nodes {
		w.net.closed[from.idx][n.idx] = from != n
	}
}

// cutOff also ends the replication connections that are open.
func (w *portWorld) cutOff(n *node) {
	w.closePort(n)
	for _, s := range slices.Clone(n.life.pg.senders) {
		s.close()
	}
}

func (w *portWorld) pass(d time.Duration) {
	w.t.Helper()
	err := w.Run(d)
	if err != nil {
		w.t.Fatalf("%v\n%s", err, w.Summary())
	}
}

// expect checks the number of elections so far, and a part of the problem of a node's port. "" expects no problem.
func (w *portWorld) expect(elections int, n *node, problem string) {
	w.t.Helper()
	held := int(w.check.newest.Epoch().Epoch - w.epoch)
	said := n.life.m.Status().Problems.With("port_closed").Trouble().String()
	if held != elections || !strings.Contains(said, problem) || (problem == "" && said != "") {
		w.t.Fatalf("%d elections, and %s says %q; want %d and %q\n%s", held, n.name, said, elections, problem, w.Summary())
	}
}

const portIsClosed = "the other nodes cannot connect"

func TestClosedPrimaryHandsOver(t *testing.T) {
	closePrimary := func(w *portWorld) { w.closePort(w.primary) }
	for name, c := range map[string]struct {
		opt   Options
		fault func(*portWorld)
	}{
		"streams go on":   {Options{Clients: 4}, closePrimary},
		"async":           {Options{Clients: 4, Mode: cluster.ModeAsync}, closePrimary},
		"unlogged tables": {Options{Clients: 4, UnloggedCopy: time.Second}, closePrimary},
		"with a witness":  {Options{Clients: 4, Witnesses: 1}, closePrimary},
		"no gateways":     {Options{Clients: 4}, func(w *portWorld) { w.gateways = nil; w.closePort(w.primary) }},
		"a standby too":   {Options{Clients: 4}, func(w *portWorld) { w.closePort(w.primary); w.closePort(w.standbyOf(w.primary)) }},
		// Without clients, because a commit that waits would have the raft leader open the election.
		"streams end":                        {Options{}, func(w *portWorld) { w.cutOff(w.primary) }},
		"streams end beside unlogged tables": {Options{UnloggedCopy: time.Second}, func(w *portWorld) { w.cutOff(w.primary) }},
	} {
		t.Run(name, func(t *testing.T) {
			w := newPortWorld(t, c.opt)
			c.fault(w)
			w.pass(29 * time.Second)
			w.expect(0, w.primary, "")

			w.pass(20 * time.Second)
			next := w.serving()
			if next == nil || w.net.closed[w.standbyOf(next).idx][next.idx] || w.check.newest.ResignationBefore(w.epoch+1) != cluster.ResignationUnreachable {
				t.Fatalf("no node with an open port has taken over\n%s", w.Summary())
			}
			if name == "unlogged tables" && !hasCopy(w.World) {
				t.Error("they were not copied")
			}
			healthy(t, w.World, 30*time.Second)
			w.pass(time.Minute)
			w.expect(1, w.primary, portIsClosed)
			if status := w.primary.life.m.Status(); status.CandidatePenalty() == 0 {
				t.Error("the node with the closed port is as good a candidate as any")
			}

			w.net.heal()
			w.pass(10 * time.Second)
			w.expect(1, w.primary, "")
		})
	}
}

func TestClosedPrimaryStays(t *testing.T) {
	const noSuccessor = "no other node with an open port"
	addGateway := func(path view.GatewayPath) func(*portWorld) {
		return func(w *portWorld) {
			w.gateways = append(w.gateways, func(*node) view.GatewayPath { return path })
		}
	}
	for name, c := range map[string]struct {
		opt     Options
		besides func(*portWorld) // what differs from a primary whose port is closed to everybody
		problem string
	}{
		"all nodes have the fault": {problem: noSuccessor, besides: func(w *portWorld) {
			for _, n := range w.nodes {
				w.closePort(n)
			}
		}},
		"only the gateways fail": {besides: func(w *portWorld) {
			w.net.heal()
			w.gateways[0] = unreachablePath
		}},
		"only the peers fail":  {besides: func(w *portWorld) { w.gateways[0] = workingPath }},
		"one gateway connects": {besides: addGateway(view.GatewayPath{Port: pgPort})},
		"one peer connects": {besides: func(w *portWorld) {
			w.net.closed[w.standbyOf(w.standbyOf(w.primary)).idx][w.primary.idx] = false
		}},
		"max_connections is reached": {besides: func(w *portWorld) {
			w.net.heal()
			w.gateways[0] = func(*node) view.GatewayPath { return view.GatewayPath{Port: pgPort, Failure: "too many clients"} }
		}},
		"an overload fills the listen queue": {problem: portIsClosed, besides: func(w *portWorld) {
			w.net.closed[w.primary.idx][w.primary.idx] = true
		}},
		"paused": {problem: "paused", besides: func(w *portWorld) {
			w.primary.life.post(agent.Requested{Request: cluster.Request{ID: 1, Op: cluster.OpPause}})
		}},
		"a standby is down": {problem: noSuccessor, besides: func(w *portWorld) { w.standbyOf(w.primary).life.end(false) }},
		"no stream, and a closed standby could win": {problem: noSuccessor, besides: func(w *portWorld) {
			w.cutOff(w.primary)
			w.closePort(w.standbyOf(w.primary))
		}},
		"no stream in async mode": {opt: Options{Mode: cluster.ModeAsync}, problem: "A failover would lose any commits", besides: func(w *portWorld) {
			w.cutOff(w.primary)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newPortWorld(t, c.opt)
			w.closePort(w.primary)
			c.besides(w)
			w.pass(2 * time.Minute)
			w.expect(0, w.primary, c.problem)
		})
	}
}

// TestClosedPortFollowsThePrimary: a fault that strikes whichever node is the primary moves it twice, and then no more.
func TestClosedPortFollowsThePrimary(t *testing.T) {
	w := newPortWorld(t, Options{})
	for range 15 {
		w.net.heal()
		w.closePort(w.serving())
		w.pass(time.Minute)
	}
	w.expect(2, w.serving(), "the last two had the same fault")
}
