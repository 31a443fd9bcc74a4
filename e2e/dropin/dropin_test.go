// SPDX-License-Identifier: Apache-2.0

package dropin

import (
	"flag"
	"testing"

	"github.com/pgquorum/pgquorum/tools/manual"
)

var rewrite = flag.Bool("rewrite", false, "write the table of differences into docs/reference/single-server.md")

// TestDocs: users read the same differences that the comparison allows.
func TestDocs(t *testing.T) {
	manual.Table(t, "../../docs/reference/single-server.md", Table(), *rewrite)
}

// TestDifferences: every difference must belong to an existing statement, or it could never be removed.
func TestDifferences(t *testing.T) {
	rows := map[string]bool{}
	for _, scene := range Scenes() {
		for _, row := range scene.Rows {
			if rows[row.Says] {
				t.Errorf("two statements say %q", row.Says)
			}
			rows[row.Says] = true
		}
	}
	for _, d := range Differences {
		for _, l := range d.Shows {
			if !rows[l.Says] {
				t.Errorf("%s: there is no statement %q", d.What, l.Says)
			}
		}
	}
}

func TestCompare(t *testing.T) {
	table := []Difference{{Shows: []Lines{
		{Says: "stop", Diff: "\n-code 137\n+code 130"},
		{Says: "old data", From: 18, Diff: "\n-Error: old ...\n+it serves"},
	}}}
	tests := []struct {
		name, says, base, ours string
		major                  int
		same                   bool
	}{
		{"the same", "files", "a\nb", "a\nb", 18, true},
		{"a line more", "files", "a\nb", "a\nx\nb", 18, false},
		{"a line less", "files", "a\nx\nb", "a\nb", 18, false},
		{"another order", "files", "a\nb", "b\na", 18, false},
		{"a known difference", "stop", "x\ncode 137", "x\ncode 130", 18, true},
		{"a known difference, and one more", "stop", "x\ncode 137", "y\ncode 130", 18, false},
		{"a difference that is gone", "stop", "code 130", "code 130", 18, false},
		{"a difference of another statement", "files", "code 137", "code 130", 18, false},
		{"a message in the image's words", "old data", "Error: old\n words\n\n more", "it serves", 18, true},
		{"another message", "old data", "Error: new\n words", "it serves", 18, false},
		{"a message, and something else of ours", "old data", "Error: old\n words", "it serves\nnot", 18, false},
		{"a difference of later versions", "old data", "Error: old", "it serves", 17, false},
		{"no difference before these versions", "old data", "it serves", "it serves", 17, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			wrong := Compare([]Note{{tt.says, tt.base}}, []Note{{tt.says, tt.ours}}, table, tt.major)
			if (len(wrong) == 0) != tt.same {
				t.Errorf("got %q", wrong)
			}
		})
	}
	if len(Compare([]Note{{"files", "a"}}, nil, nil, 18)) == 0 {
		t.Error("a scene that broke off on one image is no difference")
	}
}

func TestSteady(t *testing.T) {
	for text, want := range map[string]string{
		"2026-12-23 16:57:41.705 UTC [59] LOG:  listening":    "TIME [PID] LOG:  listening",
		"waiting for server to start....2026-12-23 16:57:41 ": "TIME ",
		"..2026-12-23 16:57:41 x":                             "TIME x",
		"redo starts at 0/1766488":                            "redo starts at LSN",
		"a\n2026-12-23 16:57:41.705 UTC [1] LOG:  background worker \"logical replication launcher\" (PID 70) exited with exit code 1\nb": "a\nb",
		"..2026-12-23 16:57:41.705 UTC [9] LOG:  database system is shut down\n done":                                                     " done",
		" done\n2026-12-23 16:57:41.705 UTC [9] LOG:  database system is shut down\nx":                                                    " done\nx",
		"in /data/18/docker/base": "in $PGDATA/base",
		"exit code 3":             "exit code 3",
	} {
		if got := normalize(text, "/data/18/docker"); got != want {
			t.Errorf("%q becomes %q, want %q", text, got, want)
		}
	}
}

// TestUntested: a statement that does not hold for the official image proves nothing about ours.
func TestUntested(t *testing.T) {
	s := Scene{Rows: []Row{{Says: "a", Want: "this or that"}, {Says: "b", Want: "it"}}}
	if got := s.Untested([]Note{{"a", "that"}, {"b", "code 1"}}); len(got) != 1 {
		t.Errorf("got %q", got)
	}
}
