// SPDX-License-Identifier: Apache-2.0

package notify

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/store"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// world is three notifiers with a store, a receiver and a virtual clock. Node i is pg<i>, and has incarnation i.
type world struct {
	t         *testing.T
	now       time.Duration
	state     *cluster.State
	leader    cluster.Incarnation
	nodes     map[cluster.Incarnation]*Notifier // those that run
	cutOff    cluster.Incarnation
	status    map[cluster.Incarnation]*cluster.Status // what a node reports beyond its role
	followers []view.Follower                         // if it is a standby cluster
	machines  map[cluster.Incarnation]string
	away      map[cluster.Incarnation]time.Duration // since when; the others remember nothing of a node that is not here
	hook      *Webhook
	dir       string
	log       strings.Builder

	store.Store
	index   uint64
	refusal error // of the store

	mu       sync.Mutex
	answer   int
	attempts int
	got      []Message
}

func newWorld(t *testing.T) *world {
	all := []cluster.Incarnation{1, 2, 3}
	w := &world{
		t: t, now: time.Hour, leader: 1, dir: t.TempDir(), answer: http.StatusOK,
		nodes: map[cluster.Incarnation]*Notifier{}, status: map[cluster.Incarnation]*cluster.Status{},
	}
	w.state = &cluster.State{
		ClusterID: "c1", Phase: cluster.PhasePromoted, Configs: []cluster.VoterConfig{{Voters: all}}, D: cluster.Durability{Set: all, K: 1},
		Epochs: []cluster.EpochRecord{{Epoch: 1, Primary: 2}, {Epoch: 2, Primary: 1, Cause: cluster.CauseEvidence, Served: w.time().Add(-time.Hour).UnixMilli()}},
	}
	server := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		w.mu.Lock()
		defer w.mu.Unlock()
		var m Message
		if err := json.NewDecoder(r.Body).Decode(&m); err != nil {
			t.Error(err)
		}
		if w.attempts++; w.answer == http.StatusOK {
			w.got = append(w.got, m)
		}
		out.WriteHeader(w.answer)
	}))
	t.Cleanup(server.Close)
	w.hook = mustWebhook(t, server.URL+"/T0ken")
	for _, i := range all {
		w.state.Members = append(w.state.Members, cluster.Member{Inc: i, Name: cluster.NodeName(fmt.Sprint("pg", uint64(i))), Voter: true})
		w.status[i] = &cluster.Status{Config: &cluster.ConfigStatus{}}
		w.start(i)
	}
	return w
}

func (w *world) time() time.Time { return time.Unix(1_800_000_000, 0).Add(w.now) }

func (w *world) Do(_ context.Context, c cluster.StoreCommand) (store.Entry, error) {
	if w.refusal != nil {
		return store.Entry{}, w.refusal
	}
	if len(c.Value) > store.MaxValue {
		w.t.Fatalf("a ledger of %d bytes", len(c.Value))
	}
	w.index++
	return w.Apply(w.index, c)
}

func (w *world) start(nodes ...cluster.Incarnation) {
	for _, i := range nodes {
		w.nodes[i] = &Notifier{
			Webhook: w.hook, Cluster: "shop", View: func() *view.View { return w.view(i) }, Store: w,
			File: filepath.Join(w.dir, i.String()), Log: slog.New(slog.NewTextHandler(&w.log, nil)),
		}
		w.nodes[i].load()
	}
}

func (w *world) kill(nodes ...cluster.Incarnation) {
	for _, i := range nodes {
		delete(w.nodes, i)
	}
}

func (w *world) elect(primary cluster.Incarnation, cause cluster.Cause, serves bool) {
	e := cluster.EpochRecord{Epoch: w.state.Epoch().Epoch + 1, Primary: primary, Cause: cause, Down: w.time().UnixMilli() - 1500}
	if serves {
		e.Served = w.time().UnixMilli()
	}
	w.state.Epochs = append(w.state.Epochs, e)
}

func (w *world) respond(code int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.answer = code
}

