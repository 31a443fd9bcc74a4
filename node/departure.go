// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/volume"
	"github.com/pgquorum/pgquorum/volume/departure"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// `pgquorum leave` ends the cluster, and gives the data back to a single server. That is called a departure.
//
//  1. The node that is to keep the data checks that it can (Check), and becomes the primary.
//  2. Every member stores the number of that primary's epoch, its term of office (Expect).
//  3. The command Demote ends the cluster, so that no other primary can follow. The same command also makes a standby
//     cluster, and a node tells the two apart by the stored epoch (endOf).
//  4. Each node records the end on its volume, and stops. The last primary's data then moves back to its "origin", the
//     directory from which the cluster once adopted the single server's.
//
// This file ends with the record of step 4. Package departure does the rest (PROTOCOL 23.15).

// leavingFile holds the epoch in which a Demote is a departure.
const leavingFile = "leaving.json"

// leaving is a member's part in pgquorum leave, until its cluster has ended (PROTOCOL 23.15).
type leaving struct{ n *node }

// HasOrigin reports whether this volume has a directory of a single server to which the data could return.
func (l leaving) HasOrigin() bool {
	o, err := origin.Load(l.n.opt.Postgres.StateDir)
	return o.Dir != "" || err != nil // Check reports the error
}

// home returns where the single server will find the data.
func (l leaving) home() (*origin.Origin, error) {
	pg := &l.n.opt.Postgres
	o, err := origin.Load(pg.StateDir)
	if o.Dir == "" {
		o.Dir = pg.DataDir
		return &o, err
	}
	recorded := o.Dir
	o.Dir = origin.Expected(l.n.opt.Config.AdoptFrom, recorded, pg.DataDir, kit.DataMajor(pg.DataDir))
	if volume.OnSameMount(o.Dir, pg.DataDir) {
		return &o, nil
	}
	err = fmt.Errorf("a single server of this image would look for the data in %s, which is not on this volume: "+
		"add PGDATA=%s to the service's environment in your compose file, %s; then leave", o.Dir, recorded, origin.RepeatInit)
	o.Dir = recorded
	return &o, err
}

// Withdraw keeps a node that has not adopted its data yet from ever doing so. It reports whether that has succeeded.
// Options.Old describes the data found on the volume, and AdoptFrom is set if the node replaces a single server.
func (l leaving) Withdraw() bool {
	o := &l.n.opt
	hasOldData := o.Old.Adopt != "" || o.Old.Waits != ""
	hasBegun := o.Old.Member || o.Old.Left || fsinfo.HasEntry(filepath.Join(o.Postgres.DataDir, "PG_VERSION")) || fsinfo.HasEntry(l.n.raftDir())
	if o.Config.AdoptFrom == "" || !hasOldData || hasBegun {
		return false
	}
	return l.n.entry.withdraw()
}

// checkImage returns an error if the single server could not read the data. In a swapped project, that server has the
// nodes' image. But a node also runs the data of an older major version, with the binaries that it has saved.
func (l leaving) checkImage() error {
	image, data := l.n.server.pg.Majors() // a witness has refused the command earlier
	swapped := l.n.opt.Config.AdoptFrom != "" || l.n.opt.Config.InPlace
	if !swapped || data == 0 || data == image {
		return nil
	}
	return fmt.Errorf("the data is from Postgres %d, which a single server of this image, with %d, cannot read: "+
		"give the service an image of %[1]d in your compose file, and start the nodes with it; then leave", data, image)
}

// Check returns why this node could not give the data back: it has no complete copy, as in the middle of a rewind or a
// clone, the single server could not read it, or a mount would keep the files from moving.
func (l leaving) Check(ctx context.Context) error {
	pg := &l.n.opt.Postgres
	disk, errDisk := l.n.pg.Disk(ctx)
	plan, errPlan := datadir.ReadPlan(pg.StateDir)
	home, errHome := l.home()
	if err := errors.Join(errDisk, errPlan, errHome, l.checkImage()); err != nil {
		return err
	}
	// The plan records an unfinished rewind or clone.
	if disk.Kind != pgctl.Present || plan.Garbage || plan.Step == datadir.StepSwap {
		return errors.New("this node has no complete copy of the data: see pgquorum status")
	}
	entries, err := os.ReadDir(pg.DataDir)
	if err != nil || home.Dir == pg.DataDir {
		return err
	}
	for _, e := range entries {
		for _, path := range []string{filepath.Join(pg.DataDir, e.Name()), filepath.Join(home.Dir, e.Name())} {
			if volume.IsMountPoint(path) {
				return fmt.Errorf("the data cannot move while %s is a mount: put a copy in its place", path)
			}
		}
	}
	return origin.CheckMoveBack(pg.DataDir, home.Dir)
}

// WithdrawnIndexes names the indexes that this primary has yet to rebuild, and which a single server would never use again.
// It fails if they need an operator.
func (l leaving) WithdrawnIndexes(ctx context.Context) (string, error) {
	r, err := l.n.server.pg.StaleIndexes(ctx)
	if err == nil && r.Obstacle != "" {
		err = fmt.Errorf("%s must be rebuilt first, but %s: see pgquorum status", r.Withdrawn, r.Obstacle)
	}
	return r.Withdrawn, err
}

// Expect notes that the end of the cluster in this epoch will be a departure.
func (l leaving) Expect(epoch cluster.Epoch) error { return l.n.files.write(leavingFile, epoch) }

// endOf returns the end of a demoted cluster, as a departure if this node expects one.
func (l leaving) endOf(s *cluster.State) cluster.Demotion {
	var epoch cluster.Epoch
	end := *s.Demoted
	end.Left = l.n.files.read(leavingFile, &epoch) == nil && epoch == s.Epoch().Epoch
	return end
}

// Force lets this node depart alone, when no primary serves and the operator accepts that other nodes may have more
// commits. It tells no other node, and stops this one.
func (l leaving) Force() error {
	s := l.n.fsm.State()
	err := l.n.demotion.record(cluster.Demotion{Cluster: s.ClusterID, System: s.System, Primary: l.n.opt.Agent.Self, MayLose: true, Left: true}, nil)
	if err == nil {
		l.n.fail(errDemoted)
	}
	return err
}

// record makes the departure final on this volume. missed means that this node was not told to expect it.
func (l leaving) record(end cluster.Demotion, missed bool) (err error) {
	o := &l.n.opt
	l.n.log.Info("leaving the cluster")
	r := departure.Record{End: end, Step: departure.StepEnded, DataDir: o.Postgres.DataDir, Container: departure.ThisContainer(), Missed: missed}
	if end.Primary == o.Agent.Self {
		if r.Home, err = l.home(); err != nil {
			return err
		}
	}
	return r.Save(o.Postgres.StateDir)
}

// entry decides between entering a cluster and pgquorum leave before that. Whichever comes first excludes the other.
type entry struct{ state atomic.Int32 }

const (
	entryOpen int32 = iota
	entryBegun
	entryWithdrawn
)

func (e *entry) begin() bool    { return e.decide(entryBegun) }
func (e *entry) withdraw() bool { return e.decide(entryWithdrawn) }

func (e *entry) decide(outcome int32) bool {
	e.state.CompareAndSwap(entryOpen, outcome)
	return e.state.Load() == outcome
}
