// SPDX-License-Identifier: Apache-2.0

package node

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/agent/form"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/follow"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/node/archive"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/raft"
)

// A standby cluster follows a server elsewhere, its "source", and accepts no writes. It runs no raft: its nodes stay in
// the first step of a bootstrap, in which they send each other "offers" that describe them. Here an offer carries the
// node's replication status, and keeps a cluster from forming. After `pgquorum promote`, each node makes a final offer
// with the end of its WAL, and they form an ordinary cluster on the most advanced copy (PROTOCOL 23).
//
// Package follow does the cloning and streaming. Commands, gateways and certificates expect a replicated state, so this
// file makes up a stand-in for it from the offers.

// followsSource is the Offer.Waits of a node of a standby cluster.
const followsSource = "it belongs to a standby cluster, which takes no writes until pgquorum promote"

var errTwoOrigins = errors.New("PGQUORUM_FOLLOW is set together with PGQUORUM_RESTORE or PGQUORUM_ADOPT: remove all but one")

// standbyCluster is what a node knows while it follows another server.
type standbyCluster struct {
	offers []cluster.Offer // its own first
	keys   *cluster.State  // only a seed, for certificates
	config *follow.Config
}

// state stands for the replicated state where commands need members and versions of the configuration.
func (s *standbyCluster) state() *cluster.State {
	state := &cluster.State{Level: cluster.Level, ConfigVersions: s.config.Versions()}
	for _, o := range s.offers {
		state.Members = append(state.Members, cluster.Member{Inc: o.Inc, Name: o.Name, Witness: o.Follow == nil, Program: o.Program})
	}
	return state
}

// describeAsCluster adds what the commands that change the configuration read of a cluster.
func (s *standbyCluster) describeAsCluster(v *view.View) {
	v.State = s.state()
	for i, o := range s.offers {
		seen := cluster.Status{Role: cluster.RoleDown}
		if o.Follow != nil && o.Follow.Replayed != 0 {
			seen.Role, seen.Config = cluster.RoleFollowing, o.Follow.Config
		}
		if i == 0 {
			v.Local = seen
		} else {
			v.Peers = append(v.Peers, view.Peer{Name: o.Name, Inc: o.Inc, Linked: true, Status: &seen})
		}
	}
}

// former is the cluster that was demoted, or "". Gateways that knew it route only to nodes that name it.
func (s *standbyCluster) former() (id string) {
	for _, o := range s.offers {
		if o.Follow != nil {
			id = cmp.Or(id, o.Follow.Former)
		}
	}
	return id
}

// openFollower sets n.follower if this node follows another server, or has done so (PROTOCOL 23.1).
func (n *node) openFollower(p *pgctl.Postgres) (err error) {
	cfg := &n.opt.Config
	// An empty address means that the node follows nothing from now on. It may still have done so before.
	address := cfg.Follow.Reveal()
	// Two sources of the first data conflict only on a volume that has never been a member's. demotion.last is set if
	// its last cluster has ended.
	if address != "" && (cfg.Restore != "" || cfg.Adopt) && !raft.Exists(n.raftDir()) && n.demotion.last == nil {
		if cfg.Adopt || fsinfo.HasEntry(filepath.Join(n.opt.Postgres.StateDir, follow.RecordFile)) {
			return errTwoOrigins
		}
		n.log.Warn("PGQUORUM_FOLLOW is ignored, because PGQUORUM_RESTORE is set: this cluster will take writes")
		address = ""
	}
	// Nor does a read replica follow, unless its cluster was demoted, or a node whose volume has a single server's data
	// or awaits an operator's decision.
	if (n.opt.Agent.Learner && n.demotion.last == nil) || n.opt.Old.Waits != "" || n.opt.Old.Adopt != "" {
		address = ""
	}
	if n.inPlace != nil && address != "" && !raft.Exists(n.raftDir()) {
		if address, err = n.inPlace.addressToFollow(address, n.opt.Postgres); err != nil {
			return err
		}
	}
	opened := Now()
	n.follower, err = follow.Open(follow.Options{
		Address: address, Delay: cfg.FollowDelay, Postgres: p, DataDir: n.opt.Postgres.DataDir, StateDir: n.opt.Postgres.StateDir, Log: n.log,
		Credentials: archive.Credentials(cfg), NoRewind: n.opt.Agent.Rejoin.NoRewind,
		Slot: follow.SlotName(n.followSeed, n.opt.Agent.Name),
		PeersRejoin: func() bool {
			offers := n.standby.Load().offers
			return peersRejoin(offers[1:], len(n.opt.Formed.Missing(offers)), Now()-opened)
		},
	})
	return err
}

// hasFollowed reports whether this volume was part of a standby cluster.
func (n *node) hasFollowed() bool { return n.follower != nil && n.follower.Begun() }

// deriveFollowSeed makes what stands for the cluster's seed until there is a cluster.
func (n *node) deriveFollowSeed(secret certs.Key) (err error) {
	if n.opt.Config.InPlace { // its secret differs at each start, and the name of its slot on the source must not
		if secret.Clean, err = n.files.lastingSecret(); err != nil {
			return err
		}
	}
	n.followSeed, err = certs.Password(secret.Clean, "standby cluster")
	return err
}

