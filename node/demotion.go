// SPDX-License-Identifier: Apache-2.0

package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/follow"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/node/operator"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/data/hacleanup"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// `pgquorum demote` ends a cluster, and its nodes go on as a standby cluster: standbys of a server at another site, with
// no raft and no primary of their own. Each volume goes through these steps, and may crash between any two:
//
//  1. record writes demotingFile, when the node applies the last command of its cluster, or hears of that from a peer.
//  2. The member stops, and Run starts the node again within the same process.
//  3. load deletes the raft state and the member's other files, and renames demotingFile to demotedFile.
//
// `pgquorum leave` ends a cluster with the same command, but a single server follows: see departure.go.

// Files in the state directory. Each holds a cluster.Demotion.
const (
	demotingFile = "demoting.json" // the volume is still a member's
	demotedFile  = "demoted.json"
)

// memberFiles mean nothing to the next cluster on this volume, which counts its epochs from the start.
var memberFiles = []string{"genesis.json", "offer.json", "promise", "floor.json", walMarkFile, "served.json", "beside.json", rolledBackFile,
	"notified.json", "archived.json", "backups-refused", "restored-store.json", leavingFile}

var errDemoted = errors.New("the cluster was demoted")

// demotion takes a member over into a standby cluster, within the same PID 1 (PROTOCOL 23.13).
type demotion struct {
	n             *node
	postgres      *pgctl.Postgres   // nil on a witness
	last          *cluster.Demotion // of this volume's previous cluster; nil: none
	stopRequested atomic.Bool

	mu       sync.Mutex // also held while the store is published
	recorded bool       // the present cluster is demoted
	left     bool       // and no standby cluster follows it
}

// prepare returns why this member could not follow the other site. A checkpoint shortens the primary's shutdown.
func (d *demotion) prepare(ctx context.Context, r cluster.Request) error {
	o, s := &d.n.opt, d.n.fsm.State()
	if s == nil {
		return operator.ErrNotFormed
	}
	if err := durable.Remove(filepath.Join(d.n.files.dir, leavingFile)); err != nil { // of a departure that was given up
		return err
	}
	var names []cluster.NodeName
	for _, m := range s.Members {
		names = append(names, m.Name)
	}
	slices.Sort(names)
	if !slices.Equal(names, o.Formed.Peers) { // the nodes with which the next cluster would be formed
		return fmt.Errorf("a standby cluster consists of the nodes in PGQUORUM_PEERS: make that list exactly %s, and recreate each node, as with docker compose up -d",
			cluster.JoinNames(names, ", "))
	}
	if err := follow.CheckDemotion(ctx, o.Config.Follow.Reveal(), s, r.MayLose); err != nil || s.Primary() != o.Agent.Self {
		return err
	}
	if !r.MayLoseSlots && hacleanup.HasLogicalSlots(o.Postgres.DataDir) {
		return errors.New("it has logical replication slots, which the other site lacks: let their consumers catch up, and add --may-lose-slots")
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	_ = d.postgres.Checkpoint(ctx) // or the shutdown does the rest
	return nil
}

// record makes the demotion final on this volume. store is the cluster's last key-value store, or nil if this node lacks it.
func (d *demotion) record(end cluster.Demotion, store []byte) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.recorded {
		return nil
	}
	d.left = end.Left
	if d.left { // `pgquorum leave`, which has announced itself in leavingFile unless this node has missed that
		err := leaving{d.n}.record(end, !fsinfo.HasEntry(filepath.Join(d.n.files.dir, leavingFile)))
		d.recorded = err == nil
		return err
	}
	d.n.log.Info("demoting the cluster")
	if data := d.n.opt.Postgres.DataDir; d.postgres != nil && fsinfo.HasEntry(filepath.Join(data, "PG_VERSION")) {
		// The other site reads the key-value store from a file in the data directory.
		if err := follow.PublishStore(data, store); err != nil {
			return err
		}
	}
	err := d.n.files.write(demotingFile, end)
	d.recorded = err == nil
	return err
}

// checkPeer refuses links between the two sides of a demotion. A member that has missed it learns of it here.
func (d *demotion) checkPeer(h transport.Hello, ours string) error {
	if d.last != nil && h.Cluster == d.last.Cluster {
		return errDemoted
	}
	if h.Demoted == nil || h.Demoted.Cluster != ours {
		return nil
	}
	if s := d.n.fsm.State(); s == nil || s.Demoted == nil { // otherwise its agent stops in good order
		d.n.fail(cmp.Or(d.record(*h.Demoted, nil), errDemoted))
	}
	return errDemoted
}

