// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent/form"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/fsm"
)

// How a node with an empty state directory gets its first raft state.
//
// There is no raft yet through which the nodes could agree. So each sends the others an "offer": its identity, its
// settings, whether it has data, and a random part of the cluster's secret seed. Once all have the same offers, each
// computes the same first state, the "genesis". A peer that is in a cluster already answers an offer with that
// cluster's genesis, and the node then joins it.
//
// An offer is durable before it is sent. The peers may form the cluster with it while this node is down, and after a
// restart it must still be the node that they have counted on.
//
// The volume may hold the data of a single server, which Options.Old describes. A new cluster then begins with that
// data, which is called adopting it (PROTOCOL 9.2, 9.3).

// errNotFormed stops a node after PGQUORUM_BOOTSTRAP_TIMEOUT.
var errNotFormed = errors.New("the cluster was not formed in time (PGQUORUM_BOOTSTRAP_TIMEOUT)")

const withdrawn = "pgquorum leave has run here: take pgquorum out of the project, or restart this container"

// The reason why bootstrap waits is logged when it changes, and periodically.
const (
	waitLogInterval    = time.Minute
	waitLogMinInterval = 5 * time.Second // reasons come and go while containers start
)

// bootstrap returns when this node has raft state: at once after a restart, otherwise when every listed peer has made
// its offer or an existing cluster has answered. stopped reports a stop request before that. n.entry.begin fails if
// `pgquorum leave` has come first, after which the node must enter no cluster.
func (n *node) bootstrap(ctx context.Context) (stopped bool, err error) {
	if n.growth().Grows() && !raft.Exists(n.raftDir()) {
		return n.grow(ctx)
	}
	if n.growth().Grows() {
		if err := n.finishGrowth(ctx); err != nil {
			return false, err
		}
	}
	if stopped, err := n.mount.await(ctx); stopped || err != nil {
		return stopped, err
	}
	if raft.Exists(n.raftDir()) {
		return false, nil
	}
	return n.formOrJoin(ctx)
}

// formOrJoin is for a node without raft state.
func (n *node) formOrJoin(ctx context.Context) (stopped bool, err error) {
	if n.inPlace != nil && n.opt.Config.AdoptChecksums && fsinfo.HasEntry(filepath.Join(n.opt.Postgres.DataDir, "PG_VERSION")) {
		if stopped, err := n.adoption.enableChecksums(ctx); stopped || err != nil {
			return stopped, err
		}
	}
	if g, err := n.files.genesis(); err == nil { // the last start ended between writing this file and raft's state
		if !n.entry.begin() {
			return true, nil
		}
		return n.applyGenesis(ctx, g)
	}
	if n.follower != nil {
		// A node of a standby cluster stays here until the promotion, or until it finds a cluster that exists already.
		found, stopped, err := n.followSource(ctx)
		if stopped || err != nil {
			return stopped, err
		}
		if found != nil {
			return n.enter(ctx, found)
		}
	}
	offer, err := n.makeOffer(ctx)
	if err != nil {
		return false, err
	}
	if offer.Waits != "" && n.inPlace != nil {
		return false, errors.New(offer.Waits)
	}
	if n.mayRestoreEarly(offer) {
		n.earlyRestore = beginEarlyRestore(ctx, n.server.restoreSteps(), n.log)
	}
	stopped, err = n.exchangeOffers(ctx, offer)
	if stopped || err != nil {
		n.earlyRestore.abandon()
	}
	return stopped, err
}

// enter stores a genesis, and applies it.
func (n *node) enter(ctx context.Context, r *form.Formation) (stopped bool, err error) {
	isFounder := r.State != nil && r.State.Founder == n.opt.Agent.Self
	if !isFounder && n.earlyRestore != nil {
		n.log.Info("no backup is restored, because this node belongs to an existing cluster")
		n.earlyRestore.abandon()
	}
	c := r.Genesis()
	g := genesisFile{ClusterID: c.ClusterID, State: c.State}
	if err := n.files.saveGenesis(g); err != nil {
		return false, err
	}
	return n.applyGenesis(ctx, g)
}

