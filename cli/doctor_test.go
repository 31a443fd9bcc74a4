// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api/doctor"
	"github.com/pgquorum/pgquorum/api/status"
)

// TestDoctor: every kind of container gets a useful result, and a check that could not run never counts as ok.
func TestDoctor(t *testing.T) {
	whole := func(facts http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == status.PathFacts {
				facts(w, r)
				return
			}
			answer(http.StatusOK, docs()["healthy"])(w, r)
		}
	}
	good := answer(http.StatusOK, status.Facts{At: 1 << 42, Settings: map[string]string{"work_mem": "4MB"}, Checks: []status.Check{{Name: "disk", State: doctor.OK, Text: "room"}}})
	gateway := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == status.PathHealth {
			answer(http.StatusServiceUnavailable, status.Outcome{Message: "no primary serves: clients wait"})(w, r)
			return
		}
		answer(http.StatusNotFound, status.Outcome{Message: "this container is a gateway: ask a node"})(w, r)
	}
	for what, c := range map[string]struct {
		env       map[string]string
		code      int
		wantLines []string
	}{
		"a cluster whose clocks differ": {node(t, whole(good)), exitFailure, []string{"ok       cluster   pg1 is the primary\n", "ok       disk      pg1, pg2, pg3: room\n", "TROUBLE  clocks"}},
		"nodes that do not know the question": {
			node(t, whole(answer(http.StatusConflict, status.Outcome{Message: "this node does not know the order facts"}))), exitUnknown,
			[]string{"unknown  nodes   ", "unknown  settings"},
		},
		"a gateway":                    {node(t, gateway), exitFailure, []string{"TROUBLE  gateway   no primary serves", "limits"}},
		"a node that does not answer":  {map[string]string{"PGQUORUM_PEERS": "127.0.0.1:1", "PGQUORUM_STATE_DIR": "/nowhere"}, exitFailure, []string{"TROUBLE  node      the node is starting or stopping", "unknown  cluster", "TROUBLE  names     dial tcp 127.0.0.1:1", "limits"}},
		"a single server that is down": {map[string]string{"PGPORT": "1", "PGDATA": t.TempDir()}, exitFailure, []string{"TROUBLE  server    connect to postgres", "disk", "shm"}},
	} {
		if c.env["PGQUORUM_STATE_DIR"] != "" && c.env["PGQUORUM_PEERS"] == "" {
			c.env["PGQUORUM_PEERS"] = "pg1" // a member
		}
		if what == "a gateway" {
			c.env["PGQUORUM_PEERS"] = "127.0.0.1:1"
		}
		call, out := call(c.env)
		code := Doctor(t.Context(), call)
		if code != c.code || slices.ContainsFunc(c.wantLines, func(s string) bool { return !strings.Contains(out.String(), s) }) {
			t.Errorf("%s: code %d, want %d with %q:\n%s", what, code, c.code, c.wantLines, out)
		}
	}
}
