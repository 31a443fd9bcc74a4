// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/api/sql"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/follow"
	"github.com/pgquorum/pgquorum/node/operator"
)

// Package operator executes commands such as `pgquorum switchover`, and sees its node only through operator.Node, where
// these methods are documented. A node is either a member, with raft and an agent, or a node of a standby cluster,
// which only follows another site and has neither. n.standby is set in the second case, and then stands in for raft's
// state.

// operatorNode adapts a node to package operator.
type operatorNode struct{ apiNode }

// newOperator returns the service that executes commands. n.pg and n.mount must be set.
func newOperator(n *node) *operator.Service {
	a := n.opt.Agent
	o := operator.Options{
		Name: a.Name, Witness: a.Witness, InPlace: a.InPlace, DataDir: n.opt.Postgres.DataDir, BootID: a.Boot.ID, Node: operatorNode{apiNode{n}}, Config: n.pg,
		Process: nodeSecrets{n}, Departure: leaving{n},
		LoadBlocks: func(ctx context.Context, b cluster.Blocks) (int, error) { return n.server.cache.Load(ctx, b) },
	}
	if n.mount != nil {
		o.ChooseData = n.mount.choose
	}
	return operator.New(o)
}

func (o operatorNode) State() *cluster.State {
	if s := o.n.standby.Load(); s != nil {
		return s.state()
	}
	return o.n.fsm.State()
}

func (o operatorNode) View() *view.View {
	v := o.apiNode.View()
	if s := o.n.standby.Load(); s != nil {
		s.describeAsCluster(v)
	}
	return v
}

func (o operatorNode) Follower() *follow.Follower {
	if o.n.standby.Load() == nil {
		return nil
	}
	return o.n.follower
}

func (o operatorNode) PrepareDemotion(ctx context.Context, r cluster.Request) error {
	return o.n.demotion.prepare(ctx, r)
}

func (o operatorNode) Running() bool             { return o.n.links.loop() != nil }
func (o operatorNode) Submit(r cluster.Request)  { o.n.links.loop().Post(agent.Requested{Request: r}) }
func (o operatorNode) Propose(c cluster.Command) { o.n.shell.Propose(c) }
func (o operatorNode) ConfigChanged()            { o.n.wakeConfig() }

func (o operatorNode) Facts(ctx context.Context) status.Facts     { return o.n.facts(ctx) }
func (o operatorNode) Operation(id string) (sql.Operation, error) { return o.n.sqlServer.Operation(id) }

func (o operatorNode) Client(ctx context.Context, pid uint32) (status.Client, error) {
	return gatewayClients{o.n}.find(ctx, pid)
}

func (o operatorNode) MissedRules(ctx context.Context) []string {
	if o.n.clients == nil {
		return nil
	}
	o.n.clients.Refresh(ctx)
	return gatewayClients{o.n}.missedRules(o.n.gateways.Gateways())
}

func (o operatorNode) Send(to cluster.NodeName, env cluster.Envelope) (sent bool) {
	env.ClusterID, env.From, env.Boot = *o.n.clusterID.Load(), o.n.opt.Agent.Self, o.n.opt.Agent.Boot
	return o.n.tr.Load().SendName(to, env.Encode())
}

// Promote ends the following of a standby cluster, or with r.Check only previews that. On a node that was promoted
// before it succeeds, so the command can be repeated.
func (o operatorNode) Promote(ctx context.Context, r cluster.Request) (notes string, err error) {
	switch s := o.n.standby.Load(); {
	case s != nil && r.Check:
		return o.n.follower.Preview(ctx, s.offers)
	case s != nil:
		return o.n.follower.Promote(ctx, s.offers, r.MayLose)
	}
	if s := o.n.fsm.State(); s != nil && s.Demoted != nil {
		return "", errors.New("this cluster is being demoted: try again once pgquorum status shows a standby cluster")
	}
	if r.Check || o.n.shell == nil || !o.n.hasFollowed() { // an inactive node has no shell
		err = errors.New("this node follows no other server (pgquorum switchover NODE makes another node the primary)")
	} else if s, _ := o.n.follower.Status(); !s.Promoted && !o.Running() {
		err = errors.New("this node is starting or stopping: try again")
	}
	return "", err
}
