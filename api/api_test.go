// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

func serveRequest(h http.Handler, method, target string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequestWithContext(context.Background(), method, target, nil))
	return w
}

// codePaths are the columns of testdata/codes.txt.
func codePaths() []string {
	return []string{
		"/", "/primary", "/master", "/read-write", "/leader", "/standby-leader", "/replica", "/replica?lag=1MB",
		"/replica?lag=1GB", "/replica?lag=much", "/replica?replication_state=streaming", "/replica?tag_zone=a", "/read-only",
		"/sync", "/quorum", "/async", "/read-only-sync", "/read-only-quorum", "/health", "/readiness", "/readiness?lag=1GB",
		"/readiness?mode=write", "/liveness", "/patroni", "/cluster", "/history", "/metrics", "/nonsense", "/primary/",
	}
}

// TestCodes pins the status code of each health check in each situation, and checks that HEAD and OPTIONS match GET.
func TestCodes(t *testing.T) {
	var b strings.Builder
	for _, s := range situations() {
		h := NewHTTP(Options{Node: &fakeNode{view: s.view}, Port: 8008})
		byCode := map[int][]string{}
		for _, path := range codePaths() {
			get := serveRequest(h, http.MethodGet, path)
			byCode[get.Code] = append(byCode[get.Code], path)
			if get.Body.Len() == 0 {
				t.Errorf("%s: GET %s has no body", s.name, path)
			}
			for _, method := range []string{http.MethodHead, http.MethodOptions} {
				if w := serveRequest(h, method, path); w.Code != get.Code || w.Body.Len() != 0 {
					t.Errorf("%s: %s %s is %d with %d bytes, GET is %d", s.name, method, path, w.Code, w.Body.Len(), get.Code)
				}
			}
		}
		fmt.Fprintf(&b, "%s\n", s.name)
		for _, code := range []int{200, 503} {
			fmt.Fprintf(&b, "  %d %s\n", code, strings.Join(byCode[code], " "))
			delete(byCode, code)
		}
		if len(byCode) != 0 {
			t.Errorf("%s: other codes: %v", s.name, byCode)
		}
	}
	golden(t, "testdata/codes.txt", b.String())
}

func indented(t *testing.T, doc any) string {
	t.Helper()
	b, err := json.MarshalIndent(doc, "", " ")
	if err != nil {
		t.Fatal(err)
	}
	return string(b) + "\n"
}

// TestStatus pins the status document of each situation, one line for each member.
func TestStatus(t *testing.T) {
	var b strings.Builder
	for _, s := range situations() {
		d := Status(s.view)
		fmt.Fprintf(&b, "%s\n  node=%s primary=%s phase=%s epoch=%d timeline=%d leader=%s redundant=%t set=%v k=%d pending=%t\n",
			s.name, d.Node, d.Primary, d.Phase, d.Epoch, d.Timeline, d.Leader, d.Redundant, d.Durability.Set, d.Durability.K, d.Durability.Pending != nil)
		if d.Lacking != "" {
			fmt.Fprintf(&b, "  lacking=%q\n", d.Lacking)
		}
		for _, m := range d.Members {
			lag := "-"
			if m.LagBytes != nil {
				lag = fmt.Sprint(*m.LagBytes)
			}
			fmt.Fprintf(&b, "  %s %s [%s] streaming=%t sync=%t linked=%t tl=%d lsn=%s lag=%s lease=%d epoch=%d why=%q trouble=%q\n",
				m.Name, m.Role, m.State, m.Streaming, m.Sync, m.Linked, m.Timeline, m.LSN, lag, m.LeaseMS, m.Epoch, m.WhyNot, m.Trouble)
		}
	}
	golden(t, "testdata/status.txt", b.String())
	golden(t, "testdata/status.json", indented(t, Status(onStandby())))
}

func TestPatroniDocuments(t *testing.T) {
	for name, v := range map[string]*view.View{"primary": onPrimary(), "standby": onStandby()} {
		h := NewHTTP(Options{Node: &fakeNode{view: v}, Port: 8008})
		var b strings.Builder
		for _, path := range []string{"/patroni", "/cluster", "/history", "/nonsense"} {
			w := serveRequest(h, http.MethodGet, path)
			fmt.Fprintf(&b, "%s %d %s\n%s", path, w.Code, w.Header().Get("Content-Type"), w.Body)
		}
		golden(t, "testdata/patroni-"+name+".txt", b.String())
	}
}

func TestLivenessDetectsStalledLoop(t *testing.T) {
	var p livenessTracker
	v := onPrimary()
	at := time.Unix(1000, 0)
	if a := p.check(v, at); !a.ok {
		t.Fatal(a.why)
	}
	if a := p.check(v, at.Add(stallTimeout-1)); !a.ok {
		t.Fatal("too early: " + a.why)
	}
	if a := p.check(v, at.Add(stallTimeout)); a.ok {
		t.Fatal("a stalled clock was not detected")
	}
	v.Now++
	if a := p.check(v, at.Add(2*stallTimeout)); !a.ok {
		t.Fatal("it goes on: " + a.why)
	}
	v.Now = 0 // the loop did not answer
	if a := p.check(v, at.Add(3*stallTimeout)); a.ok {
		t.Fatal("an unresponsive loop is reported as alive")
	}
}

