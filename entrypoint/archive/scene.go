// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgctl/basebackup"
)

// Scene is what the backups need to know of a node and its cluster.
func Scene(v *view.View, server basebackup.Server) backup.Scene {
	s := backup.Scene{Self: v.Self, Server: server}
	if v.State == nil || v.State.Phase != cluster.PhasePromoted {
		return s
	}
	s.Cluster, s.Timeline, s.Before, s.End = v.State.ClusterID, v.Epoch().Timeline, v.State.Lineage(), v.Local.Position.LSN
	s.Primary = v.Serving()
	s.Follows = !s.Primary && v.Streaming(v.Self)
	if p, _ := v.PrimaryStatus(); p != nil && p.Archive != nil {
		s.Told = *p.Archive
	}
	if v.Local.Archive != nil {
		s.Asked = v.Local.Archive.Asked
	}
	for i := range v.State.Members {
		m := &v.State.Members[i]
		if m.Inc == v.Self || m.Witness {
			continue
		}
		c := backup.Candidate{ID: m.Inc, Learner: m.Learner, Streams: v.Streaming(m.Inc)}
		if st, _ := v.StatusOf(m.Inc); st != nil && st.Archive != nil {
			c.Backlog, c.Archives, c.Oldest, c.Made, c.Doing = st.Backlog, true, st.Archive.Oldest, st.Archive.Made, st.Archive.Doing
			c.Keep = time.Duration(st.Archive.KeepS) * time.Second
		}
		s.Standbys = append(s.Standbys, c)
	}
	return s
}
