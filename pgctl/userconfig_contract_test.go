// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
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
		w.must(n.Start(ctx, StartSpec{Recovery: true, Settings: Nobody()}))
		w.follow(n, a, n.name+".e1")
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
