// SPDX-License-Identifier: Apache-2.0

package main

import (
	"encoding/json"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/store/storetest"
)

// TestHelpVerb: every command has examples, which help and --help show alike.
func TestHelpVerb(t *testing.T) {
	program := serveLocalSocket(t, api.Options{Node: &singleNode{}})
	for _, c := range command.All() {
		words := strings.Fields(string(c.Op))
		code, out := program(append([]string{"help"}, words...)...)
		if code != exitOK || !strings.Contains(out, "usage: pgquorum "+string(c.Op)) || !strings.Contains(out, "\nExamples:\n  pgquorum "+string(c.Op)) {
			t.Errorf("pgquorum help %s: code %d: %s", string(c.Op), code, out)
		}
		if string(c.Op) == "run" { // it passes --help on
			continue
		}
		if _, same := program(append(words, "--help")...); same != out {
			t.Errorf("pgquorum %s --help: %s", string(c.Op), same)
		}
	}
	if code, out := program("help", "config"); code != exitOK || !strings.Contains(out, "\n  config rollback return") || !strings.Contains(out, "pgquorum config set work_mem=") {
		t.Errorf("pgquorum help config: code %d: %s", code, out)
	}
	if code, out := program("help", "watchdog"); code != exitUsage {
		t.Errorf("a hidden command: code %d: %s", code, out)
	}
}

// TestExamples: each example for a command that talks to the node is accepted, as a shell splits it.
func TestExamples(t *testing.T) {
	nodeIsDown := regexp.MustCompile("socket|PGQUORUM_PRESTART") // the latter if this machine runs a Postgres
	for _, c := range command.All() {
		for _, e := range c.Examples {
			line := string(c.Op) + " " + e.Args
			if c.Verbatim || localCommands()[c.Op] != nil || e.Args == "-w" || strings.HasPrefix(line, "status --wait") { // it would not end
				continue
			}
			var out strings.Builder
			env := []string{"PGQUORUM_PEERS=;", "PGQUORUM_STATE_DIR=" + t.TempDir()} // a node that is down, without peers
			if code := run(t.Context(), shellWords(t, line), env, nil, &out, &out); code == exitUsage || !nodeIsDown.MatchString(out.String()) {
				t.Errorf("pgquorum %s: code %d: %s", line, code, &out)
			}
		}
	}
}

// TestVerbHints: the verbs of other tools lead to commands that exist.
func TestVerbHints(t *testing.T) {
	command := serveLocalSocket(t, api.Options{Node: &singleNode{}})
	named := regexp.MustCompile(`pgquorum ([a-z-]+(?: [a-z]+)?)`)
	for verb := range strings.SplitSeq("list,topology,edit-config,show-config,demote-cluster,member list,flush,dsn,query,remove,destroy,maintenance,certificate,logs,config get", ",") {
		hint := verbHint(verb)
		if code, out := command(strings.Fields(verb)...); code != exitUsage || hint == "" || !strings.Contains(out, hint) {
			t.Errorf("pgquorum %s: code %d: %s", verb, code, out)
		}
		for _, m := range named.FindAllStringSubmatch(hint, -1) {
			if _, _, found := findCommand(strings.Fields(m[1])); !found {
				t.Errorf("the hint for %s names %s", verb, m[0])
			}
		}
	}
}

// TestJSON: with --json, the commands that read print JSON alone, and keep their exit codes.
func TestJSON(t *testing.T) {
	recorded := serveRecordedCluster(t)
	live := serveLocalSocket(t, api.Options{Node: &singleNode{m: newSingleAgent()}, Store: storetest.NewService(), CA: func() []byte { return []byte("PEM") }})
	live("store", "put", "k", "v")
	withBackups := func(args ...string) (int, string) {
		var b strings.Builder
		code := run(t.Context(), args, []string{"PGQUORUM_BACKUP=file://" + t.TempDir()}, nil, &b, &b)
		return code, b.String()
	}
	for _, x := range []struct {
		command    func(...string) (int, string)
		line, want string
	}{
		{recorded, "doctor", `"name": "cluster"`},
		{recorded, "history", `"outage_ms": `},
		{recorded, "explain 2", `"what": "elect"`},
		{recorded, "discarded", "[]"},
		{recorded, "report", `"primary": "pg2"`},
		{withBackups, "backups", `"lines": []`},
		{live, "version", `"version":"` + version},
		{live, "ca", `"certificate": "PEM"`},
		{live, "health", `"ok": true`},
		{live, "health --ready", `"ok": false`},
		{live, "transaction x", `"transaction": "unknown"`},
		{live, "store get k", `"value": "v"`},
		{live, "store list k", `"key": "k"`},
		{live, "store list none", "[]"},
		{live, "config history", "[]"},
	} {
		want, _ := x.command(strings.Fields(x.line)...)
		if code, out := x.command(strings.Fields(x.line + " --json")...); code != want || !json.Valid([]byte(out)) || !strings.Contains(out, x.want) {
			t.Errorf("pgquorum %s --json: code %d, want %d: %s", x.line, code, want, out)
		}
	}
}

// shellWords splits a command line as a shell does, without its redirection.
func shellWords(t *testing.T, line string) []string {
	t.Helper()
	line, _, _ = strings.Cut(line, " > ")
	words, err := exec.CommandContext(t.Context(), "sh", "-c", `id=`+someTransaction+`; printf '%s\n' `+line).Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(strings.TrimSuffix(string(words), "\n"), "\n")
}
