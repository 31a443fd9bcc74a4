// SPDX-License-Identifier: Apache-2.0

package api

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestBackupsLacking: a missing PGQUORUM_BACKUP is reported at once, not only when that node becomes primary.
func TestBackupsLacking(t *testing.T) {
	const rest = ": no backups are taken while such a node is the primary"
	v := onPrimary()
	if b := Status(v).Backups; b == nil || b.Lacking != "" {
		t.Errorf("all have it: %+v", b)
	}
	v.Peers[1].Status.Archive = nil
	if b := Status(v).Backups; b.Lacking != "PGQUORUM_BACKUP is missing on pg3"+rest || b.Last == "" {
		t.Errorf("a standby lacks it: %+v", b)
	}
	v.Local.Archive = nil
	if b := Status(v).Backups; b == nil || b.Lacking != "PGQUORUM_BACKUP is missing on pg1, pg3"+rest {
		t.Errorf("the primary lacks it too: %+v", b)
	}
	v.Peers[0].Status.Archive = nil
	if b := Status(v).Backups; b != nil {
		t.Errorf("nobody has it: %+v", b)
	}
}

// TestFirstStart: the status reports the progress of the bootstrap.
func TestFirstStart(t *testing.T) {
	want := map[string]string{
		"the database is initialized": "the database is being prepared on pg1",
		"the database is cloned":      "the database is on pg1; clients are accepted once a second node has cloned it",
	}
	for _, s := range situations() {
		if s.view.State == nil || s.view.Removed != "" {
			continue
		}
		if got := Status(s.view).Forming; got != want[s.name] {
			t.Errorf("%s: %s", s.name, got)
		}
	}
}

// TestFirstStartFails: a failed initialization is not reported as in progress.
func TestFirstStartFails(t *testing.T) {
	v := onStandby()
	v.State.Founder, v.State.Phase, v.State.Epochs = pg1, cluster.PhaseBlank, nil
	v.Peers[0] = peerOf("pg1", pg1, cluster.Status{Role: cluster.RoleDown, Problems: failure("the first initialisation of the data failed")})
	if got := Status(v).Forming; !strings.HasPrefix(got, "there is no database: initialization has failed on pg1") {
		t.Error(got)
	}
}

// TestOneCopy: after a recovery one node has all data, until another one has cloned it. A cluster that was bootstrapped
// with one node is not reported.
func TestOneCopy(t *testing.T) {
	for _, former := range [][]string{nil, {"7c1f9a2b4d5e6f70"}} {
		v := change(onPrimary(), func(v *view.View) {
			v.State.Former, v.State.Members, v.Peers = former, v.State.Members[:1], nil
			v.State.D = cluster.Durability{Set: []cluster.Incarnation{pg1}, Mode: cluster.ModeQuorum}
		})
		if got := Status(v).OneCopy; got != (former != nil) {
			t.Errorf("former clusters %v: one copy is %t", former, got)
		}
	}
}

// TestTwoAreNotRedundant: of two nodes that vote, neither may be lost.
func TestTwoAreNotRedundant(t *testing.T) {
	v := onPrimary()
	if !redundant(v) {
		t.Fatal("three are not redundant")
	}
	s := v.State
	s.Members, s.D.Set, s.Configs[0].Voters, v.Peers = s.Members[:2], s.D.Set[:2], s.Voters()[:2], v.Peers[:1]
	if redundant(v) {
		t.Error("two are redundant")
	}
}

// TestRedundancyNeedsDiskSpace: a node that is short of space ends redundancy, and the status says why. One that is only
// low does not (PROTOCOL 12.14).
func TestRedundancyNeedsDiskSpace(t *testing.T) {
	v := onPrimary()
	standby := v.Peers[0].Status
	if standby.Disk = (cluster.DiskBudget{Low: true, CloneLacks: 1}); !redundant(v) {
		t.Error("a warning ends redundancy")
	}
	standby.Disk.Short = "only 3 of 65536 inodes are free"
	if d := Status(v); d.Redundant || d.Members[1].Trouble != "disk space is short: "+standby.Disk.Short {
		t.Errorf("redundant: %t, %+v", d.Redundant, d.Members[1])
	}
	if standby.Disk, standby.Room = (cluster.DiskBudget{}), cluster.PressureReadOnly; redundant(v) {
		t.Error("a disk that would refuse writes is ignored")
	}
}

// TestMissedRulesArePrivate: they name users, databases and networks.
func TestMissedRulesArePrivate(t *testing.T) {
	v := &view.View{MissedRules: []string{"host shop app 10.0.0.0/8 md5"}}
	if own, public := Status(v).MissedRules, Public(v).MissedRules; len(own) != 1 || public != nil {
		t.Errorf("the operator sees %q, and everybody %q", own, public)
	}
}
