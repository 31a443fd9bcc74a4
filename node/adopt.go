// SPDX-License-Identifier: Apache-2.0

package node

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/pgquorum/pgquorum/agent/form"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// To "adopt" is to begin a cluster with the data that a single server has left on this node's volume.
//
//  1. Before the cluster exists, the node checks that data, and "offers" it to its peers. If anything is wrong, the
//     offer says what the node waits for, and no cluster forms. The data is not touched, so the old server can start again.
//  2. Only when all nodes have agreed on the cluster does the data move to this node's data directory.
//
// Data on a node that merely joins an existing cluster is never adopted, since that cluster has its own.

// ExistingData describes existing data on the volume that this node did not create (PROTOCOL 9.3). The zero value means there is
// none.
type ExistingData struct {
	Waits  string // why the node stays inactive until an operator decides
	Member bool   // the volume belongs to a cluster member, which stays inactive

	Adopt   string // the data directory that this node offers at bootstrap
	System  cluster.SystemID
	Offered bool         // an earlier start offered it: the cluster may have been formed with it
	Sound   func() error // checks the data again
	Move    func() error // moves the data to the data directory

	// Guard is for a node without data to move, and may be nil. It marks the PGDATA of the single server that this node
	// replaces. If the user started that server's container again, it would otherwise run initdb there.
	Guard   func() error
	Missing string // why the node may join a cluster, but forms no empty one

	Plain bool // Postgres runs without this node, and Waits is why (PROTOCOL 27.6)

	Left bool // the user has ended its cluster with `pgquorum leave`, so Waits is all that the status has to say
}

// adoptionRetryInterval is how often data that could not be offered is checked again.
const adoptionRetryInterval = 2 * time.Second

const noOldData = "PGQUORUM_ADOPT=yes is set there, and its volume has no data: give it the volume or directory that has the data; " +
	"if another node has it, or if the database is to be empty, remove the setting there"

// adoptionBlocker returns why the node cannot offer its existing data yet, or "".
func (n *node) adoptionBlocker(ctx context.Context) string {
	o := n.opt.Old
	if o.Waits != "" || o.Adopt == "" || o.Offered {
		return o.Waits
	}
	// If this node has replaced the old server's container, Compose may have killed that server in its shutdown.
	// Completing the shutdown is the only write before step 2, and is what the old server's next start would do.
	if n.opt.Config.AdoptFrom != "" {
		if err := n.adoption.recoverKilled(ctx); err != nil {
			return err.Error()
		}
	}
	if err := o.Sound(); err != nil {
		return err.Error()
	}
	if why := n.pg.MissingLibraries(o.Adopt); why != "" {
		return "there is data in " + o.Adopt + " that needs a library that this image does not have: " + why
	}
	if err := n.adoption.checkSettings(); err != nil {
		return err.Error()
	}
	if fsinfo.HasEntry(filepath.Join(o.Adopt, "backup_label")) {
		return "" // a base backup must be recovered before its collations can be compared
	}
	control, err := os.Stat(filepath.Join(o.Adopt, "global", "pg_control"))
	// Not compared yet, or a server has run on the data since.
	if c := &n.collations; err == nil && !c.at.Equal(control.ModTime()) {
		if c.differ, err = n.pg.CollationMismatch(ctx, o.Adopt); err == nil {
			c.at = control.ModTime()
		}
	}
	differ := n.collations.differ
	switch {
	case err != nil:
		return fmt.Sprintf("there is data in %s: %v", o.Adopt, err)
	case differ != "":
		return "there is data in " + o.Adopt + " whose collation versions differ from this image's (" + differ + "), which damages " +
			"indexes: use an image on the same release of the same system, or reindex first (docs/guides/troubleshooting.md#resolve-a-waiting-node)"
	}
	return ""
}

// collationCheck is the result of comparing the collations of old data with the image's.
type collationCheck struct {
	at     time.Time // modification time of pg_control
	differ string
}

// joinBlocker returns why a node with existing data does not join the cluster it found, or "". Joining is permanent, so
// the data must be in the data directory and must not have another system identifier than the cluster. f is the outcome
// of the exchange of offers, and has no State if the cluster exists already.
func (n *node) joinBlocker(f *form.Formation, own cluster.Offer) string {
	const found = "join a cluster: there is one already, and PGQUORUM_ADOPT applies only at bootstrap: "
	switch o := n.opt.Old; {
	case o.Waits != "":
		return found + o.Waits
	case f.State == nil && ((o.Adopt != "" && o.Adopt != n.opt.Postgres.DataDir) || (own.System != 0 && f.System != 0 && own.System != f.System)):
		return found + "the data in " + cmp.Or(o.Adopt, n.opt.Postgres.DataDir) + " is left untouched: move it aside, or the whole volume" +
			" (to migrate it, bootstrap the cluster again: docs/guides/troubleshooting.md#resolve-a-waiting-node)"
	}
	return ""
}

// adopt moves existing data to the data directory once the cluster is certain to begin with it. Until then its old
// container may start on it again, so data that is already in place is checked once more. forms is false if the node
// does not begin a cluster from scratch.
func (n *node) adopt(ctx context.Context, forms bool) (stopped bool) {
	move := n.opt.Old.Move
	if n.opt.Old.Adopt == n.opt.Postgres.DataDir {
		move = n.opt.Old.Sound
	}
	if n.opt.Old.Adopt == "" || (n.opt.Old.Adopt == n.opt.Postgres.DataDir && !forms) {
		return false
	}
	var logged waitLog
	for {
		err := n.adoption.recordSettings()
		if err == nil {
			err = move()
		}
		if err == nil && n.opt.Config.AdoptChecksums {
			if stopped, err = n.adoption.enableChecksums(ctx); stopped {
				return true
			}
		}
		if err == nil {
			if n.adoption != nil {
				n.adoption.reportDue.Store(true)
			}
			if n.opt.Old.Adopt == n.opt.Postgres.DataDir {
				n.log.Info("old data adopted in place", "path", n.opt.Postgres.DataDir)
			} else {
				n.log.Info("old data adopted", "from", n.opt.Old.Adopt, "to", n.opt.Postgres.DataDir)
			}
			return false
		}
		n.reportWaiting(&logged, waitReason{why: "form a cluster: " + err.Error()})
		select {
		case <-ctx.Done():
			return true
		case <-n.opt.Stop:
			return true
		case <-time.After(waitLogMinInterval):
		}
	}
}
