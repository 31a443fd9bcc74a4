// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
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
)

var rewrite = flag.Bool("rewrite", false, "write the output of the commands into docs/commands.md")

// commandBlock is a block of a page with a command and its output.
var commandBlock = regexp.MustCompile("(?s)```\n\\$ pgquorum ([^\n]+)\n(.*?)```")

// TestCommandsPage: what docs/commands.md shows is what the commands print, given the answers of a real cluster whose primary was killed
// before. They are in testdata/cluster.json.
func TestCommandsPage(t *testing.T) {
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
	defer os.RemoveAll(dir)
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
	defer s.Close()

	const page = "../docs/commands.md"
	before, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	after := commandBlock.ReplaceAllStringFunc(string(before), func(block string) string {
		command := commandBlock.FindStringSubmatch(block)[1]
		var b bytes.Buffer
		run(t.Context(), strings.Fields(command), []string{"PGQUORUM_PEERS=pg1", "PGQUORUM_STATE_DIR=" + dir}, strings.NewReader(""), &b, &b)
		return "```\n$ pgquorum " + command + "\n" + b.String() + "```"
	})
	if after == string(before) && strings.Count(after, "```\n$ pgquorum ") > 4 {
		return
	}
	if !*rewrite {
		t.Fatalf("%s does not show what the commands print: go test ./entrypoint -run TestCommandsPage -rewrite", page)
	}
	if err := os.WriteFile(page, []byte(after), 0o644); err != nil {
		t.Fatal(err)
	}
}
