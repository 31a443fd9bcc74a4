// SPDX-License-Identifier: Apache-2.0

package api

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/api/verdict"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// A replaced member is neither listed nor waited for. A joining one is listed.
func TestRemovedMemberIsNotListed(t *testing.T) {
	v := onPrimary()
	v.State.Removed = []cluster.Incarnation{0x4444}
	gone := peerOf("pg3", 0x4444, standbyStatus())
	gone.Linked, gone.LinkAge, gone.StatusAge = false, 93*time.Second, 93*time.Second
	v.Peers = append(v.Peers, gone, peerOf("pg4", 0x5555, cluster.Status{Role: cluster.RoleDown}))
	var got []string
	for _, m := range Status(v).Members {
		got = append(got, m.Name)
	}
	if want := []string{"pg1", "pg2", "pg3", "pg4"}; !slices.Equal(got, want) {
		t.Errorf("status lists %v, want %v", got, want)
	}
}

// An inactive node reports no missing quorum, even while raft still counts its vote.
func TestInactiveNodeReportsNoMissingQuorum(t *testing.T) {
	for what, f := range map[string]func(*cluster.State){
		"removed":     func(s *cluster.State) { s.Members = slices.Delete(s.Members, 1, 2) },
		"quarantined": func(s *cluster.State) { s.Members[1].Quarantined = true },
	} {
		v := partitionedStandby()
		if v.QuorumAdvice() == "" {
			t.Fatal("an isolated member reports no missing nodes")
		}
		if f(v.State); v.QuorumAdvice() != "" {
			t.Errorf("%s: %s", what, v.QuorumAdvice())
		}
	}
}

// A primary that was lost while it reduced its copies to one may have acknowledged commits alone, although the
// durability in force still names its standby.
func TestOnlyCopyUnderPendingDurability(t *testing.T) {
	v := change(partitionedStandby(), func(v *view.View) {
		v.State.Members[2].Witness = true
		v.State.D = cluster.Durability{Set: []cluster.Incarnation{pg1, pg2}, K: 1, Mode: cluster.ModeQuorum}
		v.State.Phase = cluster.PhaseElecting
		v.Peers[1].Linked = true
	})
	if got := v.QuorumAdvice(); got != "" {
		t.Fatalf("the standby has every commit, but the advice is %q", got)
	}
	v.State.Pending = &cluster.Durability{Set: []cluster.Incarnation{pg1}, Mode: cluster.ModeQuorum}
	if got := v.QuorumCommand(); got != "pgquorum failover" {
		t.Errorf("the command is %q, and the advice %q", got, v.QuorumAdvice())
	}
}

// A node with a foreign volume reports that first, and never advises continuing with it.
func TestMisplacedVolume(t *testing.T) {
	const other, old, stale = cluster.OtherCluster, cluster.StaleSelf, cluster.StalePeer
	for _, c := range []struct {
		pg1, pg3 cluster.Mismatch
		want     string
	}{
		{other, other, "this volume is from another cluster than those of pg1 and pg3. Give pg2 its own volume back, or move that one aside"},
		{other, "", "the volumes of pg2 and pg1 are from different clusters. Give the node with the wrong one its own volume back, or move that one aside"},
		{"", old, "this volume was rolled back or copied: pg3 knows of a later start of pg2. Move the volume of pg2 aside: the node will be cloned"},
		{cluster.OtherSecret, "", "pg2 has another PGQUORUM_SECRET than pg1: give every node the same"},
		{stale, "", "2 of 3 nodes are needed; pg1 cannot help with a volume that was rolled back or copied; start pg3, or fix the network"},
		{stale, stale, "2 of 3 nodes are needed; pg1 and pg3 cannot help with a volume that was rolled back or copied; bring the last volumes of pg1 and pg3 back"},
	} {
		v := change(partitionedStandby(), func(v *view.View) {
			v.HasData, v.Apart = true, map[cluster.NodeName]cluster.Mismatch{"pg1": c.pg1, "pg3": c.pg3}
		})
		if got := Status(v).Lacking; got != c.want {
			t.Errorf("%q\nwant %q", got, c.want)
		}
		if a := inService(v); a.ok || a.why != c.want {
			t.Errorf("ready: %+v", a)
		}
		if o := healthOutcome(v, checkPassed); o.Message != c.want {
			t.Errorf("healthy: %+v", o)
		}
	}
	if v := change(onPrimary(), func(v *view.View) {
		v.Local.Serving, v.Apart = false, map[cluster.NodeName]cluster.Mismatch{"pg4": other}
	}); v.QuorumAdvice() != "" {
		t.Errorf("a majority is there: %s", v.QuorumAdvice())
	}
}

// A removed node reports its removal, and not its stale view of the cluster.
func TestRemovedNodeReportsRemoval(t *testing.T) {
	v := change(partitionedStandby(), func(v *view.View) { v.Removed = "an operator removed pg2 from the cluster" })
	if d := Status(v); d.Phase != status.PhaseRemoved || d.Forming != v.Removed || d.Cluster != "" || len(d.Members) != 1 || d.Members[0].Name != "pg2" {
		t.Errorf("%+v", d)
	}
	if a := inService(v); a.ok || a.why != v.Removed {
		t.Errorf("ready: %+v", a)
	}
	_, client := socket(t, &fakeNode{view: v})
	res, err := client.Get("http://node" + status.PathHealth)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	var o status.Outcome
	if err := json.NewDecoder(res.Body).Decode(&o); err != nil || !o.OK || o.Message != v.Removed {
		t.Errorf("%+v, %v", o, err)
	}
}

