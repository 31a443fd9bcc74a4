// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"errors"
	"os"
	"strings"
	"testing"
)

// TestSilentSource: pg_rewind and pg_basebackup have no time limit of their own. Only the kernel can tell them that the
// source's machine is gone (PROTOCOL 8.3.f).
func TestSilentSource(t *testing.T) {
	p := &Postgres{opt: Options{StateDir: t.TempDir(), ReplUser: "pgquorum"}}
	if err := os.MkdirAll(p.confDir(), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := p.sourceEnv(Source{Host: "pg1", Port: 5432}, "test"); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(p.confFile("source.conf"))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"keepalives_idle=10\n", "tcp_user_timeout=30000\n"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("no %q in:\n%s", want, text)
		}
	}
}

// TestSourceUnreachable: a source that is lost before anything was changed is retried. It must not cause a clone.
func TestSourceUnreachable(t *testing.T) {
	for stderr, want := range map[string]bool{
		`connection to server at "pg1", port 5432 failed: Connection refused`:                                         true,
		`could not fetch remote file "global/pg_control": could not receive data from server: Connection timed out`:   true,
		`could not fetch file list: server closed the connection unexpectedly`:                                        true,
		`could not fetch file list: SSL SYSCALL error: EOF detected`:                                                  true,
		`could not find common ancestor of the source and target cluster's timelines`:                                 false,
		`could not fetch remote file "global/pg_control": ERROR:  permission denied for function pg_read_binary_file`: false,
	} {
		if got := errors.Is(wrapUnreachable(errors.New("exit status 1"), stderr), ErrSourceUnreachable); got != want {
			t.Errorf("%s: unreachable is %t", stderr, got)
		}
	}
}

// TestMayHaveModified: an unknown message must not let partly rewound data pass as intact.
func TestMayHaveModified(t *testing.T) {
	const (
		diverged  = "pg_rewind: servers diverged at WAL location 0/3000060 on timeline 1\n"
		rewinding = diverged + "pg_rewind: rewinding from last common checkpoint at 0/2000060 on timeline 1\n"
	)
	for stderr, want := range map[string]bool{
		"": false,
		"pg_rewind: error: connection to server failed\n\tIs the server running?\n": false,
		diverged + "pg_rewind: error: could not find previous WAL record\n":         false,
		rewinding + "pg_rewind: error: could not fetch file list: EOF detected\n":   false,
		rewinding: true,
		rewinding + "pg_rewind: error: could not write file\n":                       true,
		diverged + "pg_rewind: going back\npg_rewind: error: could not write file\n": true,
	} {
		of14 := strings.ReplaceAll(stderr, "error: ", "fatal: ")
		for _, stderr := range []string{stderr, of14} {
			if got := mayHaveModified(stderr); got != want {
				t.Errorf("%q: modified is %t", stderr, got)
			}
		}
	}
}
