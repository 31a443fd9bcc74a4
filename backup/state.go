// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
)

// The backup process takes no part in raft. All that it knows of the cluster is the ClusterState that PID 1 sends it.
//
// The repository is the cluster's folder in the bucket, and a takeover is an operator's command to begin another. The
// writer is the primary, once it has made sure that no other cluster uses the repository. It keeps storing random
// tokens there, its claims, which a copy of the cluster would not know. A job is one base backup that it has ordered.
//
// Archiver is that process's state. Its status is what it reports back to PID 1. A part of the status is about this
// node's own work (nodeStatus), and a part describes the bucket, and so stays true after a failover (withBucketStatus).

// ClusterState is the part of the cluster's state that an Archiver needs. PID 1 sends it again after every change.
type ClusterState struct {
	Cluster  string // cluster ID; empty before bootstrap
	Self     cluster.Incarnation
	Primary  bool // this node is the serving primary
	Follows  bool // this node is a streaming standby
	Timeline cluster.Timeline
	Before   cluster.History   // the ancestors of Timeline
	End      cluster.LSN       // this node's flush LSN
	Told     cluster.Archive   // the primary's last report on the backups, as this node has heard it
	Standbys []StandbyInfo     // the other data nodes
	Server   basebackup.Server // how to reach the local server for a base backup
	Asked    int               // number of base backups that operators have requested
	Awaited  cluster.LSN       // a base backup on any node needs the WAL before this in the archive

	Epoch    cluster.Epoch // numbers the primaries' terms of office; each election begins the next
	Folder   string        // suffix of the repository ID since a takeover
	Claiming bool          // every node runs a release that knows claims, so the writer stores them
	Claims   []string      // the claim tokens committed through raft

	MayUndo   bool // an upgrade or a restore can still be undone, so the repository from before it must stay
	PaddedWAL bool // the unfinished segment is stored as one zero-padded object, for a node of an older release

	// SawWriter is a checksum of the destination to which PID 1 has last seen this cluster's primary write, since its
	// own start. A node that has seen that is no copy, and need not wait as long before it becomes the writer.
	SawWriter string

	// Config holds the versions of the cluster's configuration, oldest first. They are large, so nil means unchanged.
	Config []cluster.ConfigVersion `json:",omitempty"`

	Damaged bool                // this node has a damaged page
	Judged  cluster.PageInquiry // PID 1's answer when a base backup has asked which invalid pages are really damaged

	// PID 1 keeps a copy of the cluster's key-value store in a file, for the primary to upload. StoreCopy counts the
	// changes of that file, and so tells when another upload is due; zero: there is no file.
	StoreCopy uint64

	// Stopped marks the final state, sent at shutdown. Timeline and Before are then those of the last promotion, and
	// End is zero unless the next timeline was to begin there.
	Stopped bool
	Elected bool // at shutdown: no other node was elected after this one
	// At shutdown: the last state in which this node was the writer; a switchover kills the Archiver that knew it.
	Wrote *ClusterState
}

// StandbyInfo describes another data node, which could take a base backup.
type StandbyInfo struct {
	ID          cluster.Incarnation
	Learner     bool           // it is a read replica, for which no commit waits
	Streams     bool           // from the primary
	Damaged     bool           // it has a damaged page
	Backlog     uint64         // bytes of WAL that it has not replayed
	Archives    bool           // it has PGQUORUM_BACKUP set
	Oldest      cluster.LSN    // start of its pg_wal; zero: not known
	Keep        time.Duration  // its retention period
	Made        int64          // the last job that it has finished
	Doing       string         // its current activity
	Failed      string         // why the job Made failed
	FoundDamage bool           // that was for damaged pages
	Volume      cluster.Volume // whether it runs on the original volume, or on a copy
	Name        cluster.NodeName
	Key         string // names its encryption key, or is "none"; empty: it does not say

	KeepMonthly int           // how many monthly base backups it is set to keep
	KeepEarlier time.Duration // for how long it is set to keep the cluster's earlier repositories; zero: for good
}

// shipperKey is the cluster, timeline, role and folder that a shipper, which uploads the WAL, serves. When one of them
// changes, the shipper is replaced, and a primary has to become the writer again.
type shipperKey struct {
	cluster  string
	timeline cluster.Timeline
	primary  bool
	folder   string
}

func (s ClusterState) shipperKey() shipperKey {
	return shipperKey{s.Cluster, s.Timeline, s.Primary, s.Folder}
}

func (s ClusterState) lineage(repo *Repository) lineage {
	return lineage{s.Timeline, s.Before, uint64(repo.Segment)}
}

// SetState takes a new cluster state. A standby remembers the primary's archive status, so that after a promotion it can
// continue from there even while the bucket is unreachable.
func (a *Archiver) SetState(s ClusterState) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if s.Config == nil {
		s.Config = a.state.Config
	}
	// The status says that the backups can be restored only while there is recent evidence, above all an audit, which
	// is a listing of the bucket. A node that has just become the primary has none. So it asks for an audit at once,
	// and may repeat the last primary's report for a limited time, which begins here.
	if s.Primary && !a.state.Primary {
		// The archive has all WAL from before caughtUpAt, so its lag counts from then.
		a.caughtUpAt = cmp.Or(a.caughtUpAt, time.Now())
		a.evidence.begin(time.Now())
		a.auditWanted = true
	}
	if s.Primary && s.shipperKey() != a.lastPrimary.shipperKey() { // its status from an earlier term is stale
		a.status, a.problems = withBucketStatus(nodeStatus(a.status), a.status), problems{}
		// Since is the earliest time that can be restored. It is noted, so that an audit can tell if that has moved.
		a.evidence.window = a.status.Since
	}
	if s.Cluster != "" && s.Folder != a.folder { // nothing is known of a new folder
		a.status, a.folder, a.evidence = nodeStatus(a.status), s.Folder, evidence{}
		a.evidence.begin(time.Now())
	}
	a.state = s
	if s.Primary {
		a.lastPrimary = s
	} else if s.Told.Sent != 0 || s.Told.AgeS != 0 {
		a.status = withBucketStatus(a.status, s.Told)
		a.caughtUpAt = time.Now().Add(-time.Duration(s.Told.AgeS) * time.Second) // the lag also grows while there is no primary
	}
	a.publishLocked()
	a.wakeLocked()
}

// wakeLocked ends the waits of the work loops. The caller holds a.mu.
func (a *Archiver) wakeLocked() {
	if a.changed != nil {
		close(a.changed)
	}
	a.changed = make(chan struct{})
}

// currentState returns the cluster state, and a channel that is closed when it changes.
func (a *Archiver) currentState() (ClusterState, <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.changed == nil {
		a.changed = make(chan struct{})
	}
	return a.state, a.changed
}

// waitForState returns when the cluster state is as wanted, the limit has passed or ctx ends.
func (a *Archiver) waitForState(ctx context.Context, limit time.Duration, wanted func(ClusterState) bool) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for ctx.Err() == nil {
		now, changed := a.currentState()
		if wanted(now) {
			return
		}
		wait(ctx, changed, limit)
	}
}