// followSource runs this node as part of a standby cluster. It returns at the promotion, with a cluster that exists
// already, or at a stop.
func (n *node) followSource(ctx context.Context) (found *form.Formation, stopped bool, err error) {
	if status, _ := n.follower.Status(); status.Promoted { // its WAL must stay as it was offered
		return nil, false, nil
	}
	keys := &cluster.State{Seed: n.followSeed}
	credentials, err := n.credentials(keys)
	if err != nil {
		return nil, false, err
	}
	n.pg.SetCredentials(credentials)
	f := form.New(n.followerOffer(), Now(), 0)
	n.standby.Store(&standbyCluster{f.Offers(), keys, n.follower.Config()})
	n.forming.Store(&waitReason{why: followsSource})
	working, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { n.follower.Run(working, n.mayBeginFollowing(Now())) })
	found, stopped, err = n.exchangeFollowers(ctx, f, keys)
	cancel()
	running.Wait()
	n.standby.Store(nil)
	n.forming.Store(nil)
	n.gateways.Changed()
	if err = errors.Join(err, n.follower.Stop(context.WithoutCancel(ctx))); err == nil && found != nil && n.hasFollowed() {
		_, err = n.follower.FinalOffer(ctx) // it has missed the promotion, and its data must become a member's all the same
	}
	return found, stopped, err
}

// exchangeFollowers tells the peers how this node is doing, and learns the same of them.
func (n *node) exchangeFollowers(ctx context.Context, f *form.Former, keys *cluster.State) (found *form.Formation, stopped bool, err error) {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for f.Result() == nil {
		own := n.followerOffer()
		before := f.Offers()[0].Follow
		if *before != *own.Follow {
			f.ReplaceOffer(own)
		}
		n.sendOffer(f)
		n.standby.Store(&standbyCluster{f.Offers(), keys, n.follower.Config()})
		if before.Reads() != own.Follow.Reads() {
			n.gateways.Changed()
		}
		if slices.ContainsFunc(f.Offers(), func(o cluster.Offer) bool { return o.Follow != nil && o.Follow.Promoted }) {
			return nil, false, n.follower.RecordPromotion()
		}
		select {
		case <-ctx.Done():
			return nil, true, nil
		case <-n.opt.Stop:
			return nil, true, nil
		case err := <-n.fatal:
			return nil, false, err
		case <-n.opt.Reload:
			n.reload()
		case <-tick.C:
		case e := <-n.links.formationEvents:
			if o := e.env.Offer; o != nil && o.Follow != nil {
				n.follower.Config().Adopt(o.Follow.Amendments) // the standby cluster's own changes
			}
			e.applyTo(f)
		}
	}
	return f.Result(), false, nil
}

func (n *node) followerOffer() cluster.Offer {
	o := n.baseOffer()
	status, system := n.follower.Status()
	if d := n.demotion.last; d != nil {
		status.Former = d.Cluster
	}
	o.Waits, o.Follow, o.System = followsSource, &status, system
	return o
}

// promotedOffer completes an offer with the end of this node's WAL, and stores it.
func (n *node) promotedOffer(ctx context.Context, o cluster.Offer) (_ cluster.Offer, err error) {
	if o.Follow, err = n.follower.FinalOffer(ctx); err != nil {
		return o, err
	}
	if n.follower.Demoted() { // the founder may have missed the demotion, and then has no store
		if err := n.follower.CopyStore(n.restoredStoreFile()); err != nil {
			return o, err
		}
	}
	_, o.System = n.follower.Status()
	return o, n.files.saveOffer(o)
}

// mayBeginFollowing keeps a node with a leftover PGQUORUM_FOLLOW and a new volume from touching the former source: a member
// of a cluster answers an offer with something else than its own.
func (n *node) mayBeginFollowing(began time.Duration) func() error {
	return func() error {
		offers := n.standby.Load().offers
		if missing := n.opt.Formed.Missing(offers); len(missing) > 0 {
			return errors.New("waiting for " + cluster.JoinNames(missing, ", "))
		}
		if len(offers) == 1 && Now() < began+form.SingleNodeWait {
			return errors.New("waiting briefly, in case this node belongs to an existing cluster")
		}
		return nil
	}
}

// listFollowers adds the nodes of a standby cluster to a view. This node's offer comes first.
func listFollowers(v *view.View, offers []cluster.Offer) {
	for _, o := range offers {
		if o.Follow != nil {
			v.Followers = append(v.Followers, view.Follower{Name: o.Name, FollowStatus: *o.Follow})
		} else if o.Witness {
			v.FollowWitnesses = append(v.FollowWitnesses, o.Name)
		}
	}
	for _, name := range offers[0].Settings.Missing(offers) {
		v.Followers = append(v.Followers, view.Follower{Name: name, State: cluster.FollowUnreachable})
	}
	slices.SortFunc(v.Followers, func(a, b view.Follower) int { return cmp.Compare(a.Name, b.Name) })
	slices.Sort(v.FollowWitnesses)
}

// describe adds the standby cluster to a data node's view.
func (s *standbyCluster) describe(v *view.View) {
	v.FollowState = s.state()
	listFollowers(v, s.offers)
	if own := s.offers[0].Follow; own.Reads() {
		v.Local.Role, v.Local.Streaming = cluster.RoleFollowing, own.State == cluster.FollowStreaming
		v.Local.Position.LSN, v.Local.ReplayLSN = own.Received, own.Replayed
	}
}

// keyState returns the state from whose seed certificates are made, or nil.
func (n *node) keyState() *cluster.State {
	if s := n.standby.Load(); s != nil {
		return s.keys
	}
	return n.fsm.State()
}
