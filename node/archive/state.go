// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
)

// The child process that takes the backups has no part in raft. These functions give it what it needs from the
// replicated state and from the other nodes' status reports. An epoch is the time of one primary, and has its own
// timeline. It begins with an election, and has WAL only once the winner is promoted. The repository is the cluster's
// folder in the bucket.

// ClusterState extracts from a node's view the cluster state that the backups need.
func ClusterState(v *view.View, server basebackup.Server) backup.ClusterState {
	s := backup.ClusterState{Self: v.Self, Server: server, Damaged: v.Local.Damaged()}
	if v.State == nil || v.State.Phase != cluster.PhasePromoted {
		return s
	}
	s.Cluster, s.Timeline, s.Before, s.End = v.State.ClusterID, v.Epoch().Timeline, v.State.Lineage(), v.Local.Position.LSN
	setClaims(&s, v.State)
	s.Primary = v.Serving()
	if s.Primary {
		s.Config = v.State.ConfigVersions
	}
	s.Follows = !s.Primary && v.Streaming(v.Self)
	// Told is the primary's report on the backups: Sent is how far the WAL is archived, and AgeS the archive's lag.
	if p, age := v.PrimaryStatus(); p != nil && p.Archive != nil {
		s.Told = *p.Archive
		if s.Told.Sent != 0 || s.Told.AgeS != 0 { // or it says nothing of the lag
			s.Told.AgeS += int64((age + lagRounding).Seconds())
		}
	}
	if v.Local.Archive != nil {
		s.Asked, s.Awaited = v.Local.Archive.Asked, v.Local.Archive.Awaits
	}
	for i := range v.State.Members {
		m := &v.State.Members[i]
		if m.Inc == v.Self || m.Witness {
			continue
		}
		c := backup.StandbyInfo{ID: m.Inc, Learner: m.Learner, Streams: v.Streaming(m.Inc)}
		if st, _ := v.StatusOf(m.Inc); st != nil && st.Archive != nil {
			c.Backlog, c.Archives, c.Oldest, c.Made, c.Doing = st.Backlog, true, st.Archive.Oldest, st.Archive.Made, st.Archive.Doing
			c.Failed, c.FoundDamage = st.Archive.Failed, st.Archive.FoundDamage
			c.Volume, c.Name, c.Key = st.Archive.Volume, m.Name, st.Archive.Key
			c.Damaged = st.Damaged()
			c.Keep = time.Duration(st.Archive.KeepS) * time.Second
			c.KeepMonthly, c.KeepEarlier = st.Archive.KeepMonthly, time.Duration(st.Archive.KeepEarlierS)*time.Second
			s.Awaited = max(s.Awaited, st.Archive.Awaits)
		}
		s.Standbys = append(s.Standbys, c)
	}
	return s
}

// FinalClusterState returns the final cluster state of a node whose agent has stopped. st is the last replicated state it
// knows, or nil.
func FinalClusterState(st *cluster.State, self cluster.Incarnation) backup.ClusterState {
	s := backup.ClusterState{Self: self, Stopped: true}
	if st == nil || st.Phase == cluster.PhaseBlank {
		return s
	}
	e := st.Epoch()
	s.Cluster, s.Timeline, s.Before, s.Elected = st.ClusterID, e.Timeline, st.Lineage(), e.Primary == self
	setClaims(&s, st)
	s.Config = st.ConfigVersions
	// Between an election and its promotion, the WAL that is left to archive is that of the previous timeline.
	switch {
	case e.Promoted:
	case e.Root || len(s.Before) == 0: // upgraded data has no WAL before its promotion
		s.Elected = false
	default: // the new timeline has no commits, and the old one ends at the elected position
		s.Timeline, s.End, s.Before = e.Elected.Timeline, e.Elected.LSN, s.Before[:len(s.Before)-1]
	}
	return s
}

// setClaims sets what decides where and how the backups may be written. Claims are the random tokens that the cluster
// has committed for its repository, by which it tells itself from a copy. Level is the feature level that all nodes
// support.
func setClaims(s *backup.ClusterState, st *cluster.State) {
	s.Epoch, s.Folder, s.Claiming = st.Epoch().Epoch, st.ArchiveFolder, st.Level >= cluster.LevelClaims
	// An older release reads an unfinished segment only as one padded object. WayBack is the data that is kept to undo
	// an upgrade or a restore.
	s.PaddedWAL, s.MayUndo = st.Level < cluster.LevelPieces, st.WayBack != nil
	for _, c := range st.Claims {
		s.Claims = append(s.Claims, c.Token)
	}
}

// lastAsWriter returns the last state in which this node wrote to the repository, given the previous result and the
// current state. It returns nil if another node has written since.
func lastAsWriter(before *backup.ClusterState, now backup.ClusterState) *backup.ClusterState {
	switch {
	case now.Follows, now.Primary && now.Told.Doubt: // Doubt: the repository may be another cluster's
		return nil
	case now.Primary && now.Told.Sent != 0:
		now.Config = nil // the final state has it
		return &now
	}
	return before
}

// lagRounding is what a reported lag may lack: it is rounded down, and published once a second.
const lagRounding = 2 * time.Second