func (w *world) view(self cluster.Incarnation) *view.View {
	reaches := func(i cluster.Incarnation) bool {
		return w.nodes[i] != nil && (i == self || i != w.cutOff && self != w.cutOff)
	}
	majority := len(w.nodes) > 1 && self != w.cutOff
	v := &view.View{Name: w.state.NameOf(self), Self: self, State: w.state, Now: w.now, Time: w.time(), Machines: w.machines}
	if w.followers != nil {
		v.State, v.Followers = nil, w.followers
		return v
	}
	if majority && reaches(w.leader) {
		v.Leader = w.leader
	}
	for _, m := range w.state.Members {
		s := *w.status[m.Inc]
		s.Role = cluster.RoleFollowing
		if m.Inc == w.state.Primary() {
			s.Role, s.Serving, s.LeaseLeftMS = cluster.RoleServing, majority, 1000
			for _, o := range w.state.Members {
				s.Senders = append(s.Senders, cluster.Sender{App: cluster.SyncName(o.Name, o.Inc, w.state.Epoch().Epoch), State: "streaming"})
			}
		}
		switch {
		case m.Inc == self:
			v.Local = s
		case reaches(m.Inc):
			v.Peers = append(v.Peers, view.Peer{Name: m.Name, Inc: m.Inc, Linked: true, Status: &s})
		case w.away[m.Inc] != 0:
			v.Peers = append(v.Peers, view.Peer{Name: m.Name, Inc: m.Inc, Status: &s, StatusAge: w.now - w.away[m.Inc], Leaving: s.Leaving})
		}
	}
	return v
}

// pass lets time pass, and checks which events arrive in it.
func (w *world) pass(d time.Duration, want ...Event) []Message {
	w.t.Helper()
	got := w.run(d)
	var events []Event
	for _, m := range got {
		events = append(events, m.Event)
	}
	if !slices.Equal(events, want) {
		w.t.Fatalf("got %+v, want %v; log:\n%s", got, want, &w.log)
	}
	return got
}

func (w *world) run(d time.Duration) []Message {
	for end := w.now + d; w.now < end; w.now += interval {
		for i := cluster.Incarnation(1); i <= 3; i++ {
			for w.nodes[i] != nil && w.nodes[i].step(w.t.Context(), w.time()) {
			}
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	got := w.got
	w.got = nil
	return got
}

func (w *world) says(text string, parts ...string) {
	w.t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			w.t.Errorf("no %q in %s", part, text)
		}
	}
	if strings.Contains(text, "T0ken") {
		w.t.Errorf("a secret is in %s", text)
	}
}

const second, minute = time.Second, time.Minute

