// SPDX-License-Identifier: Apache-2.0

package node

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// Each link between two nodes begins with a Hello, and this file decides whether the link may stay. TLS has already proved
// that the peer knows the cluster's secret. But it may run on the wrong volume: one of another cluster, of a removed
// member, or a copy or an old snapshot of a member's. Such a node has forgotten votes and WAL that the others rely on.
//
// An "incarnation" identifies a volume, and a "boot" one start of its node. A volume that does not list a boot which the
// cluster has registered is older than that start.

// hello describes this node to a peer. Needs is the oldest program that may join its cluster, Former lists the clusters
// from which that was recovered by `pgquorum recover`, and Demoted is the end of the volume's previous cluster.
func (n *node) hello() transport.Hello {
	var needs cluster.Program
	former := n.formerClusters
	if s := n.fsm.State(); s != nil {
		needs, former = s.Needs(), s.Former
	}
	keys := n.secrets.Current()
	return transport.Hello{
		Secret: keys.Members.Current.Fingerprint(), GatewayKey: keys.Gateways.Current.Fingerprint(),
		Name: n.opt.Agent.Name, Cluster: *n.clusterID.Load(), Node: n.opt.Agent.Self, Boot: n.opt.Agent.Boot, Boots: n.opt.Agent.Boots,
		HostBootID: n.opt.KernelBoot, PID1: n.opt.PID1, Program: n.opt.Agent.Program, Needs: needs, Former: former, Demoted: n.demotion.last,
		Address: net.JoinHostPort(n.opt.Config.Advertise, strconv.Itoa(n.opt.Config.Self.Port)), Reached: n.links.book.All(),
		DataMount: n.mount.report(), Machine: n.opt.Config.Machine,
	}
}

// acceptPeer refuses an old release before anything in its Hello takes effect (PROTOCOL 2.5.e).
func (n *node) acceptPeer(h transport.Hello) error {
	if err := h.CheckPeer(h.Name); err != nil {
		return err
	}
	return n.acceptLink(h)
}

// acceptLink rejects links from other clusters and from superseded boots (PROTOCOL 1.13).
func (n *node) acceptLink(h transport.Hello) error {
	if err := n.mount.checkPeer(h); err != nil {
		return err
	}
	if err := n.demotion.checkPeer(h, *n.clusterID.Load()); err != nil {
		return err
	}
	if slices.Contains(h.Former, *n.clusterID.Load()) { // an operator has recovered the peer from our cluster, without us
		return n.handleRecoveredPeer(h)
	}
	if ours := *n.clusterID.Load(); ours != "" && h.Cluster != "" && h.Cluster != ours {
		if s := n.fsm.State(); s != nil && slices.Contains(s.Former, h.Cluster) {
			return fmt.Errorf("%s belongs to the cluster from before the recovery: to bring it back, move its volume aside", h.Name)
		}
		return &transport.MismatchError{Mismatch: cluster.OtherCluster, Why: fmt.Sprintf(
			"%s belongs to cluster %s, and %s to %s: one of them has a volume from elsewhere", h.Name, h.Cluster, n.opt.Agent.Name, ours)}
	}
	if h.Node == n.opt.Agent.Self {
		return n.rejectCopiedVolume(h)
	}
	if err := n.opt.Agent.Program.Meets(h.Needs); err != nil { // this program is too old for the cluster's log (PROTOCOL 2.5.c)
		n.shell.Fatal(err)
		return err
	}
	if h.Removed { // the peer says that our volume was removed from the cluster
		n.links.post(agent.Removed{Why: h.Refused})
	}
	s := n.fsm.State()
	if s == nil {
		return nil
	}
	if err := h.Meets(s.Needs()); err != nil {
		return fmt.Errorf("%s: %w", h.Name, err)
	}
	me := s.Member(n.opt.Agent.Self)
	justStarted := me != nil && me.Boot != n.opt.Agent.Boot
	// Only a node that is up to date refuses a removed name: any other may have missed that it was added again.
	switch why, final := s.LinkRefusal(h.Name, h.Node, n.hasLeader.Load() && !justStarted); {
	case final:
		return &transport.RemovedError{Why: why}
	case why != "":
		return errors.New(why)
	}
	if !n.fsm.MayLink(h.Node, h.Boots) {
		return &transport.MismatchError{Mismatch: cluster.StalePeer, Why: fmt.Sprintf(
			"the volume of %s was rolled back or copied, and does not know of a start that came later: move it aside", h.Name)}
	}
	return nil
}

// rejectCopiedVolume rejects a peer with this node's incarnation. The original is the one whose name the cluster knows.
func (n *node) rejectCopiedVolume(h transport.Hello) error {
	e := &transport.MismatchError{Mismatch: cluster.StalePeer, Why: fmt.Sprintf(
		"%s and %s run on copies of one volume: move the copy aside", h.Name, n.opt.Agent.Name)}
	if s := n.fsm.State(); s != nil && s.NameOf(h.Node) == h.Name {
		e.Mismatch = cluster.StaleSelf
	}
	return e
}

// hideBootsIfRolledBack makes peers reject a volume that was rolled back, although its list of boots does not show it
// (PROTOCOL 1.13).
func (n *node) hideBootsIfRolledBack() error {
	old, err := n.files.rolledBack()
	if old {
		n.opt.Agent.Boots = nil
	}
	return err
}

func (n *node) refusedLinks() uint64 {
	if tr := n.tr.Load(); tr != nil {
		return tr.Refused()
	}
	return 0
}
