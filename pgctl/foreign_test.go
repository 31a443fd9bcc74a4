// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"os"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgformat/conf"
)

func memberArgs(p *Postgres) []string { return p.newConfig(conf.Args{}).FileArgs() }

// TestStartedExternally: a server that a member did not start is known by its command line, and only if postmaster.opts
// is complete.
func TestStartedExternally(t *testing.T) {
	dir := t.TempDir()
	p := &Postgres{opt: Options{DataDir: dir, StateDir: "/my/state"}}
	bin := `/usr/lib/postgresql/18/bin/postgres "`
	own := bin + strings.Join(memberArgs(p), `" "`) + "\"\n"
	for line, want := range map[string]bool{
		"": false, own: false, bin[:len(bin)-2] + "\n": true, bin + "-c\" \"config_file=/etc/pgquorum/postgresql.conf\"\n": true, bin: false,
	} {
		if err := os.WriteFile(p.dataFile(postmasterOpts), []byte(line), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := p.startedExternally(); err != nil || got != want {
			t.Errorf("%q: %v, %v", line, got, err)
		}
	}
}

// TestNoStartBesideAnotherServer: that is known from the files alone, so also after a restart of this node.
func TestNoStartBesideAnotherServer(t *testing.T) {
	p := &Postgres{opt: Options{DataDir: t.TempDir(), StateDir: "/my/state"}}
	own, other := `postgres "`+strings.Join(memberArgs(p), `" "`)+"\"\n", "postgres\n"
	for _, c := range []struct {
		note, pid string
		alone     bool
	}{{other, "", true}, {own, "7\n", true}, {other, "-7\n", true}, {other, "1\n", false}} {
		err := os.WriteFile(p.dataFile(postmasterOpts), []byte(c.note), 0o600)
		if err == nil && c.pid != "" {
			err = os.WriteFile(p.dataFile("postmaster.pid"), []byte(c.pid), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := p.checkNoForeignPostmaster(); (err == nil) != c.alone {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
