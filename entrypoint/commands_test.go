// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/tools/manual"
)

var rewrite = flag.Bool("rewrite", false, "write the output of the commands into docs/reference/commands.md")

// commandBlock matches a code block that shows a command and its output.
var commandBlock = regexp.MustCompile("(?s)```console\n\\$ pgquorum ([^\n]+)\n(.*?)```")

// serveRecordedCluster gives the answers of a real cluster whose primary was killed before, and returns what runs the
// program beside it. They are in testdata/cluster.json.
func serveRecordedCluster(t *testing.T) func(args ...string) (code int, out string) {
	t.Helper()
	var cluster struct {
		Status status.Doc
		Facts  map[string]status.Facts
	}
	text, err := os.ReadFile("testdata/cluster.json")
	if err == nil {
		err = json.Unmarshal(text, &cluster)
	}
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "pgq") // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err := os.Mkdir(filepath.Join(dir, "run"), 0o700); err != nil {
		t.Fatal(err)
	}
	ln, err := api.ListenSocket(filepath.Join(dir, "run"), -1, -1)
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var doc any = cluster.Status
		if r.URL.Path == status.PathFacts {
			f := cluster.Facts[r.URL.Query().Get("node")]
			f.At = time.Now().UnixMilli()
			doc = f
		}
		_ = json.NewEncoder(w).Encode(doc)
	})}
	go s.Serve(ln)
	t.Cleanup(func() { _ = s.Close() })
	return func(args ...string) (int, string) {
		var b bytes.Buffer
		code := run(t.Context(), args, []string{"PGQUORUM_PEERS=pg1", "PGQUORUM_STATE_DIR=" + dir}, strings.NewReader(""), &b, &b)
		return code, b.String()
	}
}

// TestCommandsPage: what docs/reference/commands.md shows is what the commands print.
func TestCommandsPage(t *testing.T) {
	recorded := serveRecordedCluster(t)
	const page = "../docs/reference/commands.md"
	before, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	after := commandBlock.ReplaceAllStringFunc(string(before), func(block string) string {
		command := commandBlock.FindStringSubmatch(block)[1]
		_, out := recorded(strings.Fields(command)...)
		return "```console\n$ pgquorum " + command + "\n" + out + "```"
	})
	if after == string(before) && strings.Count(after, "```console\n$ pgquorum ") > 4 {
		return
	}
	if !*rewrite {
		t.Fatalf("%s does not show what the commands print: go test ./entrypoint -run TestCommandsPage -rewrite", page)
	}
	if err := os.WriteFile(page, []byte(after), 0o644); err != nil {
		t.Fatal(err)
	}
}

// TestOptionsPage writes the help of every command into docs/reference/commands.md.
func TestOptionsPage(t *testing.T) {
	var b strings.Builder
	for _, section := range command.Sections() {
		b.WriteString("\n## " + section.Title + "\n")
		for _, s := range section.Commands {
			b.WriteString("\n### " + string(s.Op) + "\n\n```text\n" + s.HelpText() + "```\n")
		}
	}
	manual.Table(t, "../docs/reference/commands.md", b.String()[1:], *rewrite)
}

func TestCommands(t *testing.T) {
	for _, c := range []struct {
		args     string
		code     int
		out, err string
	}{
		{"version", 0, "pgquorum ", ""},
		{"--version", 0, "pgquorum ", ""},
		{"help", 0, "usage: pgquorum COMMAND", ""},
		{"run help", 0, "[ARGUMENTS]\n\nCommon commands:\n  init ", ""},
		{"run help restore", 0, "usage: pgquorum restore", ""},
		{"run version", 0, "pgquorum " + version, ""},
		{"", exitUsage, "", "usage: pgquorum COMMAND"},
		{"frobnicate", exitUsage, "", `unknown command "frobnicate"`},
		{"docs configuration", 0, "# Configuration", ""},
		{"docs", exitUsage, "", "usage"},
	} {
		var out, err bytes.Buffer
		code := run(context.Background(), strings.Fields(c.args), nil, strings.NewReader(""), &out, &err)
		if code != c.code || !strings.Contains(out.String(), c.out) || !strings.Contains(err.String(), c.err) {
			t.Errorf("%q: %d %q %q", c.args, code, out.String(), err.String())
		}
	}
}

// TestHelp: with --help, each command prints its description and usage and does nothing else. "run" passes --help on.
func TestHelp(t *testing.T) {
	program := serveLocalSocket(t, api.Options{Node: &singleNode{}})
	for _, c := range command.All() {
		if string(c.Op) == "run" {
			continue
		}
		want := strings.ToUpper(c.Help[:1]) + c.Help[1:] + ".\n\nusage: pgquorum " + string(c.Op)
		if code, out := program(append(strings.Fields(string(c.Op)), "--help")...); code != exitOK || !strings.HasPrefix(out, want) {
			t.Errorf("pgquorum %s --help: code %d: %s", string(c.Op), code, out)
		}
	}
	for line, want := range map[string]struct {
		code int
		out  string
	}{
		"failover --help":         {exitOK, "usage: pgquorum failover [--may-lose-commits] [--timeout duration]\n"},
		"upgrade --help":          {exitOK, "usage: pgquorum upgrade [--cancel] [--finish] [--may-lose-commits] [--timeout duration] [--undo]\n"},
		"pause --help":            {exitOK, "\n  --timeout duration\n"},
		"pause --now":             {exitUsage, "pgquorum: flag provided but not defined: --now\n"},
		"pause --timeout x":       {exitUsage, "for flag --timeout: "},
		"upgrade --undo --finish": {exitUsage, "not both"},
		"member --help":           {exitOK, "usage: pgquorum member COMMAND [ARGUMENTS]\n\n  member add    allow"},
		"store":                   {exitUsage, "  store watch   list"},
		"kit now":                 {exitUsage, "pgquorum: unexpected argument \"now\"\nusage: pgquorum kit\n"},
		"statu":                   {exitUsage, "pgquorum: unknown command \"statu\"\nDid you mean: pgquorum status\nAll commands: pgquorum help\n"},
		"member remvoe pg3":       {exitUsage, "pgquorum: unknown command \"member remvoe\"\nDid you mean: pgquorum member remove\n"},
		"frobnicate --force":      {exitUsage, "pgquorum: unknown command \"frobnicate\"\nAll commands: pgquorum help\n"},
	} {
		if code, out := program(strings.Fields(line)...); code != want.code || !strings.Contains(out, want.out) {
			t.Errorf("pgquorum %s: code %d: %s", line, code, out)
		}
	}
}
