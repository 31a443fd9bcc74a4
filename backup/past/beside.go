// SPDX-License-Identifier: Apache-2.0

package past

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// `pgquorum restore` takes a running cluster back to an earlier time, the target. So that the outage is short and a
// failure changes nothing, one node first recovers the backup into a second directory while the cluster serves. This
// file does that. The result gets its own system identifier. The cluster later switches to it, and the other nodes
// clone it.

// Order tells a child of PID 1 to restore a target beside the node's data (PROTOCOL 25.2).
type Order struct {
	Address     string
	Credentials bucket.Credentials
	Cluster     string
	Target      string
	PlanOnly    bool // say what would be lost

	Programs     Programs
	DataDir, Dir string                     // the node's, and the empty one to fill
	Timeline     cluster.Timeline           // the lowest on which the restored data may begin
	RoleSQL      string                     // lets the node log in
	Free         map[cluster.NodeName]int64 // on the nodes that will clone the result
}

// restoreBeside returns what is lost by a switch to the target.
func (j *Job) restoreBeside(ctx context.Context, o Order) (loss string, err error) {
	target, err := backup.ParseRecoveryTarget(o.Target)
	if err != nil {
		return "", err
	}
	found, err := j.find(ctx, target, o.Dir)
	if err == nil {
		err = o.check(found)
	}
	if err != nil {
		return "", err
	}
	if o.PlanOnly {
		return strings.TrimSpace(describeLoss(found, j.Search.CommitsAfter(ctx, found)) + "\n" + found.Warning()), nil
	}
	d, err := j.restore(ctx, found, o.Dir)
	if err != nil {
		return "", err
	}
	j.Search.Steps.Begin("preparing the data for the cluster")
	if err := d.becomeNewSystem(ctx, o); err != nil {
		return "", err
	}
	size, err := sizeOf(o.Dir)
	return "", cmp.Or(err, o.checkClonesFit(size))
}

func (o Order) check(f backup.Found) error {
	// A line is one history of a cluster in the backups, with one major version.
	if major := kit.DataMajor(o.DataDir); f.Line.Postgres != major {
		return fmt.Errorf("that backup is from Postgres %d, and the cluster has %d: use pgquorum dump, or new volumes (docs/guides/restore.md#bring-back-a-lost-host)", f.Line.Postgres, major)
	}
	return o.checkClonesFit(f.DataBytes)
}

func (o Order) checkClonesFit(size int64) error {
	for _, name := range slices.Sorted(maps.Keys(o.Free)) {
		if err := checkFits(string(name), o.Free[name], size+cluster.CloneReserve); err != nil {
			return err
		}
	}
	return nil
}

func describeLoss(f backup.Found, commits int) string {
	count := ""
	if commits > 0 {
		count = fmt.Sprintf(" (at least %d so far)", commits)
	}
	return fmt.Sprintf("This goes back to %s, from %s of base backup and %s of WAL.\n"+
		"It loses all later commits%s, the rows of unlogged tables, and replication slots. Subscriptions are disabled.",
		describe(f), bytesize.Format(f.Base.Bytes), bytesize.Format(f.WALBytes), count)
}

// becomeNewSystem gives the data a system identifier and a timeline of its own, so that no node, archive or consumer of WAL can
// take it for a continuation of the present data.
func (d *dataDir) becomeNewSystem(ctx context.Context, o Order) error {
	c, err := wal.ReadControl(d.Path)
	if err != nil {
		return err
	}
	if err := wal.SetSystemID(d.Path, cluster.SystemID(time.Now().Unix())<<32|cluster.SystemID(rand.Uint32())); err != nil { // of initdb's form
		return err
	}
	t := o.Timeline
	for t < c.Timeline() { // pg_resetwal never lowers it, and every other one is the cluster's (PROTOCOL 5.5.h)
		t += 2
	}
	first := wal.SegmentName(t, c.Redo+cluster.LSN(c.WALSegmentSize), c.WALSegmentSize)
	if _, err := d.run(ctx, "pg_resetwal", "", "--next-wal-file="+first, "--pgdata="+d.Path); err != nil {
		return err
	}
	if c, err = wal.ReadControl(d.Path); err != nil {
		return err
	}
	first = wal.SegmentName(c.Timeline(), c.Redo, c.WALSegmentSize) // it may have chosen a later one
	// Only the segment that pg_resetwal has written stays. Placeholder history files replace those of the old
	// timelines.
	if err := cmp.Or(clearDir(d.File("pg_wal"), first), wal.WriteStubs(d.File("pg_wal"), 1, c.Timeline()+1)); err != nil {
		return err
	}
	present, err := wal.ReadControl(o.DataDir)
	if err != nil {
		return err
	}
	// The next run of Postgres gets the cluster's present limits, such as max_connections.
	maps.Copy(d.Needs.Limits, present.Limits) // what this run leaves in pg_control is the minimum of every standby
	if _, err := d.QueryAny(ctx, o.RoleSQL); err != nil {
		return err
	}
	return errors.Join(durable.Remove(d.File("postmaster.opts")), durable.SyncVolume(d.Path))
}
