// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

func nodeConfig(_ context.Context, node string) (cluster.NodeConfig, error) {
	if node == "pg9" {
		return cluster.NodeConfig{}, errors.New("pg9 is not a member")
	}
	return cluster.NodeConfig{
		Node: cluster.NodeName(node), Settings: []cluster.NodeSetting{{Name: "archive_command", Value: "send hunter2"}},
		HBA: cluster.NodeFile{Rules: []string{"host all all all ldap ldapbindpasswd=hunter1"}}, Ident: cluster.NodeFile{Rules: []string{}},
	}, nil
}

// TestConfigDocuments pins what an operator and what anybody sees of the configuration.
func TestConfigDocuments(t *testing.T) {
	h := NewHTTP(Options{Node: &fakeNode{view: configured()}, Token: apiToken, Config: nodeConfig})
	var b strings.Builder
	show := func(title string, code int, body []byte) {
		var compact bytes.Buffer
		if err := json.Compact(&compact, body); err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&b, "%s: %d\n%s\n", title, code, &compact)
	}
	for _, path := range []string{"/config", "/config/show?node=PG2", "/config/show?node=pg9", "/config/diff", "/config/history", "/hba/list"} {
		w := asOperator(t, h, "GET "+path, "")
		show(path+" with the token", w.Code, w.Body.Bytes())
		w = serveRequest(h, http.MethodGet, path)
		show(path, w.Code, w.Body.Bytes())
	}
	for _, d := range []status.Doc{Status(configured()), Public(configured())} {
		show("status", 200, []byte(indented(t, []any{d.ClusterName, d.Config, d.Restart, d.Scheduled, d.Switchover, d.Members[0].Config, d.Members[1].Config, d.Members[2].Config})))
	}
	golden(t, "testdata/config.txt", b.String())
	if w := serveRequest(NewHTTP(Options{Node: &fakeNode{view: onPrimary()}}), http.MethodGet, "/config"); w.Code != http.StatusServiceUnavailable {
		t.Errorf("without a configuration: %d %s", w.Code, w.Body)
	}
}

func TestConfigSecretsNeedTheToken(t *testing.T) {
	v := configured()
	v.Local.Config.Invalid = "bad value hunter5"
	h := NewHTTP(Options{Node: &fakeNode{view: v}, Token: apiToken, Config: nodeConfig})
	for _, path := range append(codePaths(), "/status", "/config", "/config/show", "/config/diff", "/config/history", "/hba/list") {
		if text := serveRequest(h, http.MethodGet, path).Body.String(); strings.Contains(text, "hunter") || strings.Contains(text, cluster.HiddenValue) {
			t.Errorf("%s: %s", path, text)
		}
	}
	if text := asOperator(t, h, "GET /status", "").Body.String(); !strings.Contains(text, `"detail": "bad value hunter5"`) || strings.Count(text, "hunter") != 7 || !strings.Contains(text, cluster.HiddenValue) {
		t.Errorf("with the token: %s", text)
	}
}

// TestConfigAnswersAreNotLogged: Postgres quotes the value that it refuses.
func TestConfigAnswersAreNotLogged(t *testing.T) {
	var log bytes.Buffer
	n := &fakeNode{request: func(context.Context, cluster.Request) (cluster.Response, error) {
		return cluster.Response{Msg: "bad value hunter2", Outcome: cluster.OutcomeRefused}, nil
	}}
	out := Execute(t.Context(), Options{Node: n, Log: slog.New(slog.NewTextHandler(&log, nil))}, cluster.Request{Op: cluster.OpConfigSet, Config: &cluster.ConfigRequest{}})
	if !strings.Contains(out.Message, "hunter2") || strings.Contains(log.String(), "hunter2") || !strings.Contains(log.String(), "refused") {
		t.Errorf("%+v\n%s", out, &log)
	}
}

