// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"flag"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

var rewrite = flag.Bool("rewrite", false, "write the golden files")

// golden compares with a file, or writes it.
func golden(t *testing.T, path, got string) {
	t.Helper()
	if *rewrite {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil || got != string(want) {
		t.Errorf("%s is stale (%v); run go test with -rewrite. Got:\n%s", path, err, got)
	}
}

// fixed is a Node whose view a test sets.
type fixed struct {
	mu      sync.Mutex
	view    *view.View
	request func(context.Context, cluster.Request) (cluster.Response, error)
}

func (f *fixed) View() *view.View {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.view
}

func (f *fixed) Request(ctx context.Context, r cluster.Request) (cluster.Response, error) {
	return f.request(ctx, r)
}

const (
	pg1 = cluster.Incarnation(0x1111)
	pg2 = cluster.Incarnation(0x2222)
	pg3 = cluster.Incarnation(0x3333)
	end = cluster.LSN(0x5000148)
)

var runs = cluster.Program{Level: cluster.Level, Version: "0.1"}

func state() *cluster.State {
	all := []cluster.Incarnation{pg1, pg2, pg3}
	return &cluster.State{
		Level: cluster.Level, ClusterID: "7c1f9a2b4d5e6f70", System: 7400000000000000001,
		Members: []cluster.Member{
			{Inc: pg1, Name: "pg1", Voter: true, Priority: 100, Program: runs},
			{Inc: pg2, Name: "pg2", Voter: true, Priority: 100, Program: runs},
			{Inc: pg3, Name: "pg3", Voter: true, Priority: 100, Program: runs},
		},
		Configs: []cluster.VoterConfig{{Index: 1, Voters: all}},
		Epochs: []cluster.EpochRecord{
			{Epoch: 1, Primary: pg2, Timeline: 1, Promoted: true},
			{
				Epoch: 2, Primary: pg1, Timeline: 2, Elected: cluster.Position{Timeline: 1, LSN: 0x3000000}, Switch: 0x3000060, Promoted: true,
				Cause: cluster.CauseEvidence, Down: 1766509512000, Served: 1766509512345,
			},
		},
		Phase: cluster.PhasePromoted, D: cluster.Durability{Set: all, K: 1, Mode: cluster.ModeQuorum}, LeaseMS: 2000,
		History: []cluster.Decided{
			{Index: 9, Epoch: 2, What: "elect", Rule: "F250", Detail: "pg1 has the best position", At: 1766509512100, Reports: []string{"pg1 had 1:0/3000000"}},
			{Index: 11, Epoch: 2, What: "admitted", Timings: []cluster.NamedDuration{{Name: "promote", MS: 12}}},
		},
	}
}

func primaryStatus() cluster.Status {
	sender := func(n cluster.NodeName, inc cluster.Incarnation) cluster.Sender {
		return cluster.Sender{App: cluster.SyncName(n, inc, 2), Flush: end, Replay: end, State: "streaming", Sync: "quorum"}
	}
	return cluster.Status{
		Role: cluster.RoleServing, Epoch: 2, Position: cluster.Position{Timeline: 2, LSN: end}, Known: true, Eligible: true,
		Serving: true, LeaseLeftMS: 1800, Port: 5432, Senders: []cluster.Sender{sender("pg2", pg2), sender("pg3", pg3)},
		Archive: &cluster.Archive{Until: 0x3000000, AgeS: 4, Last: &cluster.BaseBackup{At: 1700000000, Node: "pg2", Bytes: 31 << 20}, Since: 1699000000, Tried: 1700000100, TriedS: 12},
	}
}

func standbyStatus() cluster.Status {
	return cluster.Status{
		Role: cluster.RoleFollowing, Epoch: 2, Position: cluster.Position{Timeline: 2, LSN: end}, Known: true, Eligible: true,
		Streaming: true, ReplayLSN: end, Port: 5432, Task: "following", Archive: &cluster.Archive{},
	}
}

func peerOf(name cluster.NodeName, inc cluster.Incarnation, s cluster.Status) view.Peer {
	return view.Peer{Name: name, Inc: inc, Linked: true, LinkAge: time.Minute, Status: &s, StatusAge: 40 * time.Millisecond}
}

// onPrimary is the view of pg1, the primary of a healthy cluster.
func onPrimary() *view.View {
	return &view.View{
		Name: "pg1", Self: pg1, State: state(), Local: primaryStatus(), Leader: pg2, Term: 4, Applied: 12,
		Registered: true, Decision: "serving", Rule: "R440", Version: "0.1", Now: time.Minute,
		Peers: []view.Peer{peerOf("pg2", pg2, standbyStatus()), peerOf("pg3", pg3, standbyStatus())},
		Gateways: []view.Gateway{
			{Name: "app1", Address: "10.0.0.7", Ports: []view.GatewayPort{
				{Leads: "primary", Clients: 12, Waiting: 1, Waited: 4, WaitedMS: 1500, Refused: map[string]uint64{"no primary": 2, "shut": 0}},
				{Leads: "standby", Clients: 3},
			}},
			{Name: "app1", Address: "10.0.0.8", Ports: []view.GatewayPort{{Leads: "primary", Clients: 5}}},
		},
	}
}

// onStandby is the view of pg2, a standby of a healthy cluster and the leader.
func onStandby() *view.View {
	v := onPrimary()
	v.Name, v.Self, v.Local, v.Decision, v.Rule = "pg2", pg2, standbyStatus(), "following", "R699"
	v.Peers = []view.Peer{peerOf("pg1", pg1, primaryStatus()), peerOf("pg3", pg3, standbyStatus())}
	return v
}

type situation struct {
	name string
	view *view.View
}

func change(v *view.View, f func(*view.View)) *view.View {
	f(v)
	return v
}

// situations are the views of the golden tests, in order.
func situations() []situation {
	return append(healthySituations(), badSituations()...)
}

func healthySituations() []situation {
	return []situation{
		{"forming", &view.View{
			Name: "pg1", Self: pg1, Forming: "form a cluster: waiting for pg2, pg3", Version: "0.1", Now: time.Second,
			Local: cluster.Status{Role: cluster.RoleDown}, Peers: []view.Peer{{Name: "pg2"}, {Name: "pg3", Inc: pg3, Linked: true}},
		}},
		{"aside", &view.View{
			Name: "pg1", Self: pg1, Forming: "the volume has data of an older image", Aside: true, Version: "0.1", Now: time.Second,
		}},
		{"the first data are made", change(onStandby(), func(v *view.View) {
			v.State.Founder, v.State.Phase, v.State.Epochs, v.State.D = pg1, cluster.PhaseBlank, nil, cluster.Durability{Set: []cluster.Incarnation{pg1}}
			v.Local = cluster.Status{Role: cluster.RoleDown, WhyNot: "no data"}
			v.Peers[0] = peerOf("pg1", pg1, cluster.Status{Role: cluster.RoleDown, WhyNot: "no data", Task: "init"})
		})},
		{"the first data are copied", change(onStandby(), func(v *view.View) {
			v.State.Founder, v.State.NeedsCopy, v.State.Epochs, v.State.D = pg1, true, v.State.Epochs[:1], cluster.Durability{Set: []cluster.Incarnation{pg1}}
			v.State.Epochs[0].Primary = pg1
			v.Local = cluster.Status{Role: cluster.RoleDown, WhyNot: "no data", Task: "clone", TaskNote: "12 of 23 MB"}
			v.Peers[0] = peerOf("pg1", pg1, cluster.Status{Role: cluster.RolePromoting, Epoch: 1, LeaseLeftMS: 1800})
			v.Peers[1] = peerOf("pg3", pg3, cluster.Status{Role: cluster.RoleDown, WhyNot: "no data", TaskNote: "waiting for a source to clone from"})
		})},
		{"primary", onPrimary()},
		{"standby", onStandby()},
		{"standby with other collations", change(onStandby(), func(v *view.View) { v.Local.Texts = cluster.TextsUnchecked })},
		{"standby far behind", change(onStandby(), func(v *view.View) {
			v.Local.ReplayLSN = end - 20<<20
			v.Local.Position.LSN = end - 20<<20
			p := primaryStatus()
			p.Senders[0].State, p.Senders[0].Flush = "catchup", end-20<<20
			v.Peers[0] = peerOf("pg1", pg1, p)
		})},
		{"standby of an unlisted kind", change(onStandby(), func(v *view.View) {
			v.State.D.Set = []cluster.Incarnation{pg1, pg3}
			p := primaryStatus()
			p.Senders[0].Sync = "async"
			v.Peers[0] = peerOf("pg1", pg1, p)
		})},
		{"promoting", change(onPrimary(), func(v *view.View) {
			v.State.Phase = cluster.PhasePromoting
			v.Local.Role, v.Local.Serving, v.Local.Senders = cluster.RolePromoting, false, nil
		})},
		{"admitting", change(onPrimary(), func(v *view.View) { v.Local.Role, v.Local.Serving = cluster.RolePromoting, false })},
		{"cloning", change(onStandby(), func(v *view.View) {
			v.Local = cluster.Status{Role: cluster.RoleDown, Epoch: 2, Task: "clone", TaskNote: "412 of 900 MB", WhyNot: "no data"}
			p := primaryStatus()
			p.Senders = p.Senders[1:]
			v.Peers[0] = peerOf("pg1", pg1, p)
		})},
		{"successor joins", change(onStandby(), func(v *view.View) {
			v.Peers[1] = peerOf("pg3", 0x4444, cluster.Status{Role: cluster.RoleDown, Task: "not a member (yet)"})
		})},
		{"witness", change(onStandby(), func(v *view.View) {
			v.State.Members[1].Witness = true
			v.State.D.Set = []cluster.Incarnation{pg1, pg3}
			v.Local = cluster.Status{Role: cluster.RoleDown, Epoch: 2, WhyNot: "witness"}
		})},
		{"the witness is away", change(onPrimary(), func(v *view.View) {
			v.State.Members[2].Witness = true
			v.State.D.Set = []cluster.Incarnation{pg1, pg2}
			v.Peers[1].Linked, v.Peers[1].LinkAge, v.Peers[1].StatusAge = false, time.Minute, time.Minute
		})},
		{"one copy", change(onPrimary(), func(v *view.View) {
			v.State.D = cluster.Durability{Set: []cluster.Incarnation{pg1}, Mode: cluster.ModeQuorum}
		})},
		{"change pending", change(onPrimary(), func(v *view.View) {
			v.State.Pending = &cluster.Durability{Set: []cluster.Incarnation{pg1, pg2}, K: 1, Mode: cluster.ModeQuorum}
		})},
	}
}

func badSituations() []situation {
	return []situation{
		{"lease ran out", change(onPrimary(), func(v *view.View) { v.Local.LeaseLeftMS = 0 })},
		{"postgres of the primary down", change(onPrimary(), func(v *view.View) {
			v.Local = cluster.Status{Role: cluster.RoleDown, Epoch: 2, LeaseLeftMS: 900, Task: "postgres is down"}
		})},
		{"paused without a primary", change(onStandby(), func(v *view.View) {
			v.State.Paused = true
			v.Peers[0].Linked, v.Peers[0].LinkAge, v.Peers[0].StatusAge = false, time.Minute, time.Minute
		})},
		{"fenced in an election", change(onStandby(), func(v *view.View) {
			v.State.Phase = cluster.PhaseElecting
			v.Local.Role, v.Local.Streaming = cluster.RoleFenced, false
			v.Peers[0].Linked, v.Peers[0].LinkAge, v.Peers[0].StatusAge = false, 1200*time.Millisecond, 1300*time.Millisecond
			v.Decision, v.Rule = "waiting for the election", "R240"
		})},
		{"fenced after an election", change(onStandby(), func(v *view.View) {
			v.Local.Role, v.Local.Streaming, v.Local.TaskNote = cluster.RoleFenced, false, "diverged: waiting for the primary's checkpoint"
			p := primaryStatus()
			p.Senders = p.Senders[1:]
			v.Peers[0] = peerOf("pg1", pg1, p)
		})},
		{"alone after a stop of all", change(alone(), func(v *view.View) {
			v.Registered, v.HasData = false, true
			v.Local = cluster.Status{
				Role: cluster.RoleDown, Epoch: 2, Position: cluster.Position{Timeline: 1, LSN: 0x3000000}, WhyNot: "its data are not read yet",
				Task: "waiting until the cluster knows of this start",
			}
		})},
		{"alone, and the others lost their volumes", change(alone(), func(v *view.View) {
			v.Peers = append(v.Peers, peerOf("pg1", 0x4444, cluster.Status{Role: cluster.RoleDown}), peerOf("pg3", 0x5555, cluster.Status{Role: cluster.RoleDown}))
		})},
		{"pair without its other copy", change(alone(), func(v *view.View) {
			v.State.Members[2].Witness = true
			v.State.D.Set = []cluster.Incarnation{pg1, pg2}
			v.State.Epochs[len(v.State.Epochs)-1].Primary = pg2
			v.Peers[1].Linked = true
			v.Local.Role = cluster.RolePromoting
		})},
		{"the only copy is away", change(alone(), func(v *view.View) {
			v.State.Members[2].Witness = true
			v.State.D = cluster.Durability{Set: []cluster.Incarnation{pg1}, Mode: cluster.ModeQuorum}
			v.State.Phase = cluster.PhaseElecting
			v.Peers[1].Linked = true
		})},
		{"standby cut off", alone()},
		{"commits wait", commitsWait(12 * time.Second)},
		{"removed", change(alone(), func(v *view.View) {
			v.Removed = "an operator removed pg2 from the cluster"
			v.Local = cluster.Status{Role: cluster.RoleDown, Epoch: 2, Trouble: v.Removed}
		})},
		{"wrong data", change(onStandby(), func(v *view.View) {
			v.Local = cluster.Status{Role: cluster.RoleDown, Trouble: "PGDATA belongs to another Postgres cluster", WhyNot: "no data"}
		})},
	}
}

// TestFirstStart: while there are no data yet, that is what the status says.
func TestFirstStart(t *testing.T) {
	want := map[string]string{
		"the first data are made":   "the database is being made on pg1; the others copy it afterwards",
		"the first data are copied": "the database is on pg1; clients are let in when a second node has copied it",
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

// TestFirstStartFails: nobody is told that the database is being made, when it never will be.
func TestFirstStartFails(t *testing.T) {
	v := onStandby()
	v.State.Founder, v.State.Phase, v.State.Epochs = pg1, cluster.PhaseBlank, nil
	v.Peers[0] = peerOf("pg1", pg1, cluster.Status{Role: cluster.RoleDown, Trouble: "the first initialisation of the data failed"})
	if got := Status(v).Forming; !strings.HasPrefix(got, "there is no database: pg1") {
		t.Error(got)
	}
}

// TestAltered: what ALTER SYSTEM has set on some nodes only is named, and what all have is not.
func TestAltered(t *testing.T) {
	v := onStandby()
	v.Peers[0].Status.Altered = []string{"jit=1", "work_mem=2", "wal_buffers=3"}
	v.Peers[1].Status.Altered = []string{"jit=1", "work_mem=2", "wal_buffers=4"}
	v.Local.Altered = []string{"jit=1", "work_mem=2", "wal_buffers=3", "timezone=5"}
	if got := Status(v).Members[0].Advice; len(got) != 1 || !strings.Contains(got[0], "may have another timezone, wal_buffers. ") {
		t.Error(got)
	}
}

// alone is a standby that reaches no other node.
func alone() *view.View {
	return change(onStandby(), func(v *view.View) {
		v.Local.Streaming = false
		for i := range v.Peers {
			v.Peers[i].Linked, v.Peers[i].LinkAge, v.Peers[i].StatusAge = false, time.Minute, time.Minute
		}
	})
}

// Each node's version is shown, also of one that is away, and who keeps an update from being finished.
func TestMembersSayWhatTheyRun(t *testing.T) {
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
		t.Errorf("one that takes no part holds up the update: %s", d.Update)
	}
}

// commitsWait is the primary whose standbys have both gone: one cannot replay a record, to the other there is no link.
func commitsWait(d time.Duration) *view.View {
	return change(onPrimary(), func(v *view.View) {
		v.Local.Senders, v.Local.StuckMS = nil, d.Milliseconds()
		v.Peers[0] = peerOf("pg2", pg2, cluster.Status{
			Role: cluster.RoleDown, Epoch: 2, Task: "start_standby", TaskNote: "starting Postgres as a standby", Eligible: true,
			Trouble: `postgres cannot replay a record of Tablespace: FATAL:  directory "/ts" does not exist (replaying the WAL record at 0/3033A78 for Tablespace/CREATE: 16384 "/ts")`,
		})
		v.Peers[1].Linked, v.Peers[1].LinkAge, v.Peers[1].StatusAge = false, time.Minute, time.Minute
		v.Unreached = map[cluster.NodeName]string{"pg3": "connection refused"}
	})
}

// Commits that wait are seen: since when, for whom and why. /primary goes on to say yes, a container's health does not.
func TestCommitsWait(t *testing.T) {
	want := `no standby acknowledges; pg2: postgres cannot replay a record of Tablespace: FATAL:  directory "/ts" does not exist ` +
		`(replaying the WAL record at 0/3033A78 for Tablespace/CREATE: 16384 "/ts"); pg3: no link for 1m0s: connection refused`
	v := commitsWait(12 * time.Second)
	if w := Status(v).Waits; w == nil || w.MS != 12000 || w.Why != want || len(w.For) != 2 {
		t.Errorf("%+v", w)
	}
	if a := inService(v); a.ok || a.why != "commits have waited for 12 s: "+want {
		t.Errorf("ready: %+v", a)
	}
	if a := isPrimary(v, nil); !a.ok {
		t.Errorf("primary: %+v", a)
	}
	if n := patroniStatus(v, ""); n.Waits == nil || n.Waits.Why != want {
		t.Errorf("in the answer of /primary: %+v", n.Waits)
	}
	if v = commitsWait(5 * time.Second); !inService(v).ok || Status(v).Waits == nil {
		t.Error("it is said at once, and ends the readiness after 10 s only")
	}
	for what, f := range map[string]func(*view.View){
		"idle":           func(v *view.View) { v.Local.StuckMS = 0 },
		"async":          func(v *view.View) { v.State.D.Mode = cluster.ModeAsync },
		"nobody is due":  func(v *view.View) { v.State.D.K = 0 },
		"not serving":    func(v *view.View) { v.Local.Serving = false },
		"a short moment": func(v *view.View) { v.Local.StuckMS = 300 },
	} {
		if w := Status(change(commitsWait(time.Minute), f)).Waits; w != nil {
			t.Errorf("%s: %+v", what, w)
		}
	}
	frozen := change(onPrimary(), func(v *view.View) { v.Local.StuckMS = 20000 })
	if w := Status(frozen).Waits; w == nil || w.Why != "no confirmation comes from pg2 and pg3, although the stream from the primary stands" {
		t.Errorf("all stream: %+v", w)
	}
	if w := Status(change(commitsWait(time.Minute), func(v *view.View) {
		v.State.D.K = 2
		v.Local.Senders, v.Peers[0] = primaryStatus().Senders[:1], onPrimary().Peers[0]
	})).Waits; w == nil || w.Why != "1 of 2 standbys that are needed acknowledge; pg3: no link for 1m0s: connection refused" {
		t.Errorf("one of two: %+v", w)
	}
}

// A primary that is of no use says why, whether commits wait or nobody new is let in, and whoever would have to acknowledge them.
func TestStuckPrimary(t *testing.T) {
	for what, f := range map[string]func(*cluster.Status){
		"commits wait": func(s *cluster.Status) { s.StuckMS = 12000 },
		"nobody new":   func(s *cluster.Status) { s.ShutMS = 12000 },
	} {
		v := change(onPrimary(), func(v *view.View) { v.Local.StuckWhy = "stuck"; f(&v.Local) })
		if a := inService(v); a.ok || a.why != "stuck" {
			t.Errorf("%s: ready: %+v", what, a)
		}
		if w := Status(v).Waits; (w != nil) != (v.Local.StuckMS > 0) || w != nil && (w.Why != "stuck" || len(w.For) > 0) {
			t.Errorf("%s: commits wait: %+v", what, w)
		}
		v.Local.StuckMS, v.Local.ShutMS = v.Local.StuckMS/2, v.Local.ShutMS/2
		if a := inService(v); !a.ok {
			t.Errorf("%s: not ready at once: %+v", what, a)
		}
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
		v.Local.Kept = []cluster.Kept{{Inc: pg2, Gone: true}}
		v.Peers[0].Status = &cluster.Status{Task: string(cluster.TaskClone), Trouble: "the last copy failed"}
	})).Members[1]; m.State != "cloning" || m.WALKept != nil {
		t.Errorf("no WAL is kept for a node that is being copied anew, and none is missing: %+v", m)
	}
	away := commitsWait(time.Minute)
	away.Local.Kept = []cluster.Kept{{Inc: pg2, Gone: true}, {Inc: pg3, Bytes: 3 << 30, Most: 20 << 30}}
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

// A primary that takes no new writes says why, and so does a standby that has heard of it. For a load balancer it is the primary all the same.
func TestWritesRefused(t *testing.T) {
	v := change(onPrimary(), func(v *view.View) { v.Local.Refuses, v.Local.DiskLeft = "its disk is full", "1 MB of 9 MB" })
	d := Status(v)
	if d.Refuses != "new writes are refused: its disk is full" || d.Members[0].DiskLeft != "1 MB of 9 MB" {
		t.Errorf("%q, %+v", d.Refuses, d.Members[0])
	}
	if a := inService(v); a.ok || a.why != d.Refuses || !isPrimary(v, nil).ok {
		t.Errorf("%+v", a)
	}
}

// TestOneCopy: after a recovery one node has all data, until another one has copied them. A cluster that was made with one node is no news.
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
