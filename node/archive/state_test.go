// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
)

// TestClusterState: a node sends WAL only while it serves under a lease (PROTOCOL 19.3).
func TestClusterState(t *testing.T) {
	s := &cluster.State{
		ClusterID: "c", Phase: cluster.PhasePromoted, Members: []cluster.Member{{Inc: 1, Name: "pg1"}, {Inc: 2, Name: "pg2"}, {Inc: 3, Name: "w", Witness: true}},
		Epochs: []cluster.EpochRecord{{Epoch: 1, Primary: 1, Timeline: 1, Promoted: true}}, ConfigVersions: []cluster.ConfigVersion{{Version: 1}},
	}
	v := &view.View{Self: 1, State: s, Local: cluster.Status{
		Role: cluster.RoleServing, Epoch: 1, Serving: true, LeaseLeftMS: 900, Position: cluster.Position{Timeline: 1, LSN: 0x500}, Archive: &cluster.Archive{Asked: 2, Sent: 0x400},
	}}
	got := ClusterState(v, basebackup.Server{})
	if !got.Primary || got.Follows || got.End != 0x500 || got.Told.Sent != 0x400 || got.Asked != 2 || len(got.Standbys) != 1 || got.Standbys[0].ID != 2 {
		t.Errorf("it serves: %+v", got)
	}
	if final := FinalClusterState(s, 1); len(got.Config) != 1 || len(final.Config) != 1 {
		t.Errorf("the configuration is %v, and at shutdown %v", got.Config, final.Config)
	}
	v.Local.LeaseLeftMS = 0
	if got := ClusterState(v, basebackup.Server{}); got.Primary {
		t.Errorf("its lease is over: %+v", got)
	}
	s.Phase = cluster.PhaseElecting
	if got := ClusterState(v, basebackup.Server{}); got.Cluster != "" {
		t.Errorf("an election is open: %+v", got)
	}
}

// TestFinalClusterState: a node that is stopped between its election and its promotion archives the old timeline, up to where
// it was elected.
func TestFinalClusterState(t *testing.T) {
	s := &cluster.State{ClusterID: "c", Phase: cluster.PhasePromoting, Epochs: []cluster.EpochRecord{
		{Epoch: 1, Primary: 1, Timeline: 1, Promoted: true}, {Epoch: 2, Primary: 2, Timeline: 2, Elected: cluster.Position{Timeline: 1, LSN: 0x500}},
	}}
	if got := FinalClusterState(s, 2); !got.Elected || got.Timeline != 1 || got.End != 0x500 || len(got.Before) != 0 {
		t.Errorf("elected: %+v", got)
	}
	s.Phase, s.Epochs[1].Promoted = cluster.PhaseElecting, true
	if got := FinalClusterState(s, 2); !got.Elected || got.Timeline != 2 || got.End != 0 || len(got.Before) != 1 {
		t.Errorf("promoted, and no node is elected after it: %+v", got)
	}
	if got := FinalClusterState(s, 1); got.Elected || !got.Stopped {
		t.Errorf("the one before: %+v", got)
	}
}

// TestAwaitedByAnyNode: the primary learns which WAL a base backup needs, wherever that is taken (PROTOCOL 19.5).
func TestAwaitedByAnyNode(t *testing.T) {
	s := &cluster.State{
		Phase: cluster.PhasePromoted, Members: []cluster.Member{{Inc: 1}, {Inc: 2}},
		Epochs: []cluster.EpochRecord{{Epoch: 1, Primary: 1, Timeline: 1, Promoted: true}},
	}
	for _, c := range []struct{ primary, standby cluster.LSN }{{0x500, 0}, {0, 0x500}} {
		v := &view.View{
			Self: 1, State: s, Local: cluster.Status{Archive: &cluster.Archive{Awaits: c.primary}},
			Peers: []view.Peer{{Inc: 2, Status: &cluster.Status{Archive: &cluster.Archive{Awaits: c.standby}}}},
		}
		if got := ClusterState(v, basebackup.Server{}).Awaited; got != 0x500 {
			t.Errorf("%+v: %s is awaited", c, got)
		}
	}
}