func (e formationEvent) applyTo(f *form.Former) {
	if e.gone != 0 {
		f.RemovePeer(e.gone)
	} else {
		f.Received(e.env)
	}
}

// exchangeOffers exchanges offers until there is a genesis, and applies it.
func (n *node) exchangeOffers(ctx context.Context, offer cluster.Offer) (stopped bool, err error) {
	f := form.New(offer, Now(), n.opt.Config.BootstrapTimeout)
	f.Unreachable = n.opt.Config.InPlace
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	again := time.NewTicker(adoptionRetryInterval)
	defer again.Stop()
	var logged waitLog
	witnessed := false // this is the witness of a standby cluster, which may last for any time
	for {
		r, why := f.Result(), f.WaitReason(n.missingOffers())
		if r != nil {
			why = n.joinBlocker(r, offer) // data on this volume may keep it from joining
		}
		if r != nil && why == "" {
			if n.entry.begin() {
				return n.enter(ctx, r)
			}
			why = "form a cluster: " + withdrawn
		}
		reason := waitReason{why: why, inactive: r != nil}.asWitness(n.opt.Agent.Witness, f.Offers())
		n.reportWaiting(&logged, reason)
		if witnessed = witnessed || reason.witnessed != nil; !witnessed && f.TimedOut(Now()) {
			return false, fmt.Errorf("%w after %s: %s", errNotFormed, n.opt.Config.BootstrapTimeout, f.WaitReason(n.missingOffers()))
		}
		select {
		case <-ctx.Done():
			return true, nil
		case <-n.opt.Stop:
			return true, nil
		case err := <-n.fatal:
			return false, err
		case <-tick.C:
			n.sendOffer(f)
		case <-again.C:
			// What kept the data from being offered may be over, as when the old server has stopped. Old.Waits is
			// the exception: it needs an operator, and a restart.
			if offer.Waits != "" && n.opt.Old.Waits == "" {
				if offer, err = n.makeOffer(ctx); err != nil {
					return false, err
				}
				f.ReplaceOffer(offer)
			}
		case e := <-n.links.formationEvents:
			e.applyTo(f)
		}
	}
}

func (n *node) sendOffer(f *form.Former) {
	var linked []cluster.NodeName
	for _, l := range n.tr.Load().Links() {
		linked = append(linked, l.Peer.Name)
	}
	env, to, due := f.Offer(Now(), linked...)
	if !due {
		return
	}
	for _, name := range to {
		n.tr.Load().SendName(name, env.Encode())
	}
}

// waitReason is what a node outside any cluster waits for. An inactive node takes no part in bootstrap.
type waitReason struct {
	why       string
	inactive  bool
	witnessed []cluster.Offer // of the standby cluster whose witness it is
}

// asWitness returns the reason of a standby cluster's witness, which has nothing to do until the promotion, or else r.
func (r waitReason) asWitness(isWitness bool, offers []cluster.Offer) waitReason {
	if !isWitness || r.inactive || !slices.ContainsFunc(offers, func(o cluster.Offer) bool { return o.Follow != nil && !o.Follow.Promoted }) {
		return r
	}
	return waitReason{why: followsSource, witnessed: offers}
}

// waitLog is the last waitReason that was logged.
type waitLog struct {
	why string
	at  time.Duration
}

// reportWaiting publishes what the node waits for, and logs it.
func (n *node) reportWaiting(last *waitLog, reason waitReason) {
	n.forming.Store(&reason)
	now, why := Now(), reason.why
	if (why != last.why && now > last.at+waitLogMinInterval) || now > last.at+waitLogInterval {
		last.why, last.at = why, now
		n.log.Info("formation", "reason", why)
	}
}

// applyGenesis makes this node a part of the cluster.
func (n *node) applyGenesis(ctx context.Context, g genesisFile) (stopped bool, err error) {
	if stopped := n.adopt(ctx, g.isNewCluster()); stopped {
		return true, nil
	}
	// A "guard" is files in the replaced server's data directory with which its image creates no empty database there.
	if guard := n.opt.Old.Guard; guard != nil {
		if err := guard(); err != nil {
			return false, err
		}
	}
	return false, n.createRaftState(g)
}