func TestParseBytes(t *testing.T) {
	for text, want := range map[string]uint64{"0": 0, "1048576": 1 << 20, "16MB": 16 << 20, "1 gb": 1 << 30, "3kB": 3072, "7b": 7, "1TB": 1 << 40} {
		if got, err := parseBytes(text); err != nil || got != want {
			t.Errorf("parseBytes(%q) = %d, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "MB", "-1", "1.5MB", "99999999999TB", "1 MB 2", "x"} {
		if got, err := parseBytes(text); err == nil {
			t.Errorf("parseBytes(%q) = %d", text, got)
		}
	}
}

// The output of user scripts may quote secrets, version differences name databases, and gateway addresses reveal
// application hosts. The local socket shows these, the HTTP port does not.
func TestSecretsStayLocal(t *testing.T) {
	v := onPrimary()
	v.Decision, v.Local.Said = `postgres ended: FATAL:  key "hunter3" (in the WAL)`, "role with pasword hunter2"
	v.Local.Problems, v.Local.NotCompared = failure(v.Decision), "could not read database secret"
	v.Local.Differs, v.Local.NotCopied, v.Local.Advice = []string{"database secret"}, []string{"index secret"}, []string{"table secret"}
	secrets := []string{"hunter2", "hunter3", "in the WAL", "database secret", "index secret", "table secret", v.Gateways[0].Address}
	on := func(h http.Handler, path string) (seen []string) {
		text := serveRequest(h, http.MethodGet, path).Body.String()
		return slices.DeleteFunc(slices.Clone(secrets), func(s string) bool { return !strings.Contains(text, s) })
	}
	for _, path := range append(codePaths(), "/status") {
		if seen := on(NewHTTP(Options{Node: &fakeNode{view: v}, Port: 8008}), path); len(seen) > 0 {
			t.Errorf("%s shows %q", path, seen)
		}
	}
	if seen := on(NewLocal(Options{Node: &fakeNode{view: v}}), status.PathStatus); !slices.Equal(seen, secrets) {
		t.Errorf("the socket shows only %q", seen)
	}
}

// TestUnknownOutage: the history gives no length for an outage whose start was not observed.
func TestUnknownOutage(t *testing.T) {
	v := onPrimary()
	v.State.Epochs[1].Down -= cluster.SilentUnknown
	if got := primaryChanges(v)[1]; got.OutageMS != nil || got.Down != "" {
		t.Errorf("%+v", got)
	}
}

// TestOutagesWithoutElection: they follow the change that began their epoch.
func TestOutagesWithoutElection(t *testing.T) {
	v := onPrimary()
	elections, e := len(Status(v).Changes), v.State.Epoch()
	v.State.Level = cluster.Level
	for i, ms := range []int64{20000, 0} {
		r := cluster.Resumed{After: v.State.LastInterruption(), Epoch: e.Epoch, Cause: cluster.NodeRestarted, ForMS: ms, AgoMS: 300}
		v.State, _ = cluster.Apply(v.State, uint64(100+i), cluster.Command{Resumed: &r, At: e.Served + 60300})
	}
	got := Status(v).Changes[elections:]
	if len(got) != 2 || got[0].OutageMS == nil || *got[0].OutageMS != 20000 || got[0].Served != formatTime(e.Served+60000) ||
		got[0].Before != got[0].Primary || got[1].OutageMS != nil || got[1].Down != "" {
		t.Errorf("%+v", got)
	}
}

// TestNewcomer: a node with a new volume is not called unreachable, and the status reports what it waits for.
func TestNewcomer(t *testing.T) {
	v := onPrimary()
	v.Peers = []view.Peer{peerOf("pg2", pg2, standbyStatus()), {Name: "pg3", Inc: 0x4444, Linked: true}}
	without := v.State.D.Without(pg3)
	v.State.Pending = &without
	check := func(newcomer, standby string) {
		t.Helper()
		if m := members(v); m[2].State != "waiting" || !strings.Contains(m[2].WhyNot, newcomer) || m[1].WhyNot != standby {
			t.Errorf("not %q and %q: %+v", newcomer, standby, m[1:])
		}
	}
	const waits, blocked, reconnects = "waiting to join", "only when another standby streams", "reconnects, because the durability set changes"
	check(waits, "")
	v.Local.Senders = nil // the primary has ended them for the change
	check(waits, reconnects)
	v.Peers[1].LinkAge, v.State.Level = time.Minute, cluster.LevelMerge
	check(waits, reconnects)
	v.State.Level--
	check(blocked, reconnects)
	v.Peers[1].LinkAge, v.Peers[0].Status.Problems = time.Second, failure("it has diverged")
	check(blocked, "following")
}
