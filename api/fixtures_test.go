// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"flag"
	"os"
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

// fakeNode is a Node whose view a test sets.
type fakeNode struct {
	mu      sync.Mutex
	view    *view.View
	request func(context.Context, cluster.Request) (cluster.Response, error)
}

func (f *fakeNode) View() *view.View {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.view
}

func (f *fakeNode) Request(ctx context.Context, r cluster.Request) (cluster.Response, error) {
	return f.request(ctx, r)
}

const (
	pg1 = cluster.Incarnation(0x1111)
	pg2 = cluster.Incarnation(0x2222)
	pg3 = cluster.Incarnation(0x3333)
	end = cluster.LSN(0x5000148)
)

var testProgram = cluster.Program{Level: cluster.Level, Version: "0.1"}

func state() *cluster.State {
	all := []cluster.Incarnation{pg1, pg2, pg3}
	return &cluster.State{
		Level: cluster.Level, ClusterID: "7c1f9a2b4d5e6f70", System: 7400000000000000001,
		Members: []cluster.Member{
			{Inc: pg1, Name: "pg1", Voter: true, Priority: 100, Program: testProgram},
			{Inc: pg2, Name: "pg2", Voter: true, Priority: 100, Program: testProgram},
			{Inc: pg3, Name: "pg3", Voter: true, Priority: 100, Program: testProgram},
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
		History: []cluster.DecisionRecord{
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
		Archive: &cluster.Archive{Until: 0x3000000, AgeS: 4, Last: &cluster.BaseBackup{At: 1700000000, Node: "pg2", Bytes: 31 << 20}, Since: 1699000000, Checked: 1700000200, Tried: 1700000100, TriedS: 12},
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
			{Name: "app1", Version: "0.1", Address: "10.0.0.7", Pinned: map[string]int{"listen": 2, "\x1b[2J": 1}, Ports: []view.GatewayPort{
				{Leads: "primary", Clients: 12, Waiting: 1, Waited: 4, WaitedMS: 1500, Refused: map[string]uint64{"no primary": 2, "shut": 0}},
				{Leads: "standby", Clients: 3},
			}},
			{Name: "app1", Version: "0.1", Address: "10.0.0.8", Ports: []view.GatewayPort{{Leads: "primary", Clients: 5}}},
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
	return append(append(healthySituations(), badSituations()...), situation{"the standby leader", following("pg2")}, situation{"a follower without its source", following("pg1")})
}

// following is a standby cluster, in which pg1 is cut off from the source and pg3 is new.
func following(self cluster.NodeName) *view.View {
	return &view.View{
		Name: self, Self: pg1, Version: "0.1", Now: time.Second, Forming: "it belongs to a standby cluster",
		Local: cluster.Status{Role: cluster.RoleFollowing, Streaming: self == "pg2", Position: cluster.Position{LSN: end}, ReplayLSN: end},
		Followers: []view.Follower{
			{Name: "pg1", State: cluster.FollowDetached, Source: "old:5432", Replayed: end, Failure: "old:5432 does not answer"},
			{Name: "pg2",
				State: cluster.FollowStreaming, Source: "old:5432", Replayed: end, LagKnown: true, LagBytes: 2 << 20, LagMS: 1500, Retained: 3 << 20},
			{Name: "pg3", State: cluster.FollowCloning, Source: "old:5432", Note: "copying: 12 of 23 MB"},
		},
	}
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
		{"the database is initialized", change(onStandby(), func(v *view.View) {
			v.State.Founder, v.State.Phase, v.State.Epochs, v.State.D = pg1, cluster.PhaseBlank, nil, cluster.Durability{Set: []cluster.Incarnation{pg1}}
			v.Local = cluster.Status{Role: cluster.RoleDown, WhyNot: "no data"}
			v.Peers[0] = peerOf("pg1", pg1, cluster.Status{Role: cluster.RoleDown, WhyNot: "no data", Task: "init"})
		})},
		{"the database is cloned", change(onStandby(), func(v *view.View) {
			v.State.Founder, v.State.NeedsCopy, v.State.Epochs, v.State.D = pg1, true, v.State.Epochs[:1], cluster.Durability{Set: []cluster.Incarnation{pg1}}
			v.State.Epochs[0].Primary = pg1
			v.Local = cluster.Status{Role: cluster.RoleDown, WhyNot: "no data", Task: "clone", TaskNote: "12 of 23 MB"}
			v.Peers[0] = peerOf("pg1", pg1, cluster.Status{Role: cluster.RolePromoting, Epoch: 1, LeaseLeftMS: 1800})
			v.Peers[1] = peerOf("pg3", pg3, cluster.Status{Role: cluster.RoleDown, WhyNot: "no data", TaskNote: "waiting for a source to clone from"})
		})},
		{"primary", onPrimary()},
		{"standby", onStandby()},
		{"standby with other collations", change(onStandby(), func(v *view.View) { v.Local.Texts = cluster.IndexCheckPending })},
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
		{"the witness is down", change(onPrimary(), func(v *view.View) {
			v.State.Members[2].Witness = true
			v.State.D.Set = []cluster.Incarnation{pg1, pg2}
			v.Peers[1].Linked, v.Peers[1].LinkAge, v.Peers[1].StatusAge = false, time.Minute, time.Minute
		})},
		{"one copy", change(onPrimary(), func(v *view.View) {
			v.State.D = cluster.Durability{Set: []cluster.Incarnation{pg1}, Mode: cluster.ModeQuorum}
		})},
		{"configured", configured()},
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
		{"alone after a stop of all", change(partitionedStandby(), func(v *view.View) {
			v.Registered, v.HasData = false, true
			v.Local = cluster.Status{
				Role: cluster.RoleDown, Epoch: 2, Position: cluster.Position{Timeline: 1, LSN: 0x3000000}, WhyNot: "its data is not read yet",
				Task: "waiting until the cluster knows of this start",
			}
		})},
		{"alone, and the others lost their volumes", change(partitionedStandby(), func(v *view.View) {
			v.Peers = append(v.Peers, peerOf("pg1", 0x4444, cluster.Status{Role: cluster.RoleDown}), peerOf("pg3", 0x5555, cluster.Status{Role: cluster.RoleDown}))
		})},
		{"pair without its other copy", change(partitionedStandby(), func(v *view.View) {
			v.State.Members[2].Witness = true
			v.State.D.Set = []cluster.Incarnation{pg1, pg2}
			v.State.Epochs[len(v.State.Epochs)-1].Primary = pg2
			v.Peers[1].Linked = true
			v.Local.Role = cluster.RolePromoting
		})},
		{"the only copy is down", change(partitionedStandby(), func(v *view.View) {
			v.State.Members[2].Witness = true
			v.State.D = cluster.Durability{Set: []cluster.Incarnation{pg1}, Mode: cluster.ModeQuorum}
			v.State.Phase = cluster.PhaseElecting
			v.Peers[1].Linked = true
		})},
		{"standby cut off", partitionedStandby()},
		{"commits wait", commitsWait(12 * time.Second)},
		{"removed", change(partitionedStandby(), func(v *view.View) {
			v.Removed = "an operator removed pg2 from the cluster"
			v.Local = cluster.Status{Role: cluster.RoleDown, Epoch: 2, Problems: failure(v.Removed)}
		})},
		{"wrong data", change(onStandby(), func(v *view.View) {
			v.Local = cluster.Status{Role: cluster.RoleDown, Problems: failure("PGDATA belongs to another Postgres cluster"), WhyNot: "no data"}
		})},
	}
}

// configured is the view of the primary in a rolling restart, with a scheduled switchover and nodes that differ. Each
// secret begins with "hunter".
func configured() *view.View {
	first := cluster.ConfigValues{
		cluster.FileConf.Key("work_mem"): "4MB", cluster.FileConf.Key("cluster_name"): "orders", cluster.FileIdent.Key(""): "# none\n",
		cluster.FileHBA.Key(""): "local all all trust # ours\nhost all all all ldap ldapbindpasswd=hunter1\n",
	}
	second := first.With(cluster.ConfigEdits{cluster.FileAuto.Key("work_mem"): new("37MB"), cluster.FileAuto.Key("archive_command"): new("send hunter2")})
	return change(onPrimary(), func(v *view.View) {
		v.State.ConfigVersions = []cluster.ConfigVersion{{Version: 1, By: "pg2", How: "first", Values: first}, {Version: 2, At: 1766509600000, By: "pg1", How: "ALTER SYSTEM", Values: second}}
		v.State.Restart = &cluster.RollingRestart{Index: 12, Turns: []cluster.RestartTurn{{Node: pg3}, {Node: pg2}}}
		v.State.Scheduled = &cluster.ScheduledSwitchover{ID: 1, At: 1801360800000, From: pg1, Target: "pg3"}
		v.Local.Switchover = "writing a checkpoint"
		v.Local.Config = &cluster.ConfigStatus{Version: 2, Pending: []string{"max_connections"}, Limits: map[string]int{"max_connections": 200}, Own: map[string]string{"jit": "off"}}
		v.Peers[0].Status.Config = &cluster.ConfigStatus{Version: 2, Limits: map[string]int{"max_connections": 200}, Refused: "bad value hunter3", Own: map[string]string{
			"jit": "off", "work_mem": "1MB", "wal_level": "logical", "pg_hba.conf": cluster.ShownFile("local all all peer"),
		}}
		v.Peers[1].Status.Config = &cluster.ConfigStatus{Version: 2, Held: []string{"archive_command"}, HeldWhy: "bad value hunter4", Own: map[string]string{
			"jit": "off", "archive_command": "", "pg_ident.conf": cluster.ShownFile("# empty too"),
		}}
	})
}

// partitionedStandby is a standby that reaches no other node.
func partitionedStandby() *view.View {
	return change(onStandby(), func(v *view.View) {
		v.Local.Streaming = false
		for i := range v.Peers {
			v.Peers[i].Linked, v.Peers[i].LinkAge, v.Peers[i].StatusAge = false, time.Minute, time.Minute
		}
	})
}

// failure is the list of a node with one serious problem.
func failure(text string) cluster.Problems {
	return cluster.Problems{cluster.NewProblem(cluster.ProblemTaskFailed, cluster.SeverityError, text, "")}
}
