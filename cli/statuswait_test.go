// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
)

func TestStatusWait(t *testing.T) {
	healthy, cloning, replica := docs()["healthy"], docs()["healthy"], docs()["healthy"]
	cloning.Redundant, cloning.Members[2].State, cloning.Members[2].TaskNote = false, status.StateCloning, "3 of 9 MB"
	replica.Members[1].Role, replica.Members[1].State = status.RoleLearner, status.StateStarting
	following := func(state string) http.HandlerFunc {
		return answer(http.StatusOK, status.Doc{Phase: status.PhaseFollowing, Followers: []status.Follower{{Name: "pg1", State: state}}})
	}
	ok := func(d status.Doc) http.HandlerFunc { return answer(http.StatusOK, d) }
	away := answer(http.StatusServiceUnavailable, status.Outcome{Message: "restarting"})
	type answers = []http.HandlerFunc
	for _, c := range []struct {
		name, args string
		answers    answers // it must ask for each
		code       int
		want       string
	}{
		{"redundancy", "--wait", answers{away, ok(cloning), ok(healthy)}, exitOK, "answer yet\nwaiting: pg3: cloning: 3 of 9 MB\nshop is healthy\nprimary   pg1"},
		{"one node that grows", "--wait", answers{ok(verdictDocs()["one-node"]), ok(healthy)}, exitOK, "have not joined yet"},
		{"primary", "--wait Primary", answers{ok(status.Doc{Lacking: "pg2 is missing"}), ok(cloning)}, exitOK, "waiting: pg2 is missing"},
		{"this read replica", "--wait redundant", answers{ok(replica), ok(healthy)}, exitOK, "waiting: the standbys are getting ready"},
		{"standby cluster", "--wait --json", answers{following("cloning"), following("streaming")}, exitOK, `"state": "streaming"`},
		{"timeout", "--wait --timeout 0", answers{ok(cloning)}, exitFailure, "for redundancy after 0s (--timeout): pg3: cloning"},
		{"no node starts", "--wait --timeout 0", answers{ok(verdictDocs()["mistyped-option"])}, exitFailure, "(--timeout): pg1, pg2, pg3: postgres exited"},
		{"no answer", "--wait --timeout 0", answers{away}, exitFailure, "restarting"},
		{"a question", "--wait", answers{ok(status.Doc{Phase: status.PhaseWaiting, Forming: "run:\none\nor run:\ntwo"}), ok(healthy)}, exitOK, "waiting: run:\none\nor run:\ntwo\n"},
		{"removed", "--wait", answers{ok(status.Doc{Phase: status.PhaseRemoved, Forming: "it was removed"})}, exitFailure, "it was removed"},
		{"gateway", "--wait", answers{answer(http.StatusNotFound, status.Outcome{})}, exitFailure, "is a gateway"},
		{"condition", "--wait 30s", nil, exitUsage, "primary or redundant"},
		{"with watch", "--wait -w", nil, exitUsage, "not both"},
		{"timeout alone", "--timeout 1s", nil, exitUsage, "needs --wait"},
	} {
		asked := 0
		env := node(t, func(w http.ResponseWriter, r *http.Request) {
			asked++
			c.answers[min(asked, len(c.answers))-1](w, r)
		})
		env["PGQUORUM_PEERS"] = "pg1,pg2,pg3"
		call, out := call(env, strings.Fields(c.args)...)
		if code := Status(t.Context(), call); code != c.code || asked != len(c.answers) || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s: code %d after %d answers:\n%s", c.name, code, asked, out)
		}
	}
}

// TestStatusWaitFindsLateSocket: the command may begin before the node has made its runtime directory.
func TestStatusWaitFindsLateSocket(t *testing.T) {
	env := node(t, answer(http.StatusOK, docs()["healthy"]))
	env["PGQUORUM_PEERS"] = "pg1,pg2,pg3"
	c, out := call(env, "--wait", "--timeout", "30s")
	c.Getenv = func(name string) string {
		if name == "PGQUORUM_STATE_DIR" && out.Len() == 0 {
			return t.TempDir()
		}
		return env[name]
	}
	if code := Status(t.Context(), c); code != exitOK || !strings.HasPrefix(out.String(), "waiting: this node does not answer") {
		t.Errorf("code %d:\n%s", code, out)
	}
}

func TestStatusWaitForOneNode(t *testing.T) {
	env := node(t, answer(http.StatusOK, verdictDocs()["one-node"]))
	env["PGQUORUM_PEERS"] = "pg1"
	if c, out := call(env, "--wait", "-v", "--timeout", "0"); Status(t.Context(), c) != exitOK || !strings.Contains(out.String(), "last decision") {
		t.Errorf("got %s", out)
	}
}

// TestGoodStartIsProgress: the states of a start make a few calm lines, until one lasts or a node is in trouble.
func TestGoodStartIsProgress(t *testing.T) {
	var out strings.Builder
	var steps startSteps
	printer, now := progressPrinter{w: &out}, time.Unix(0, 0)
	see := func(primary string, pg2 status.Member) {
		d := docs()["healthy"]
		pg2.Name, pg2.Role = "pg2", status.RoleStandby
		d.Primary, d.Redundant, d.Members[1] = primary, false, pg2
		d = withProblems(d)
		printer.show(steps.describe(d, Call{}.obstacleToRedundancy(d), now), now)
	}
	see("", status.Member{State: status.StateDown})
	see("", status.Member{State: status.StateFenced})
	see("pg1", status.Member{State: status.StateUnreachable})
	see("pg1", status.Member{State: status.StateCloning, TaskNote: "copying the data"})
	see("pg1", status.Member{State: status.StateDown})
	see("pg1", status.Member{State: status.StateStarting})
	see("pg1", status.Member{State: status.StateFenced, TaskNote: "disconnecting from the last primary"})
	see("pg1", status.Member{State: status.StateCatchingUp})
	now = now.Add(stepPatience)
	see("pg1", status.Member{State: status.StateCatchingUp})
	see("pg1", status.Member{State: status.StateDown, Trouble: "postgres exited"})
	const want = `the primary is starting
no word yet from pg2
pg2: cloning: copying the data
the standbys are getting ready for a failover
pg2: catching up
pg2: down: postgres exited
`
	if out.String() != want {
		t.Errorf("got\n%swant\n%s", &out, want)
	}
}