func TestPatchRequests(t *testing.T) {
	type config = cluster.ConfigRequest
	for body, want := range map[string]configPatch{
		`{}`:                                 {},
		`{"pause": true}`:                    {pause: new(true)},
		`{"pause": null}`:                    {pause: new(false)},
		`{"postgresql": {"parameters": {}}}`: {},
		`{"postgresql": {"pg_hba": ["a", "b"], "pg_ident": null}}`: {config: &config{HBA: new("a\nb\n"), Ident: new("")}},
		`{"postgresql": {"parameters": {"a": 9007199254740993, "b": 1.50, "c": true, "d": false, "e": null, "f": "null", "g": ""}}}`: {config: &config{
			Set: map[string]string{"a": "9007199254740993", "b": "1.50", "c": "on", "d": "off", "f": "null", "g": ""}, Reset: []string{"e"},
		}},
	} {
		if got, err := parseConfigPatch([]byte(body)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, %v", body, got.config, err)
		}
	}
	h := NewHTTP(Options{Node: &fakeNode{view: configured()}, Token: apiToken}) // a request would panic
	for body, why := range map[string]string{
		``:     "must be a JSON object",
		`null`: "must be a JSON object",
		`{`:    "parse the request",
		`{"ttl": 30, "loop_wait": 5, "pause": true}`:   "cannot have loop_wait, ttl",
		`{"pause": "yes"}`:                             "true, false or null",
		`{"postgresql": {"use_slots": true}}`:          "postgresql cannot have use_slots",
		`{"postgresql": {"parameters": null}}`:         "postgresql.parameters must be a JSON object",
		`{"postgresql": {"parameters": {"jit": [1]}}}`: "postgresql.parameters.jit must be",
		`{"postgresql": {"pg_hba": null}}`:             "nobody could connect",
		`{"postgresql": {"pg_hba": "local"}}`:          "array of lines",
	} {
		if w := asOperator(t, h, "PATCH /config", body); w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), why) {
			t.Errorf("%s: %d %s", body, w.Code, w.Body)
		}
	}
	if w := serveRequest(h, http.MethodPatch, "/config"); w.Code != http.StatusForbidden {
		t.Errorf("without the token: %d", w.Code)
	}
}

// TestPatchAnswers: the answer is the new configuration, even if this node applies it a moment later.
func TestPatchAnswers(t *testing.T) {
	for _, c := range []struct {
		refuses cluster.Op
		code    int
		text    string
		did     []cluster.Op
	}{
		{"", 200, `"work_mem": "8MB"`, []cluster.Op{cluster.OpConfigSet, cluster.OpPause}},
		{cluster.OpConfigSet, 412, "nothing was done", []cluster.Op{cluster.OpConfigSet}},
		{cluster.OpPause, 503, `the configuration was changed, but pause failed: no"`, []cluster.Op{cluster.OpConfigSet, cluster.OpPause}},
	} {
		var did []cluster.Op
		n, next := &fakeNode{view: configured()}, configured()
		next.State.ConfigVersions = append(next.State.ConfigVersions, cluster.ConfigVersion{Version: 3, Values: cluster.ConfigValues{cluster.FileAuto.Key("work_mem"): "8MB"}})
		n.request = func(_ context.Context, r cluster.Request) (cluster.Response, error) {
			did = append(did, r.Op)
			time.AfterFunc(3*patchSettlePoll, func() {
				n.mu.Lock()
				defer n.mu.Unlock()
				n.view = next
			})
			if r.Op == c.refuses {
				return cluster.OutcomeRefused.Response("no"), nil
			}
			return cluster.OutcomeDone.Response(""), nil
		}
		w := asOperator(t, NewHTTP(Options{Node: n, Token: apiToken}), "PATCH /config", `{"pause": true, "postgresql": {"parameters": {"work_mem": "8MB"}}}`)
		if text := w.Body.String(); w.Code != c.code || !strings.Contains(text, c.text) || !slices.Equal(did, c.did) || c.code == 200 && !strings.Contains(text, `"pause": true`) {
			t.Errorf("%q is refused: %d %s after %q", c.refuses, w.Code, text, did)
		}
	}
}

// TestPatchOfWhatWasRead: of a document that is sent back, only the edits are requested.
func TestPatchOfWhatWasRead(t *testing.T) {
	var did []cluster.Request
	n := &fakeNode{view: configured(), request: func(_ context.Context, r cluster.Request) (cluster.Response, error) {
		did = append(did, r)
		return cluster.OutcomeRefused.Response("no"), nil
	}}
	h := NewHTTP(Options{Node: n, Token: apiToken})
	edited := strings.Replace(asOperator(t, h, "GET /config", "").Body.String(), "37MB", "8MB", 1)
	asOperator(t, h, "PATCH /config", edited)
	if want := (&cluster.ConfigRequest{Set: map[string]string{"work_mem": "8MB"}}); len(did) != 1 || !reflect.DeepEqual(did[0].Config, want) {
		t.Fatalf("%+v", did)
	}
	n.view.Local.LeaseLeftMS = 0
	if asOperator(t, h, "PATCH /config", edited); len(did) != 2 || len(did[1].Config.Set) != 3 || did[1].Config.HBA == nil {
		t.Errorf("on a node that may be stale: %+v", did)
	}
}

