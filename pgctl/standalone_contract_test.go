// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// TestContractRelease: killed data keeps every row and loses what the cluster has added, also at a second attempt.
func TestContractRelease(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.sql(a, "CREATE ROLE u LOGIN SUPERUSER")
	s, c := StandaloneOf(a.Postgres), w.connectAs(a, "u", "postgres", "options='-c synchronous_commit=local'")
	w.ensureSlots(a, activeMember(0xb))
	w.exec(c, `CREATE DATABASE "-o'dd ü" OWNER pgquorum_local`)
	w.exec(c, "SELECT pg_create_physical_replication_slot('mine')")
	w.exec(c, "CREATE TABLE t AS SELECT 'kept' x; ALTER TABLE t OWNER TO pgquorum_local")
	w.must(a.Kill())
	w.must(a.Gone(w.ctx))
	w.waitFor("the exit", func() bool { return !a.Running() })
	w.must(os.WriteFile(a.dataFile("standby.signal"), nil, 0o600)) // a restarted primary has it
	for range 2 {
		if notes, err := s.Release(w.ctx); err != nil || len(notes) > 0 {
			t.Fatal(notes, err)
		}
	}
	entries, _ := os.ReadDir(a.opt.DataDir)
	for _, e := range entries {
		if strings.Contains(e.Name(), "pgquorum") || strings.HasSuffix(e.Name(), ".signal") {
			t.Errorf("%s is left", e.Name())
		}
	}
	got, err := s.run(w.ctx, "postgres", "SELECT "+answerSQL("x")+" FROM (TABLE public.t UNION SELECT slot_name::text FROM pg_replication_slots "+
		"UNION SELECT rolname::text FROM pg_roles WHERE rolname !~ '^pg_') a ORDER BY 1\n")
	if err != nil || !slices.Equal(got, []string{"kept", "mine", "postgres", "u"}) {
		t.Error(got, err)
	}
}

// TestContractAdoptKilledData: recovery, and checksums after an interrupted attempt.
func TestContractAdoptKilledData(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	s := StandaloneOf(a.Postgres)
	w.must(a.Kill())
	w.must(a.Gone(w.ctx))
	checksums := func(mode string) error {
		_, err := a.runTool(w.ctx, toolSpec{name: "pg_checksums", args: []string{mode, "--no-sync", a.opt.DataDir}})
		return err
	}
	if checksums("--disable") == nil {
		t.Fatal("the data is shut down: the test shows nothing")
	}
	w.must(s.RecoverKilled(w.ctx, a.opt.DataDir))
	w.must(checksums("--disable"))
	ctx, cancel := context.WithCancel(w.ctx)
	defer cancel()
	err := s.EnableChecksums(ctx, func(string) { cancel() })
	c, _ := wal.ReadControl(a.opt.DataDir)
	t.Logf("the first attempt: %v, enabled: %t", err, c.DataChecksums)
	w.must(a.Gone(w.ctx))
	for range 2 {
		w.must(s.EnableChecksums(w.ctx, nil))
	}
	w.must(checksums("--check"))
}
