// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cli/doctor"
	"github.com/pgquorum/pgquorum/cluster"
)

// TestDoctor: whatever the container is, it says something useful, and "I could not look" is never "all is well".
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
		env  map[string]string
		code int
		says []string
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
		if code != c.code || slices.ContainsFunc(c.says, func(s string) bool { return !strings.Contains(out.String(), s) }) {
			t.Errorf("%s: code %d, want %d with %q:\n%s", what, code, c.code, c.says, out)
		}
	}
}

// TestLogin: psql is told the way to the primary, and the names that its user did not give himself.
func TestLogin(t *testing.T) {
	d := docs()["healthy"]
	d.Members = slices.Clone(d.Members)
	if to := address(d); to != nil {
		t.Errorf("the address is not known, and is %v", to)
	}
	d.Members[0].Host, d.Members[0].Port = "10.0.0.1", 5433
	file := filepath.Join(t.TempDir(), "db")
	if err := os.WriteFile(file, []byte("shop\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c, _ := call(map[string]string{"POSTGRES_DB": "plain"})
	if got := c.login(nil); !slices.Contains(got, "PGDATABASE=plain") {
		t.Errorf("with POSTGRES_DB: %q", got)
	}
	c, _ = call(map[string]string{"POSTGRES_DB_FILE": file, "POSTGRES_USER": "boss", "PGUSER": "app"})
	c.Env = []string{"HOME=/root", "PGPORT=5432", "PGUSER=app", "PGPASSWORD=x", "TERM=xterm"}
	got := c.login(address(d))
	want := []string{"PGUSER=app", "PGPASSWORD=x", "TERM=xterm", "PGHOST=10.0.0.1", "PGPORT=5433", "PGUSER=app", "PGDATABASE=shop"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
	env := node(t, answer(http.StatusOK, docs()["alone"]))
	c, out := call(env)
	if code := Psql(t.Context(), c); code != exitNoPrimary || !strings.Contains(out.String(), "there is no primary: 2 of 3 nodes are needed; start pg1 or pg3") {
		t.Errorf("code %d: %s", code, out)
	}
}

func order(op cluster.Op) cluster.Operation {
	all := cluster.Operations()
	return all[slices.IndexFunc(all, func(o cluster.Operation) bool { return o.Op == op })]
}

// TestCompletion has real shells complete what is typed. The words come from the commands themselves.
func TestCompletion(t *testing.T) {
	commands := map[string]func(context.Context, Call) int{"status": Status, "switchover": Order(order("switchover")), "member add": Order(order("member add")), "run": nil}
	complete := Completion(commands)
	env := node(t, answer(http.StatusOK, docs()["healthy"]))
	for typed, want := range map[string]string{
		"":                  "member run status switchover",
		"s":                 "status switchover",
		"member ":           "add",
		"switchover ":       "pg1 pg2 pg3",
		"switchover --":     "--may-lose-slots --timeout",
		"status --":         "--every --json --watch",
		"status ":           "",
		"run ":              "",
		"nonsense ":         "",
		"switchover pg2 --": "--may-lose-slots --timeout",
	} {
		c, out := call(env, append([]string{"words"}, strings.Split(typed, " ")...)...)
		if code := complete(t.Context(), c); code != exitOK || strings.Join(strings.Fields(out.String()), " ") != want {
			t.Errorf("%q: code %d: %q, want %q", typed, code, out, want)
		}
	}
	for shell, ask := range map[string]string{
		"bash": `COMP_WORDS=(pgquorum member ad); COMP_CWORD=2; _pgquorum; echo "${COMPREPLY[@]}"`,
		"zsh":  `words=(pgquorum member ad); CURRENT=3; compadd() { shift; echo "$@"; }; _pgquorum`,
	} {
		path, err := exec.LookPath(shell)
		if errors.Is(err, exec.ErrNotFound) {
			t.Logf("%s is not tried: this machine has none", shell)
			continue
		}
		c, script := call(env, shell)
		complete(t.Context(), c)
		stub := `pgquorum() { echo "[$*]"; }; compdef() { :; }; `
		cmd := exec.Command(path, "-c", stub+script.String()+ask)
		cmd.Env = os.Environ()
		if out, err := cmd.CombinedOutput(); err != nil || string(out) != "[completion words member ad]\n" {
			t.Errorf("%s: %v: %s", shell, err, out)
		}
	}
}
