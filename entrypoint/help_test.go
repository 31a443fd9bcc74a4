// SPDX-License-Identifier: Apache-2.0

package main

import (
	"encoding/json"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/store/storetest"
)

// TestHelpVerb: every command has examples, which help and --help show alike.
func TestHelpVerb(t *testing.T) {
	command := serveLocalSocket(t, api.Options{Node: &singleNode{}})
	for _, c := range listedCommands() {
		words := strings.Fields(c.name)
		code, out := command(append([]string{"help"}, words...)...)
		if code != exitOK || !strings.Contains(out, "usage: pgquorum "+c.name) || !strings.Contains(out, "\nExamples:\n  pgquorum "+c.name) {
			t.Errorf("pgquorum help %s: code %d: %s", c.name, code, out)
		}
		if c.name == "run" { // it passes --help on
			continue
		}
		if _, same := command(append(words, "--help")...); same != out {
			t.Errorf("pgquorum %s --help: %s", c.name, same)
		}
	}
	if code, out := command("help", "config"); code != exitOK || !strings.Contains(out, "\n  config rollback return") || !strings.Contains(out, "pgquorum config set work_mem=") {
		t.Errorf("pgquorum help config: code %d: %s", code, out)
	}
	if code, out := command("help", "watchdog"); code != exitUsage {
		t.Errorf("a hidden command: code %d: %s", code, out)
	}
}

// TestExamples: each example for a command that talks to the node is accepted, as a shell splits it.
func TestExamples(t *testing.T) {
	for _, c := range listedCommands() {
		for _, e := range examples()[c.name] {
			line, _, _ := strings.Cut(e.line, " > ")
			if c.callNode == nil || strings.HasSuffix(line, " -w") { // it would not end
				continue
			}
			words, err := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\n' `+line).Output()
			if err != nil {
				t.Fatal(err)
			}
			var out strings.Builder
			env := []string{"PGQUORUM_PEERS=;", "PGQUORUM_STATE_DIR=" + t.TempDir()} // a node that is down, without peers
			if code := run(t.Context(), strings.Split(strings.TrimSuffix(string(words), "\n"), "\n"), env, nil, &out, &out); code == exitUsage || !strings.Contains(out.String(), "socket") {
				t.Errorf("pgquorum %s: code %d: %s", line, code, &out)
			}
		}
	}
}

// TestVerbHints: the verbs of other tools lead to commands that exist.
func TestVerbHints(t *testing.T) {
	command := serveLocalSocket(t, api.Options{Node: &singleNode{}})
	named := regexp.MustCompile(`pgquorum ([a-z-]+(?: [a-z]+)?)`)
	for verb := range strings.SplitSeq("list,topology,edit-config,show-config,demote,restore,member list,flush,dsn,query,remove,destroy,maintenance,certificate,logs,config get", ",") {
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