// Each node's version is shown, also of an absent one, and which nodes hold up a rolling update.
func TestMemberVersions(t *testing.T) {
	v := change(onPrimary(), func(v *view.View) {
		v.Version = "0.3"
		for i, p := range []cluster.Program{{Level: cluster.Level, Version: "0.3"}, {Level: cluster.Level, Version: "0.3"}, {Level: cluster.Level - 1, Version: "0.2"}} {
			v.State.Members[i].Program = p
		}
		v.Peers[0].Version = "0.3.1" // started again, and not registered yet
		v.Peers[1].Linked = false
	})
	d := Status(v)
	var got []string
	for _, m := range d.Members {
		got = append(got, m.Name+" "+m.Version)
	}
	if want := "pg1 0.3, pg2 0.3.1, pg3 0.2"; strings.Join(got, ", ") != want || d.Update != "not finished: pg3 runs 0.2" {
		t.Errorf("%s; update %s", got, d.Update)
	}
	v.State.Members[2].Quarantined = true
	if d := Status(v); d.Update != "" {
		t.Errorf("an inactive node holds up the update: %s", d.Update)
	}
}

// A node with the data of another cluster plays no role, even if the state still calls it the primary; and a peer
// without a link is shown with the reason.
func TestMembersSayWhatIsWrong(t *testing.T) {
	v := change(onPrimary(), func(v *view.View) {
		v.Local.Serving, v.Local.Role, v.Local.OtherSystem = false, cluster.RoleDown, true
		v.Peers[1].Linked, v.Peers[1].LinkAge = false, 12*time.Second
		v.Unreached = map[cluster.NodeName]string{"pg2": "it was rolled back", "pg3": "nothing listens on pg3:7432"}
		v.Peers = v.Peers[1:] // pg2 has not been linked since the start
	})
	got := map[string]string{}
	for _, m := range Status(v).Members {
		got[m.Name] = m.Role + ", " + m.State + ", " + m.WhyNot
	}
	if want := "none, down, "; got["pg1"] != want {
		t.Errorf("pg1: %q, want %q", got["pg1"], want)
	}
	if want := "standby, unreachable, no link for 12s: nothing listens on pg3:7432"; got["pg3"] != want {
		t.Errorf("pg3: %q, want %q", got["pg3"], want)
	}
	if m := Status(change(onPrimary(), func(v *view.View) {
		v.Local.Kept = []cluster.RetainedWAL{{Inc: pg2, Gone: true}}
		v.Peers[0].Status = &cluster.Status{Task: string(cluster.TaskClone), Problems: failure("the last copy failed")}
	})).Members[1]; m.State != "cloning" || m.WALKept != nil {
		t.Errorf("no WAL is kept for a node that is being cloned again, and none is missing: %+v", m)
	}
	away := commitsWait(time.Minute)
	away.Local.Kept = []cluster.RetainedWAL{{Inc: pg2, Gone: true}, {Inc: pg3, Bytes: 3 << 30, Most: 20 << 30}}
	if m := Status(away).Members; m[0].WALKept != nil || m[1].WALKept == nil || !m[1].WALKept.Gone || m[2].WALKept == nil || m[2].WALKept.Bytes != 3<<30 {
		t.Errorf("kept: %+v", m)
	}
	away.Local.Kept[1].Bytes = 1 << 20
	if m := Status(away).Members[2]; m.WALKept != nil {
		t.Errorf("less than a segment: %+v", m.WALKept)
	}
	if want := "standby, unreachable, no link: it was rolled back"; got["pg2"] != want {
		t.Errorf("pg2: %q, want %q", got["pg2"], want)
	}
}

// TestRefusedLinks: a node that answers needs no start, and is no reason for a recovery.
func TestRefusedLinks(t *testing.T) {
	const why = "pg2 belongs to the cluster from before the recovery"
	both := []cluster.NodeName{"pg1", "pg3"}
	for name, c := range map[string]struct {
		refusals []cluster.NodeName
		mismatch cluster.Mismatch
		want     []string // how each finding ends
	}{
		"all refuse":     {both, "", []string{"the link to pg1 and pg3 is refused: " + why}},
		"another secret": {both, cluster.OtherSecret, []string{"pg2 has another PGQUORUM_SECRET than pg1 and pg3: give every node the same"}},
		"one is down":    {both[:1], "", []string{"pgquorum recover"}},
	} {
		v := partitionedStandby()
		v.HasData, v.Refusals, v.Unreached = true, c.refusals, map[cluster.NodeName]string{"pg1": why, "pg3": why}
		v.Apart = map[cluster.NodeName]cluster.Mismatch{"pg1": c.mismatch, "pg3": c.mismatch}
		found := verdict.Of(Status(v)).Findings
		if len(found) != len(c.want) {
			t.Fatalf("%s: %+v", name, found)
		}
		for i, f := range found {
			text := f.Label + f.Text + f.Remedy
			if !strings.HasSuffix(text, c.want[i]) {
				t.Errorf("%s: %s", name, text)
			}
		}
	}
}
