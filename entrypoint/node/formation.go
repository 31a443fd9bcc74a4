// SPDX-License-Identifier: Apache-2.0

package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/agent/form"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/fsm"
)

// errNotFormed ends a node after PGQUORUM_BOOTSTRAP_TIMEOUT.
var errNotFormed = errors.New("the cluster was not formed in time (PGQUORUM_BOOTSTRAP_TIMEOUT)")

// What the formation waits for is logged when it changes, and repeated.
const (
	waitLogInterval    = time.Minute
	waitLogMinInterval = 5 * time.Second // reasons come and go while containers start
)

func (n *node) raftDir() string { return filepath.Join(n.opt.Postgres.StateDir, "raft") }

// bootstrap returns when this node has raft state: after a restart at once, else when every listed peer has made its offer or an
// existing cluster has answered. stopped: the node was asked to stop before that.
func (n *node) bootstrap(ctx context.Context) (stopped bool, err error) {
	if raft.Exists(n.raftDir()) {
		return false, nil
	}
	if g, err := n.files.genesis(); err == nil { // the last start ended between writing this file and raft's state
		return n.applyGenesis(ctx, g)
	}
	offer, err := n.makeOffer(ctx)
	if err != nil {
		return false, err
	}
	return n.exchangeOffers(ctx, offer)
}

