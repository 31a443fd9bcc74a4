// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/pgctl/conf"
)

// TestContractCorrections: with each of these settings, no standby could be made or pgquorum could not log in
// (PROTOCOL 12.2.e).
func TestContractCorrections(t *testing.T) {
	w := newTestCluster(t)
	a, b, c := w.initPrimary("a", 0xa), w.node("b", 0xb), w.node("c", 0xc)
	w.sql(a, "CREATE TABLE t (x int)")
	w.must(errors.Join(a.Kill(), a.Gone(w.ctx)))
	included := "unix_socket_permissions = 0\npost_auth_delay = 6\nssl_min_protocol_version = TLSv1\nssl_max_protocol_version = TLSv1\n"
	if a.major() < 17 {
		included += "db_user_namespace = on\n"
	} else {
		included += "transaction_timeout = 1\n"
	}
	for name, text := range map[string]string{
		"postgresql.conf": "include 'more.conf'\n", "more.conf": included, "postgresql.auto.conf": "max_wal_senders = 0x1\nmax_replication_slots = '1'\n",
	} {
		w.must(os.WriteFile(a.dataFile(name), []byte(text), 0o600))
	}
	var err error
	a.args, err = conf.ParseArgs(slices.Concat(a.opt.ServerArgs, []string{"-k", "@" + filepath.Base(w.dir), "-N", "4", "--wal-sender-timeout=1"}))
	w.must(err)
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	w.must(a.Start(ctx, StartSpec{}))
	w.ensureSlots(a, activeMember(b.inc), activeMember(c.inc))
	for _, n := range []*node{b, c} {
		w.must(n.Clone(ctx, a.source(), 0, nil))
		w.must(n.Start(ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
		w.follow(n, a, n.name+".e1")
	}
}

// TestContractSessionDefaults: settings that break every session do not break a clone (PROTOCOL 12.2.e).
func TestContractSessionDefaults(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	w.sql(a, "ALTER DATABASE template1 SET session_preload_libraries = missing_too")
	settings := "session_preload_libraries = missing\n"
	if a.major() >= 17 {
		settings += "transaction_timeout = '2s'\n"
	}
	w.must(errors.Join(a.Kill(), a.Gone(w.ctx), os.WriteFile(a.dataFile("postgresql.auto.conf"), []byte(settings), 0o600)))
	w.must(a.Start(w.ctx, StartSpec{}))
	env, err := b.sourceEnv(a.source(), "test")
	w.must(err)
	const timeout = "SELECT coalesce(current_setting('transaction_timeout', true), '0')"
	if _, err := b.querySource(w.ctx, mainDB, env, timeout); err == nil {
		t.Fatal("the settings do no harm")
	}
	for _, want := range []bool{true, false} {
		if changed, err := a.EnsureRoles(w.ctx); err != nil || changed != want {
			t.Fatalf("the role is changed: %t, want %t (%v)", changed, want, err)
		}
	}
	for _, db := range []string{mainDB, templateDB} {
		if got, err := b.querySource(w.ctx, db, env, timeout); err != nil || strings.TrimSpace(got) != "0" {
			t.Fatalf("in %s, transaction_timeout is %q (%v)", db, got, err)
		}
	}
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
}

// TestContractReservedPort: a port of ours in a configuration file is refused by name.
func TestContractReservedPort(t *testing.T) {
	w := newTestCluster(t)
	a := w.node("a", 0xa)
	w.initOrCopy(a)
	w.must(os.WriteFile(a.dataFile("postgresql.auto.conf"), []byte("port = '7432'\n"), 0o600))
	a.args.Settings, a.opt.ReservedPorts = nil, map[int]string{7432: "PGQUORUM_RAFT_PORT"}
	if err := a.Start(w.ctx, StartSpec{}); err == nil || !strings.Contains(err.Error(), "PGQUORUM_RAFT_PORT") || a.Running() {
		t.Fatalf("the start ends with %v", err)
	}
}

// TestContractInitWithoutStandbys: the configuration of another cluster names standbys, and the first start has none.
func TestContractInitWithoutStandbys(t *testing.T) {
	w := newTestCluster(t)
	a, file := w.node("a", 0xa), filepath.Join(w.dir, "theirs.conf")
	w.must(os.WriteFile(file, []byte("synchronous_standby_names = 'replica1'\n"), 0o600))
	a.opt.ServerArgs = append(a.opt.ServerArgs, "-c", "config_file="+file)
	a.opt.Env = append(a.opt.Env, "POSTGRES_DB=shop")
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	w.must(a.Init(ctx))
}