func TestEvents(t *testing.T) {
	for name, script := range map[string]func(w *world){
		"the primary dies, and it was the leader": func(w *world) {
			w.kill(1)
			w.pass(4 * second)
			w.leader = 3
			w.elect(2, cluster.CauseEvidence, true)
			want := Message{
				Text:  "shop: Failover from pg1 to pg2, because pg1's container died. Writes were interrupted for about 1.5s.",
				Event: Failover, ID: "c1-failover-3", Cluster: "shop", Node: "pg3", Time: w.time().UTC(), Primary: "pg2", Epoch: 3,
			}
			if got := w.pass(minute, Failover)[0]; got != want {
				w.t.Errorf("got %+v", got)
			}
			w.says(w.pass(10*minute, RedundancyLost)[0].Text, "pg1 is unreachable")
			w.kill(2, 3)
			w.start(1, 2, 3)
			w.pass(20 * second)
			w.pass(minute, RedundancyRestored)
		},
		"the primary's machine is lost, and it was the leader": func(w *world) {
			w.machines = map[cluster.Incarnation]string{1: "10.0.0.1", 2: "10.0.0.2", 3: "10.0.0.3"}
			w.kill(1)
			w.away = map[cluster.Incarnation]time.Duration{1: w.now}
			w.pass(4 * second)
			w.leader = 3
			w.elect(2, cluster.CauseLeaseLapsed, true)
			got := w.pass(16*second, Failover, RedundancyLost)
			w.says(got[0].Text, "from pg1 (10.0.0.1) to pg2 (10.0.0.2)")
			w.says(got[1].Text, "pg1 (10.0.0.1) is unreachable")
			w.says(got[1].PrimaryMachine, "10.0.0.2")
			w.pass(10 * minute)
		},
		"a node that was stopped has time to return": func(w *world) {
			w.status[3].Leaving = true
			w.kill(3)
			w.away = map[cluster.Incarnation]time.Duration{3: w.now}
			w.pass(redundancyDelay - 10*second)
			w.pass(20*second, RedundancyLost)
		},
		"a switchover has its reason": func(w *world) {
			w.elect(2, cluster.CauseSwitchover, true)
			w.state.History = []cluster.DecisionRecord{{Epoch: 3, What: "begin_election", Detail: "switchover: pg1: handed over: a rolling restart"}}
			w.says(w.pass(minute, Switchover)[0].Text, "because pg1 handed over: a rolling restart.")
		},
		"a slow primary gives its figures": func(w *world) {
			w.elect(2, cluster.CausePgDown, true)
			w.state.History = []cluster.DecisionRecord{{Epoch: 3, What: "begin_election", Detail: string(cluster.CausePgDown) + ": pg1: handed over: it was slow: an fsync takes 900 ms"}}
			w.says(w.pass(minute, Switchover)[0].Text, "because pg1 handed over: it was slow: an fsync takes 900 ms.")
		},
		"a switchover whose target fails is one failover": func(w *world) {
			w.elect(2, cluster.CauseSwitchover, false)
			w.elect(3, cluster.CauseTimeout, true)
			w.state.Epochs[3].Lossy = true
			w.says(w.pass(minute, Failover)[0].Text, "from pg1 to pg3", "may be lost")
		},
		"a failover before there is a ledger": func(w *world) {
			_ = w.Restore(nil)
			w.elect(2, cluster.CauseEvidence, true)
			w.pass(minute, Failover)
		},
		"a ledger that a user has overwritten": func(w *world) {
			_, _ = w.Do(w.t.Context(), cluster.StoreCommand{Key: ledgerKey, Value: "["})
			w.pass(minute)
			w.elect(2, cluster.CauseSwitchover, true)
			w.pass(minute, Switchover)
		},
		"a slow rolling restart of the standbys": func(w *world) {
			for _, i := range []cluster.Incarnation{2, 3} {
				w.kill(i)
				w.pass(100 * second)
				w.start(i)
			}
			w.pass(10 * minute)
		},
		"a crash loop": func(w *world) {
			var got []Message
			for range 20 {
				w.kill(3)
				got = append(got, w.run(20*second)...)
				w.start(3)
				w.pass(4 * second)
			}
			if len(got) != 1 || got[0].Event != RedundancyLost {
				w.t.Errorf("got %+v", got)
			}
		},
		"a cluster that never was redundant": func(w *world) {
			_ = w.Restore(nil)
			w.kill(3)
			w.pass(10 * minute)
		},
		"a long bootstrap": func(w *world) {
			w.state.NeedsCopy = true
			w.kill(1, 2)
			w.pass(10 * minute)
		},
		"no primary while paused, and then no majority": func(w *world) {
			w.state.Paused, w.leader = true, 2
			w.kill(1)
			w.pass(24 * second)
			w.says(w.pass(10*minute, NoPrimary)[0].Text, "paused")
			w.kill(2)
			w.pass(10 * minute)
			w.start(1, 2)
			w.pass(minute, PrimaryRestored)
		},
		"a lone survivor": func(w *world) {
			w.kill(1, 2)
			if m := w.pass(minute, NoPrimary)[0]; !m.Minority || m.Node != "pg3" || m.Primary != "" {
				w.t.Errorf("got %+v", m)
			}
			w.start(3) // a restart
			w.pass(10 * minute)
			w.start(2)
			w.leader = 2
			w.pass(10 * minute)
			w.start(1)
			w.pass(minute, PrimaryRestored)
			w.kill(1, 2)
			w.pass(minute, NoPrimary)
		},
		"one of several nodes without a leader speaks": func(w *world) {
			w.kill(1)
			w.pass(10*minute, NoPrimary)
		},
		"a node that is cut off": func(w *world) {
			w.cutOff = 3
			w.pass(minute, NoPrimary)
			w.cutOff = 0
			w.pass(minute, PrimaryRestored)
		},
		"a survivor delivers what the leader could not": func(w *world) {
			w.respond(http.StatusBadGateway)
			w.elect(2, cluster.CauseSwitchover, true)
			w.pass(10 * second)
			w.kill(1, 2)
			w.respond(http.StatusOK)
			w.pass(minute, Switchover, NoPrimary)
			w.start(1, 2)
			w.pass(minute, PrimaryRestored)
		},
		"the receiver is down": func(w *world) {
			w.respond(http.StatusServiceUnavailable)
			w.elect(2, cluster.CauseSwitchover, true)
			w.elect(3, cluster.CausePgDown, true)
			w.pass(20 * minute)
			if w.attempts < 8 || w.attempts > 12 {
				w.t.Errorf("%d attempts", w.attempts)
			}
			w.says(w.log.String(), `level=WARN msg="notification not delivered"`, "HTTP 503", "retry_in=5m0s")
			w.respond(http.StatusOK)
			w.leader = 2
			w.pass(minute, Switchover, Failover)
			w.leader = 1
			w.pass(10 * minute)
		},
		"a rejected message holds up no other": func(w *world) {
			w.respond(http.StatusBadRequest)
			w.elect(2, cluster.CauseSwitchover, true)
			w.pass(minute)
			w.says(w.log.String(), "notification dropped")
			w.respond(http.StatusOK)
			w.elect(3, cluster.CausePgDown, true)
			w.pass(4*second, Failover)
		},
		"the queue is bounded": func(w *world) {
			for range 2 * maxQueue {
				w.elect(1, cluster.CausePgDown, true)
			}
			got := w.pass(minute, slices.Repeat([]Event{Failover}, maxQueue)...)
			w.says(got[maxQueue-1].Text+got[maxQueue-1].ID+w.log.String(), "pg1 is the primary again", "c1-failover-50", "notification dropped")
		},
		"old messages expire": func(w *world) {
			w.respond(http.StatusBadGateway)
			w.elect(2, cluster.CauseSwitchover, true)
			w.pass(10 * second)
			w.now += 25 * time.Hour
			w.respond(http.StatusOK)
			w.pass(minute)
		},
		"the store is full": func(w *world) {
			w.refusal = store.ErrFull
			w.elect(2, cluster.CauseSwitchover, true)
			w.pass(10 * second)
			w.says(w.log.String(), "wait for space")
			w.refusal = nil
			w.pass(minute, Switchover)
		},
		"backups": func(w *world) {
			a := &cluster.Archive{Last: &cluster.BaseBackup{At: w.time().Unix()}}
			w.status[1].Archive = a
			w.status[1].Problems.Add(cluster.ProblemBackupFailing, cluster.SeverityError, "backups: T0ken", "")
			w.pass(4 * minute)
			w.says(w.pass(10*minute, BackupFailed)[0].Text, "Backups are failing.")
			a.AgeS = 400
			w.says(w.pass(10*minute, BackupFailed)[0].Text, "WAL is not being archived")
			a.AgeS, w.status[1].Problems = 0, nil
			w.pass(10*minute, BackupRecovered)
			a.Last.At -= 37 * 3600
			w.pass(50 * minute)
			w.says(w.pass(20*minute, BackupFailed)[0].Text, "36 hours")
			w.status[1].Archive = nil
			w.status[1].Problems.Add(cluster.ProblemBackupUnset, cluster.SeverityError, "none are taken", "")
			w.says(w.pass(10*minute, BackupFailed)[0].Text, "PGQUORUM_BACKUP")
			w.status[1].Problems = nil
			w.says(w.pass(10*minute, BackupRecovered)[0].Text, "turned off")
		},
		"two problems, a warning, and their ends": func(w *world) {
			w.status[1].Refuses = "the disk is full"
			w.status[3].Problems.Add("novel", cluster.SeverityError, "@all is lost: T0ken", "")
			w.status[3].Problems.Add("mild", cluster.SeverityWarning, "it can wait", "")
			if m := w.pass(20*second, Problem)[0]; m.Code != cluster.ProblemReadOnly || m.Severity != cluster.SeverityCritical {
				w.t.Errorf("got %+v", m)
			}
			w.says(w.pass(10*minute, Problem)[0].Text, "Problem `novel` on pg3: ?all is lost.")
			w.kill(3) // its absence resolves nothing
			w.leader, w.status[1].Refuses = 2, ""
			w.says(w.pass(minute, ProblemResolved)[0].Text, "read_only")
			w.start(3)
			w.status[3].Problems = nil
			w.says(w.pass(minute, ProblemResolved)[0].Text, "novel")
		},
		"problems that begin together, and one that passes": func(w *world) {
			for _, code := range []cluster.ProblemCode{"a", "b", "c"} {
				w.status[2].Problems.Add(code, cluster.SeverityError, "it fails", "")
			}
			w.pass(40 * second)
			w.status[2].Problems = w.status[2].Problems[:2]
			w.pass(10*minute, Problem, Problem)
		},
		"a standby cluster": func(w *world) {
			w.kill(3)
			w.followers = []view.Follower{
				{Name: "pg1", State: cluster.FollowStreaming},
				{Name: "pg2", State: cluster.FollowDetached, Failure: "the source does not answer: T0ken"},
				{Name: "pg3", State: cluster.FollowUnreachable},
			}
			got := w.pass(2*minute, Problem, Problem)
			w.says(got[0].Text+got[1].Text, "`follower_unreachable` on pg3", "`follow_failing` on pg2")
			w.start(1, 2) // a restart
			w.pass(10 * minute)
			w.start(3)
			w.followers = nil // it is promoted
			w.pass(minute, ProblemResolved, ProblemResolved)
		},
		"a held configuration": func(w *world) {
			w.status[3].Config = &cluster.ConfigStatus{Held: []string{"shared_preload_libraries", "<!here>@all`", "a", "b"}, HeldWhy: "T0ken"}
			w.says(w.pass(minute, ConfigHeld)[0].Text, "pg3 holds back `shared_preload_libraries`, `??here??all?`, `a`, and 1 more")
			w.kill(3) // its absence resolves nothing
			w.pass(minute)
			w.start(3)
			w.status[3].Config = &cluster.ConfigStatus{}
			w.pass(minute, ConfigResolved)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.pass(minute) // the failover of an hour ago is no news
			script(w)
			writes := w.index
			if w.pass(20 * second); w.index != writes {
				t.Error("the store is written at rest")
			}
		})
	}
}
