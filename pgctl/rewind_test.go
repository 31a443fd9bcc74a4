// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"errors"
	"os"
	"strings"
	"testing"
)

// TestSilentSource: pg_rewind and pg_basebackup have no time limit of their own. Only the kernel can tell them that the source's machine is gone (PROTOCOL 8.3.f).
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

// TestAway: a source that is lost before anything was changed is asked again. It is no reason for a clone.
func TestAway(t *testing.T) {
	for said, want := range map[string]bool{
		`connection to server at "pg1", port 5432 failed: Connection refused`:                                         true,
		`could not fetch remote file "global/pg_control": could not receive data from server: Connection timed out`:   true,
		`could not fetch file list: server closed the connection unexpectedly`:                                        true,
		`could not fetch file list: SSL SYSCALL error: EOF detected`:                                                  true,
		`could not find common ancestor of the source and target cluster's timelines`:                                 false,
		`could not fetch remote file "global/pg_control": ERROR:  permission denied for function pg_read_binary_file`: false,
	} {
		if got := errors.Is(away(errors.New("exit status 1"), said), ErrSourceAway); got != want {
			t.Errorf("%s: away is %t", said, got)
		}
	}
}