// continues reports whether a member that has stopped goes on in the standby cluster, and frees what it has held.
func (d *demotion) continues(ctx context.Context) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.recorded || d.stopRequested.Load() {
		return false
	}
	if p := d.postgres; p != nil {
		if err := errors.Join(d.killRemains(ctx), p.Close()); err != nil {
			d.n.log.Warn("could not clean up after the demotion", "err", err)
		}
	}
	return true
}

// killRemains ends what the stopped member has left running. With --user, pgquorum leave runs as the same user, so only
// a kill of our descendants spares it.
func (d *demotion) killRemains(ctx context.Context) error {
	if d.left && !d.postgres.Running() && proc.KillDescendants(os.Getpid()) == nil {
		return nil
	}
	return errors.Join(d.postgres.Kill(), d.postgres.Gone(ctx))
}

// load completes a recorded demotion. It is safe wherever it ends.
func (d *demotion) load() error {
	n := d.n
	var end cluster.Demotion
	if err := n.files.read(demotingFile, &end); err == nil {
		if err := cmp.Or(d.leave(end), n.loadStateFiles()); err != nil {
			return fmt.Errorf("complete the demotion: %w", err)
		}
	} else if !errors.Is(err, os.ErrNotExist) {
		return err
	}
	err := n.files.read(demotedFile, &d.last)
	if errors.Is(err, os.ErrNotExist) {
		d.last = n.opt.LastEnd // set if `pgquorum leave` has ended the previous cluster
		return nil
	}
	n.opt.Formed.Restore = "" // if it is left over on some nodes, their offers must still agree
	return err
}

// leave turns a member's volume into that of a standby cluster's node. The rename comes last, so that an interrupted
// call is repeated.
func (d *demotion) leave(end cluster.Demotion) error {
	o, dir := &d.n.opt, d.n.files.dir
	if !o.Agent.Witness { // first, or the next start would take the data for another image's
		if err := follow.RecordDemotion(dir, o.Postgres.DataDir, end, o.Agent.Self); err != nil {
			return err
		}
	}
	err := os.RemoveAll(d.n.raftDir())
	for _, name := range memberFiles {
		err = errors.Join(err, durable.Remove(filepath.Join(dir, name)))
	}
	if err != nil {
		return err
	}
	return durable.Rename(filepath.Join(dir, demotingFile), filepath.Join(dir, demotedFile))
}

// changeoverWait is how long a peer may be absent as it changes over to the standby cluster.
const changeoverWait = 30 * time.Second

// peersRejoin reports whether the last primary has to put off its rewind. If all nodes rewound at once, the loss of the
// other site would leave no copy (PROTOCOL 23.13). peers are the reports of the linked nodes, of which only those with
// data have Follow.
func peersRejoin(peers []cluster.Offer, absent int, waited time.Duration) bool {
	hasData := func(o cluster.Offer) bool { return o.Follow != nil }
	streams := func(o cluster.Offer) bool { return hasData(o) && o.Follow.State == cluster.FollowStreaming }
	expected := slices.ContainsFunc(peers, hasData) || (absent > 0 && waited < changeoverWait)
	return expected && !slices.ContainsFunc(peers, streams)
}

// publishStore offers the key-value store while a standby cluster has a slot on this node (PROTOCOL 23.8).
func (d *demotion) publishStore(ctx context.Context) {
	n, data := d.n, d.n.opt.Postgres.DataDir
	for warned := false; ; {
		select {
		case <-ctx.Done():
			return
		case <-n.pulse.After(storeCopyInterval):
		}
		// After a promotion, the file has the only copy until the founder has put its keys.
		if s := n.fsm.State(); s == nil || s.Phase == cluster.PhaseBlank || !n.pg.Running() || fsinfo.HasEntry(n.restoredStoreFile()) {
			continue
		}
		var store []byte
		if slots, _ := filepath.Glob(filepath.Join(data, "pg_replslot", cluster.FollowSlotPrefix+"*")); len(slots) > 0 {
			store = encodeStore(&n.fsm.Store)
		}
		var err error
		d.mu.Lock()
		if !d.recorded {
			err = follow.PublishStore(data, store)
		}
		d.mu.Unlock()
		if err != nil && !warned {
			n.log.Warn("the key-value store does not reach the standby cluster", "err", err)
		}
		warned = err != nil
	}
}
