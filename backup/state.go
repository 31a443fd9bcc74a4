// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/basebackup"
)

// The backup process takes no part in raft. All that it knows of the cluster is the ClusterState that PID 1 sends it.
//
// The repository is the cluster's folder in the bucket, and a takeover is an operator's command to begin another. The
// writer is the primary, once it has made sure that no other cluster uses the repository. It keeps storing random
// tokens there, its claims, which a copy of the cluster would not know. A job is one base backup that it has ordered.

// ClusterState is the part of the cluster's state that an Archiver needs. PID 1 sends it again after every change.
type ClusterState struct {
	Cluster  string // cluster ID; empty before bootstrap
	Self     cluster.Incarnation
	Primary  bool // this node is the serving primary
	Follows  bool // this node is a streaming standby
	Timeline cluster.Timeline
	Before   cluster.History   // the ancestors of Timeline
	End      cluster.LSN       // this node's flush LSN
	Told     cluster.Archive   // the archive status that the primary reports
	Standbys []StandbyInfo     // the other data nodes
	Server   basebackup.Server // how to reach the local server for a base backup
	Asked    int               // number of base backups that operators have requested
	Awaited  cluster.LSN       // a base backup on any node needs the WAL before this in the archive

	Epoch    cluster.Epoch
	Folder   string   // suffix of the repository ID since a takeover
	Claiming bool     // every node supports claims
	Claims   []string // the claim tokens committed through raft

	MayUndo   bool // the cluster may still return to an earlier repository
	PaddedWAL bool // a node may run a release that cannot read the pieces of a segment

	SawWriter string // the last cluster.Archive.Writes that PID 1 has seen since its start

	// Config holds the versions of the cluster's configuration, oldest first. They are large, so nil means unchanged.
	Config []cluster.ConfigVersion `json:",omitempty"`

	Damaged bool                // this node has a damaged page
	Judged  cluster.PageInquiry // which of the invalid pages in cluster.Archive.Inquiry are damaged

	StoreCopy uint64 // counts the changes of Setup.StoreFile; zero: there is none

	// Stopped marks the final state, sent at shutdown. Timeline and Before are then those of the last promotion, and
	// End is zero unless the next timeline was to begin there.
	Stopped bool
	Elected bool // at shutdown: no other node was elected after this one
	// At shutdown: the last state in which this node was the writer; a switchover kills the Archiver that knew it.
	Wrote *ClusterState
}

// StandbyInfo describes another data node, which could take a base backup.
type StandbyInfo struct {
	ID       cluster.Incarnation
	Learner  bool
	Streams  bool
	Damaged  bool
	Backlog  uint64         // bytes of WAL that it has not replayed
	Archives bool           // it has PGQUORUM_BACKUP set
	Oldest   cluster.LSN    // start of its pg_wal; zero: not known
	Keep     time.Duration  // its retention period
	Made     int64          // the last job that it has finished
	Doing    string         // its current activity
	Failed   string         // why the job Made failed
	Volume   cluster.Volume // whether it runs on the original volume, or on a copy
	Name     cluster.NodeName
	Key      string // names its encryption key, or is "none"; empty: it does not say

	KeepMonthly int // see Setup
	KeepEarlier time.Duration
}

// shipperKey is the cluster, timeline, role and folder that a WAL shipper serves.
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
	if s.Primary && !a.state.Primary { // it repeats the last primary's report, until it has listed the bucket
		a.caughtUpAt = cmp.Or(a.caughtUpAt, time.Now())
		a.evidence.begin(time.Now())
		a.auditWanted = true
	}
	if s.Primary && s.shipperKey() != a.lastPrimary.shipperKey() { // its status from an earlier term is stale
		a.status, a.problems = withBucketStatus(nodeStatus(a.status), a.status), problems{}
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
