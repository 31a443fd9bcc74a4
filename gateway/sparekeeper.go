// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// A "spare" is a session's second connection, which logs in at a standby ahead of its promotion (spare.go). This file
// follows the nodes' reports: it starts a set of spares for each standby that may be promoted, and ends it when that no
// longer holds. A "plan" stands for an announced switchover. Without one, spares are "standing": they wait for a
// failover, and give way to "readers", the clients of the read port, when the standby is short of connections or
// memory.

// spareKeeper has a spareSet at each server that the machine names. Gateway.mu guards it.
type spareKeeper struct {
	g     *Gateway
	sets  map[cluster.NodeName]*spareSet
	plan  *switchoverPlan // of the latest switchover; nil: none
	times spareTimes      // constant
}

// review closes the sets that are of no more use, and starts new ones.
func (k *spareKeeper) review() {
	for node, s := range k.sets {
		if !k.g.m.KeepsSpares(s.at) {
			s.cancel()
			s.dropAll()
			delete(k.sets, node)
		}
	}
	for _, at := range k.g.m.SpareServers() {
		if l := k.g.links[at.Link]; l != nil && k.sets[at.Node] == nil {
			ctx, cancel := context.WithCancel(k.g.linkCtx)
			s := &spareSet{g: k.g, at: at, link: l, cancel: cancel, wake: make(chan struct{}, 1), idle: map[*clientSession]*spare{}}
			k.sets[at.Node] = s
			go s.run(ctx)
		}
	}
	k.reviewPlan()
}

// reviewPlan drops the plan of a switchover that is over or has another target, and makes one for an announced
// switchover. The nodes are told at once, because the primary waits for the plan's sessions.
func (k *spareKeeper) reviewPlan() {
	at, announced := k.g.m.SpareServer()
	if p := k.plan; p != nil && (!k.g.m.switchesTo(p.at) || (announced && at != p.at)) {
		k.plan = nil
		k.g.reportStats()
	}
	if s := k.sets[at.Node]; k.plan == nil && announced && s != nil {
		k.plan = &switchoverPlan{at: at, began: time.Now(), left: len(k.g.sessions)}
		k.g.reportStats()
		notify(s.wake)
	}
}

// planAt returns the switchover that has this target, or nil.
func (k *spareKeeper) planAt(node cluster.NodeName) *switchoverPlan {
	if k.plan == nil || k.plan.at.Node != node {
		return nil
	}
	return k.plan
}

// serversOf returns where a session has spares.
func (k *spareKeeper) serversOf(cs *clientSession) (all []Target) {
	for _, s := range k.sets {
		if s.idle[cs] != nil {
			all = append(all, s.at)
		}
	}
	return all
}

// take removes a session's spare at a server from its set. It returns nil if there is none.
func (k *spareKeeper) take(cs *clientSession, to Target) *spare {
	s := k.sets[to.Node]
	if s == nil || s.at.Link != to.Link {
		return nil
	}
	defer delete(s.idle, cs)
	return s.idle[cs]
}

// retire closes the spares of a session that has ended.
func (k *spareKeeper) retire(cs *clientSession) {
	for _, s := range k.sets {
		s.retire(cs)
	}
}

// giveWay closes the standing spares that exceed a standby's budget, beside this gateway's readers.
func (k *spareKeeper) giveWay(node cluster.NodeName) {
	s := k.sets[node]
	if s == nil || len(s.idle) == 0 || k.planAt(node) != nil || !k.g.m.stillServes(s.at) {
		return
	}
	readers, _ := k.g.m.readersAt(node)
	for cs := range s.idle {
		if len(s.idle)+readers <= s.budget {
			return
		}
		s.drop(cs)
	}
}

// lacking counts the sessions that cannot get all their standing spares, by the reason. It leaves out those that only wait
// for their turn, and returns nil if none is left.
func (k *spareKeeper) lacking() map[string]int {
	g := k.g
	_, serves := g.m.primary()
	if !g.opt.Spares || !serves || len(g.m.known) == 1 { // a single node has no failover
		return nil
	}
	servers, settled := g.m.SpareServers(), time.Since(g.primarySince) >= k.times.settle
	reason := func(cs *clientSession) string {
		switch {
		case cs.port != ToPrimary:
			return ""
		case cs.loadsLibraries:
			return view.NoSparesCodeAtLogin
		case len(servers) == 0 && settled:
			return view.NoSparesStandby
		}
		for _, at := range servers {
			if s := k.sets[at.Node]; s != nil && s.idle[cs] == nil && s.lacks[cs] != "" {
				return s.lacks[cs]
			}
		}
		return ""
	}
	var counts map[string]int
	for _, cs := range g.sessions {
		if why := reason(cs); why != "" {
			if counts == nil {
				counts = map[string]int{}
			}
			counts[why]++
		}
	}
	return counts
}

// openFiles counts the sockets of sessions and their spares.
func (k *spareKeeper) openFiles() int {
	n := len(k.g.sessions) + len(k.g.conns)
	for _, s := range k.sets {
		n += len(s.idle)
	}
	return n
}