func TestLocalConfig(t *testing.T) {
	var got cluster.Request
	h := NewLocal(Options{Config: nodeConfig, Node: &fakeNode{view: configured(), request: func(_ context.Context, r cluster.Request) (cluster.Response, error) {
		got = r
		return cluster.Response{OK: true}, nil
	}}})
	for path, want := range map[string]string{status.PathConfig + "?node=pg2": `"node": "pg2"`, status.PathConfig + "?node=pg9": "not a member", status.PathConfigHistory: "send hunter2"} {
		if w := serveRequest(h, http.MethodGet, path); !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
	if w := serveRequest(NewLocal(Options{}), http.MethodGet, status.PathConfig); w.Code != http.StatusConflict {
		t.Errorf("without Options.Config: %d", w.Code)
	}
	largest := strings.Repeat("<", cluster.ConfigBytesMax) // JSON escapes it
	body := indented(t, cluster.Request{Op: cluster.OpConfigSet, Config: &cluster.ConfigRequest{HBA: &largest}})
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, status.PathRequest, strings.NewReader(body)))
	if w.Code != http.StatusOK || *got.Config.HBA != largest {
		t.Errorf("the largest pg_hba.conf: %d %s", w.Code, w.Body)
	}
}

func TestRuleChanges(t *testing.T) {
	for _, c := range []struct{ from, to, want string }{
		{"abc", "abc", ""}, {"", "ab", "+a+b"}, {"abc", "xac", "+x-b"}, {"abcd", "dabc", "+d-d"}, {"abcd", "bcda", "-a+a"}, {"aba", "ab", "-a"},
	} {
		got := ""
		for _, change := range ruleChanges(cluster.FileHBA, strings.Split(c.from, ""), strings.Split(c.to, "")) {
			if change.Old != nil {
				got += "-" + *change.Old
			} else {
				got += "+" + *change.New
			}
		}
		if got != c.want {
			t.Errorf("%s to %s: %s, want %s", c.from, c.to, got, c.want)
		}
	}
}

// TestInvalidConfig: a node that could not restart is in trouble. One that holds a change back could restart.
func TestInvalidConfig(t *testing.T) {
	v := configured()
	if d := Status(v); !d.Redundant || len(d.Problems.With(cluster.ProblemConfigInvalid)) != 0 {
		t.Errorf("held back: %+v", d)
	}
	v.Peers[1].Status.Config.Invalid = "syntax error"
	if d := Status(v); d.Redundant || len(d.Problems.On("pg3").With(cluster.ProblemConfigInvalid)) != 1 {
		t.Errorf("invalid: %+v", d)
	}
}

func TestPatroniPendingRestart(t *testing.T) {
	v := configured()
	want := status.Scheduled{At: "2027-01-31T02:00:00.000Z", From: "pg1", To: "pg3"}
	if n := patroniStatus(v, ""); !n.PendingRestart || *n.Scheduled != want {
		t.Errorf("%+v", n)
	}
	if c := patroniCluster(v, 0); !c.Members[0].PendingRestart || c.Members[1].PendingRestart || *c.Scheduled != want {
		t.Errorf("%+v", c)
	}
}

func TestConfigMetrics(t *testing.T) {
	v := configured()
	v.Local.Config.Held, v.Local.Config.Invalid = []string{"a", "b", "c"}, "syntax error"
	text := scrape(t, v, nil)
	for _, want := range []string{"config_version 2", "config_pending_restart 1", "config_held 3", "config_invalid 1", "restarting 1"} {
		if !strings.Contains(text, "\npgquorum_"+want+"\n") {
			t.Errorf("no %s in:\n%s", want, text)
		}
	}
}

// TestFormerPrimary: the volume of pg2, the primary of epoch 1, was replaced.
func TestFormerPrimary(t *testing.T) {
	const old = cluster.Incarnation(0x2bada25b62400000)
	for _, c := range []struct {
		known string
		add   func(*view.View)
		want  string
	}{
		{"from its epoch", func(v *view.View) {
			v.State.History = []cluster.DecisionRecord{{Epoch: 1, What: "initialized", Detail: "pg2 founds the cluster on timeline 1"}}
		}, "pg2"},
		{"from a later epoch", func(v *view.View) {
			v.State.Epochs = append(v.State.Epochs, cluster.EpochRecord{Epoch: 3, Primary: old}, cluster.EpochRecord{Epoch: 4, Primary: pg1})
			v.State.History = []cluster.DecisionRecord{{Epoch: 3, What: "promoted", Detail: "pg2 on timeline 3 from 0/3000060"}}
		}, "pg2"},
		{"as a peer", func(v *view.View) { v.Peers = append(v.Peers, view.Peer{Name: "pg2", Inc: old}) }, "pg2"},
		{"no longer", func(*view.View) {}, "2bada25b"},
	} {
		v := onPrimary()
		v.State.Epochs[0].Primary = old
		c.add(v)
		got := Status(v).Changes
		if label := c.want + " (former)"; got[0].Primary != label || got[1].Before != label || got[1].Why != c.want+"'s container died" || got[1].Primary != "pg1" {
			t.Errorf("known %s: %+v", c.known, got)
		}
	}
}
