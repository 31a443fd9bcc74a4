// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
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
