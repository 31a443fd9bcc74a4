// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestImageInit runs the image's own scripts, which only an image has, and ours, which must give the same result.
func TestImageInit(t *testing.T) {
	if _, err := exec.LookPath("docker-ensure-initdb.sh"); err != nil {
		needs.Missing(t, "not in an image: %v", err)
	}
	const ensure, entrypoint, none = "docker-ensure-initdb.sh", "docker-entrypoint.sh", "no-such-script"
	hba := map[string]string{}
	for _, scripts := range [][2]string{{ensure, entrypoint}, {none, entrypoint}, {none, none}} {
		t.Run(scripts[0]+" "+scripts[1], func(t *testing.T) { hba[imageInit(t, scripts[0], scripts[1])] = scripts[1] })
	}
	if len(hba) != 1 {
		t.Errorf("pg_hba.conf differs: %v", hba)
	}
}

func imageInit(t *testing.T, script, entrypoint string) (hba string) {
	w := newTestCluster(t)
	n := w.node("n", 0x10)
	n.opt.EnsureInit, n.opt.Entrypoint = script, entrypoint
	n.opt.ServerArgs = nil // the script looks for its server in the default place
	n.opt.Env = append(n.opt.Env, "POSTGRES_INITDB_ARGS=", "POSTGRES_USER=bob", "POSTGRES_DB=shop", "PGQUORUM_PEERS=x")
	w.must(n.Init(w.ctx))
	w.must(n.Prepare(w.ctx))
	w.must(n.Start(w.ctx, StartSpec{}))
	got := w.sql(n, "SELECT (SELECT rolsuper FROM pg_roles WHERE rolname = 'bob'), current_setting('data_checksums'), count(*), "+
		"current_setting('wal_segment_size'), current_setting('max_wal_size') FROM pg_database WHERE datname = 'shop'")
	if fmt.Sprint(got) != "[[t on 1 "+map[bool]string{true: "4MB", false: "16MB"}[n.imageMajor >= 16]+" 1GB]]" {
		t.Errorf("by %s: %v", script, got)
	}
	env, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", n.Pid()))
	if err != nil || strings.Contains(string(env), "POSTGRES_PASSWORD") || strings.Contains(string(env), "PGHOSTADDR") {
		t.Errorf("environment of the postmaster: %q %v", env, err)
	}
	_, err = n.Stop(w.ctx, StopSpec{})
	w.must(err)
	if err := n.Init(w.ctx); err == nil {
		t.Error("initialised over data")
	}
	text, err := os.ReadFile(n.dataFile("pg_hba.conf"))
	w.must(err)
	return string(text)
}
