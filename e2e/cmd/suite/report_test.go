// SPDX-License-Identifier: Apache-2.0

package main

import (
	"io"
	"os/exec"
	"strings"
	"testing"
)

// The count decides whether a change lands: each kind of end must be seen, and a parent not counted beside its children.
func TestCount(t *testing.T) {
	tests := []struct {
		name, events string
		want         counts
	}{
		{"passes", `{"Action":"run","Package":"p","Test":"A"}
{"Action":"pass","Package":"p","Test":"A"}
{"Action":"pass","Package":"p"}`, counts{passed: 1}},
		{"subtests count, the parent does not", `{"Action":"run","Package":"p","Test":"A"}
{"Action":"run","Package":"p","Test":"A/x"}
{"Action":"run","Package":"p","Test":"A/y"}
{"Action":"pass","Package":"p","Test":"A/x"}
{"Action":"fail","Package":"p","Test":"A/y"}
{"Action":"fail","Package":"p","Test":"A"}
{"Action":"fail","Package":"p"}`, counts{passed: 1, failed: 1}},
		{"a parent that fails by itself counts", `{"Action":"run","Package":"p","Test":"A"}
{"Action":"run","Package":"p","Test":"A/x"}
{"Action":"pass","Package":"p","Test":"A/x"}
{"Action":"fail","Package":"p","Test":"A"}
{"Action":"fail","Package":"p"}`, counts{passed: 1, failed: 1}},
		{"skips", `{"Action":"run","Package":"p","Test":"A"}
{"Action":"output","Package":"p","Test":"A","Output":"why"}
{"Action":"skip","Package":"p","Test":"A"}`, counts{skipped: 1}},
		{"a package that does not compile", `{"Action":"build-output","ImportPath":"p","Output":"syntax error"}
{"Action":"fail","Package":"p"}`, counts{failed: 1}},
		{"a test that never ended", `{"Action":"run","Package":"p","Test":"A"}
{"Action":"fail","Package":"p"}`, counts{failed: 1}},
		{"a package without tests", `{"Action":"skip","Package":"p"}`, counts{}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c, r := newCollector(), newReport(io.Discard)
			c.read(strings.NewReader(tt.events), io.Discard)
			c.sum(r)
			if r.counts != tt.want {
				t.Fatalf("got %s, want %s", r.counts, tt.want)
			}
		})
	}
}

func TestCoverShare(t *testing.T) {
	if n, err := coverShare("ok  \tx/cluster\t0.2s\tcoverage: 98.8% of statements\n"); err != nil || n != 98.8 {
		t.Errorf("%v, %v", n, err)
	}
	for _, bad := range []string{"", "ok x 0.2s", "coverage: [no statements]"} {
		if _, err := coverShare(bad); err == nil {
			t.Errorf("%q is no share", bad)
		}
	}
}

func TestParseTree(t *testing.T) {
	if n, ok := parseTree("00000000ff4b825dc642cb6eb9a060e54bf8d69288fbee4904"); !ok || n != 0xff+1 {
		t.Error(n, ok)
	}
	for _, bad := range []string{"", "4b82", "not a hash at all"} {
		if _, ok := parseTree(bad); ok {
			t.Errorf("%q is a hash", bad)
		}
	}
}

// The summary names what a test said, and not the last of the logs that it showed.
func TestSaid(t *testing.T) {
	output := "    fresh_test.go:122: a healthy start says WRN\n" + strings.Repeat("pg1 | a line of a container\n", 100)
	if got := said(output); got != "fresh_test.go:122: a healthy start says WRN" {
		t.Errorf("got %q", got)
	}
	if got := said("panic: it ended\n"); got != "panic: it ended" {
		t.Errorf("without a line of its own: %q", got)
	}
}

// TestSideBySide: no run is left out, and one that fails is counted and shown.
func TestSideBySide(t *testing.T) {
	var runs []*exec.Cmd
	for _, end := range []string{"pass", "fail", "pass"} {
		runs = append(runs, exec.CommandContext(t.Context(), "echo", `{"Action":"`+end+`","Package":"p","Test":"TestIt"}`))
	}
	var out strings.Builder
	r := newReport(&out)
	if sideBySide(r, 2, runs); r.counts != (counts{passed: 2, failed: 1}) || len(r.failures) != 1 || !strings.Contains(out.String(), "FAIL p TestIt") {
		t.Errorf("%s, %q, %q", r.counts, r.failures, out.String())
	}
}