// exchangeOffers exchanges offers until there is a genesis, and begins with it.
func (n *node) exchangeOffers(ctx context.Context, offer cluster.Offer) (stopped bool, err error) {
	f := form.New(offer, Now(), n.opt.Config.BootstrapTimeout)
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	again := time.NewTicker(adoptionRetryInterval)
	defer again.Stop()
	var said waitLog
	for {
		r, why := f.Result(), f.Why(n.missingOffers())
		if r != nil {
			why = n.joinBlocker(r, offer)
		}
		if r != nil && why == "" {
			c := r.Genesis()
			g := genesisFile{ClusterID: c.ClusterID, State: c.State}
			if err := n.files.saveGenesis(g); err != nil {
				return false, err
			}
			return n.applyGenesis(ctx, g)
		}
		n.reportWaiting(&said, why, r != nil)
		if f.GaveUp(Now()) {
			return false, fmt.Errorf("%w after %s: %s", errNotFormed, n.opt.Config.BootstrapTimeout, f.Why(n.missingOffers()))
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
			if offer.Waits != "" && n.opt.Old.Waits == "" {
				if offer, err = n.makeOffer(ctx); err != nil {
					return false, err
				}
				f.Change(offer)
			}
		case e := <-n.links.formationEvents:
			if e.gone != 0 {
				f.Gone(e.gone)
			} else {
				f.Received(e.env)
			}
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

// waitReason is what a node waits for that is not part of a cluster yet. Aside: no cluster is being formed with it.
type waitReason struct {
	why      string
	inactive bool
}

// waitLog is the last log line about the formation.
type waitLog struct {
	why string
	at  time.Duration
}

// reportWaiting publishes what the node waits for, and logs it.
func (n *node) reportWaiting(last *waitLog, why string, aside bool) {
	n.forming.Store(&waitReason{why, aside})
	now := Now()
	if why != last.why && now > last.at+waitLogMinInterval || now > last.at+waitLogInterval {
		last.why, last.at = why, now
		n.log.Info("formation", "reason", strings.ReplaceAll(why, "\n", ": "))
	}
}

// applyGenesis makes this node a part of the cluster.
func (n *node) applyGenesis(ctx context.Context, g genesisFile) (stopped bool, err error) {
	if stopped := n.adopt(ctx, g.isNewCluster()); stopped {
		return true, nil
	}
	return false, n.createRaftState(g)
}

const recoveryFile = "recovery.json"

// errRecover ends a node whose next start begins a new cluster.
var errRecover = errors.New("the next start of this container goes on alone, as a new cluster")

// applyForcedRecovery makes this volume the first of a new cluster, if an operator has ordered it (PROTOCOL 9.10). The old raft state is kept.
func (n *node) applyForcedRecovery() error {
	var g genesisFile
	err := n.files.read(recoveryFile, &g)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err == nil && raft.Exists(n.raftDir()) {
		err = durable.Rename(n.raftDir(), n.raftDir()+".before-"+g.ClusterID)
	}
	if err == nil { // what this node lacks is given up, and nobody is left from whom it could get that
		n.files.floor = cluster.Position{}
		err = n.files.saveFloor(n.files.floor)
	}
	if err == nil {
		err = n.files.saveGenesis(g) // form makes the raft state that goes with it
	}
	if err != nil {
		return fmt.Errorf("recover the cluster: %w", err)
	}
	return durable.Remove(filepath.Join(n.opt.Postgres.StateDir, rolledBackFile), filepath.Join(n.opt.Postgres.StateDir, recoveryFile))
}

// createRaftState makes the raft state that goes with a genesis, or an empty one for a node that joins.
func (n *node) createRaftState(g genesisFile) error {
	w := raft.WALOptions{Dir: n.raftDir(), ID: uint64(n.opt.Agent.Self), Logger: n.log}
	n.clusterID.Store(&g.ClusterID)
	n.forming.Store(nil)
	if len(g.State) == 0 || n.opt.Agent.Learner {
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

// makeOffer makes this node's offer to the formation. It is durable before it is sent.
func (n *node) makeOffer(ctx context.Context) (cluster.Offer, error) {
	d, err := n.pg.Disk(ctx)
	if err != nil {
		return cluster.Offer{}, err
	}
	o := cluster.Offer{Name: n.opt.Agent.Name, Inc: n.opt.Agent.Self, Witness: n.opt.Agent.Witness, Learner: n.opt.Agent.Learner, Priority: n.opt.Agent.Priority, Settings: n.opt.Formed, Program: n.opt.Agent.Program, Seed: n.files.seed()}
	if o.Waits = n.adoptionBlocker(ctx); o.Waits != "" {
		return o, nil // peers do not count such an offer, so it need not be durable
	}
	switch d.Kind {
	case pgctl.Present:
		o.HasData, o.System = true, d.Control.SystemID
	case pgctl.Foreign, pgctl.Incomplete:
		o.Waits = "its data directory " + n.opt.Postgres.DataDir + " cannot be used: " + d.Why
		return o, nil
	case pgctl.Empty, pgctl.Interrupted:
		if n.opt.Config.Adopt && n.opt.Old.Adopt == "" { // I7: a wrong path must not become an empty database
			o.Waits = noOldData
			return o, nil
		}
		o.HasData, o.System = n.opt.Old.Adopt != "", n.opt.Old.System
	}
	return o, n.files.saveOffer(o)
}

const noOldData = "PGQUORUM_ADOPT=yes is set there, and its volume has no data: give it the volume or directory that has them; " +
	"if another node has them, or if the database is to be empty, remove the setting there"

// missingOffers says for each peer without an offer why that is so.
func (n *node) missingOffers() map[cluster.NodeName]string {
	tr := n.tr.Load()
	why := tr.Unreached()
	for _, l := range tr.Links() {
		if l.Dialled {
			why[l.Peer.Name] = "it is there, but has made no offer yet"
		}
	}
	return why
}

// answerOffer tells a node that would form a cluster that there is one already.
func (n *node) answerOffer(to cluster.NodeName, o cluster.Offer) {
	g, err := n.files.genesis()
	if err != nil {
		return
	}
	c := cluster.GenesisCopy{ClusterID: g.ClusterID, State: g.State}.For(o.Inc)
	if s := n.fsm.State(); s != nil {
		c.System = s.System
	}
	env := cluster.Envelope{ClusterID: g.ClusterID, From: n.opt.Agent.Self, Boot: n.opt.Agent.Boot, Genesis: c}
	n.tr.Load().SendName(to, env.Encode())
}

// genesisFile makes a node part of a cluster.
type genesisFile struct {
	ClusterID string          `json:"cluster_id"`
	State     json.RawMessage `json:"state,omitempty"`
	Store     json.RawMessage `json:"store,omitempty"` // of the cluster from which this one was recovered
}

// isNewCluster reports whether this begins a cluster, and does not go on with one that was recovered or restored from its raft state.
func (g genesisFile) isNewCluster() bool {
	s, err := cluster.DecodeState(g.State)
	return len(g.State) > 0 && err == nil && s.Phase == cluster.PhaseBlank
}

// Old describes data on the volume that this node did not make (PROTOCOL 9.3). The zero value means that there are none.
type Old struct {
	Waits  string // why the node takes no part until somebody has decided about them
	Member bool   // the volume belongs to a member of a cluster, which takes no part until then

	Adopt   string // directory with the data that this node offers to the formation
	System  cluster.SystemID
	Offered bool         // an earlier start has offered them: the cluster may have been formed with them
	Sound   func() error // checks them again
	Move    func() error // moves them to the data directory
}

// adoptionRetryInterval is how often data that could not be offered are checked again.
const adoptionRetryInterval = 2 * time.Second

// adoptionBlocker says why the node cannot make an offer yet; empty: it can.
func (n *node) adoptionBlocker(ctx context.Context) string {
	o := n.opt.Old
	if o.Waits != "" || o.Adopt == "" || o.Offered {
		return o.Waits
	}
	if err := o.Sound(); err != nil {
		return err.Error()
	}
	if why := n.pg.MissingLibraries(o.Adopt); why != "" {
		return "there are data in " + o.Adopt + " that need a library that this image does not have: " + why
	}
	if _, err := os.Lstat(filepath.Join(o.Adopt, "backup_label")); err == nil {
		return "" // a base backup must be recovered before its collations can be compared
	}
	control, err := os.Stat(filepath.Join(o.Adopt, "global", "pg_control"))
	if c := &n.collations; err == nil && !c.at.Equal(control.ModTime()) { // not compared yet, or a server has run on the data since
		if c.differ, err = n.pg.Collations(ctx, o.Adopt); err == nil {
			c.at = control.ModTime()
		}
	}
	differ := n.collations.differ
	switch {
	case err != nil:
		return fmt.Sprintf("there are data in %s: %v", o.Adopt, err)
	case differ != "":
		return "there are data in " + o.Adopt + " whose texts are sorted by other rules than this image's (" + differ + "), which damages " +
			"indexes: use an image on the same release of the same system, or make the indexes again first (docs/moving-in.md)"
	}
	return ""
}

// collationCheck is the result of comparing the collations of old data with the image's.
type collationCheck struct {
	at     time.Time // of the control file
	differ string
}

// joinBlocker says why a node with old data does not join the cluster that it has found; empty: it joins. A volume that has joined
// belongs to that cluster for ever. So only data that are in the data directory, and may be the cluster's own, are taken there.
func (n *node) joinBlocker(f *form.Formation, own cluster.Offer) string {
	const found = "join a cluster: there is one already, and PGQUORUM_ADOPT counts only while it is being formed: "
	switch o := n.opt.Old; {
	case o.Waits != "":
		return found + o.Waits
	case f.State == nil && (o.Adopt != "" && o.Adopt != n.opt.Postgres.DataDir || own.System != 0 && f.System != 0 && own.System != f.System):
		return found + "the data in " + cmp.Or(o.Adopt, n.opt.Postgres.DataDir) + " are left as they are: move them away, or give this node an empty volume" +
			" (to move in with them, begin the cluster anew: docs/moving-in.md)"
	}
	return ""
}

// adopt moves old data to the data directory once it is certain that the cluster begins with them. Until then the container that
// they come from may start on them again. For that reason data that are already in place are checked once more.
func (n *node) adopt(ctx context.Context, forms bool) (stopped bool) {
	move := n.opt.Old.Move
	if n.opt.Old.Adopt == n.opt.Postgres.DataDir {
		move = n.opt.Old.Sound
	}
	if n.opt.Old.Adopt == "" || n.opt.Old.Adopt == n.opt.Postgres.DataDir && !forms {
		return false
	}
	var said waitLog
	for {
		err := move()
		if err == nil {
			if n.opt.Old.Adopt == n.opt.Postgres.DataDir {
				n.log.Info("old data adopted where they are", "path", n.opt.Postgres.DataDir)
			} else {
				n.log.Info("old data adopted", "from", n.opt.Old.Adopt, "to", n.opt.Postgres.DataDir)
			}
			return false
		}
		n.reportWaiting(&said, "form a cluster: "+err.Error(), false)
		select {
		case <-ctx.Done():
			return true
		case <-n.opt.Stop:
			return true
		case <-time.After(waitLogMinInterval):
		}
	}
}

// runInactive runs a member that cannot use the data on its volume. It only says why, and changes nothing: often the image that ran
// before can still use them.
func (n *node) runInactive(ctx context.Context) (int, error) {
	empty := ""
	n.clusterID.Store(&empty)
	n.pg = inactivePostgres{opt: n.opt.Postgres}
	servers, err := n.servers(ctx)
	if err != nil {
		return exitFailure, err
	}
	stop := n.startComponents(ctx, servers)
	defer stop()
	tick := time.NewTicker(waitLogMinInterval)
	defer tick.Stop()
	for said := (waitLog{at: -waitLogInterval}); ; {
		n.reportWaiting(&said, n.opt.Old.Waits, true)
		select {
		case err := <-n.fatal:
			return exitFailure, err
		case <-ctx.Done():
			return exitOK, nil
		case <-n.opt.Stop:
			return exitOK, nil
		case <-tick.C:
		}
	}
}