// createRaftState creates the raft state for a genesis, or an empty one for a node that joins.
func (n *node) createRaftState(g genesisFile) error {
	w := raft.WALOptions{Dir: n.raftDir(), ID: uint64(n.opt.Agent.Self), Logger: n.log}
	n.mount.entering()
	n.clusterID.Store(&g.ClusterID)
	n.forming.Store(nil)
	if len(g.State) == 0 || n.opt.Agent.Learner { // a learner never votes, so it always joins
		n.log.Info("joining a cluster", "cluster", g.ClusterID)
		return raft.CreateEmpty(w)
	}
	s, err := cluster.DecodeState(g.State)
	if err != nil {
		return err
	}
	voters := make([]uint64, 0, len(s.Members))
	for _, v := range s.Voters() {
		voters = append(voters, uint64(v))
	}
	n.log.Info("forming a cluster", "cluster", g.ClusterID, "founder", string(s.NameOf(s.Founder)))
	return raft.CreateGenesis(w, voters, fsm.Join(g.State, g.Store))
}

// makeOffer creates this node's bootstrap offer. It is durable before it is sent.
func (n *node) makeOffer(ctx context.Context) (cluster.Offer, error) {
	d, err := n.pg.Disk(ctx)
	if err != nil {
		return cluster.Offer{}, err
	}
	o := n.baseOffer()
	o.Seed = n.files.seed()
	if n.follower != nil {
		return n.promotedOffer(ctx, o)
	}
	o.Waits = n.adoptionBlocker(ctx) // Waits is why no cluster may form with this node yet
	if o.Waits != "" {
		return o, nil // peers do not count such an offer, so it need not be durable
	}
	switch d.Kind {
	case pgctl.Present:
		o.HasData, o.System = true, d.Control.SystemID
	case pgctl.Foreign, pgctl.Incomplete:
		o.Waits = "its data directory " + n.opt.Postgres.DataDir + " cannot be used: " + d.Why
		return o, nil
	case pgctl.Empty, pgctl.Interrupted:
		o.Waits = n.opt.Old.Missing // set if the volume has had a database, which an empty one must not replace
		if o.Waits != "" {
			return o, nil
		}
		if n.opt.Config.Adopt && n.opt.Old.Adopt == "" { // a wrong path must not become an empty database
			o.Waits = noOldData
			return o, nil
		}
		o.HasData, o.System = n.opt.Old.Adopt != "", n.opt.Old.System
	}
	return o, n.files.saveOffer(o)
}

// baseOffer is the part of an offer that does not depend on the volume.
func (n *node) baseOffer() cluster.Offer {
	a := &n.opt.Agent
	return cluster.Offer{Name: a.Name, Inc: a.Self, Witness: a.Witness, Learner: a.Learner, Priority: a.Priority, Settings: n.opt.Formed, Program: a.Program}
}

// missingOffers returns, for each peer, why its offer may be missing.
func (n *node) missingOffers() map[cluster.NodeName]string {
	tr := n.tr.Load()
	why := tr.Unreached()
	for _, l := range tr.Links() {
		if l.Dialled {
			why[l.Peer.Name] = "it is reachable, but not ready yet"
		}
	}
	return why
}

// answerOffer tells a bootstrapping node that the cluster exists already.
func (n *node) answerOffer(to cluster.NodeName, o cluster.Offer) {
	g, err := n.files.genesis()
	if err != nil || n.mount.endsCluster() {
		return
	}
	c := cluster.GenesisCopy{ClusterID: g.ClusterID, State: g.State}.For(o.Inc)
	if s := n.fsm.State(); s != nil {
		c.System = s.System
	}
	env := cluster.Envelope{ClusterID: g.ClusterID, From: n.opt.Agent.Self, Boot: n.opt.Agent.Boot, Genesis: c}
	n.tr.Load().SendName(to, env.Encode())
}
