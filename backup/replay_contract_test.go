// SPDX-License-Identifier: Apache-2.0

//go:build contract

package backup

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/data/restored"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// TestContractReplayNeeds: data that exceeds the default limits, and those of its base backup, passes the restore test. It is
// replayed with the libraries that were configured since, apart from a mistyped one.
func TestContractReplayNeeds(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		b, err := bucket.Open("file://"+t.TempDir(), bucket.Credentials{})
		if err != nil {
			t.Fatal(err)
		}
		limit := "max_replication_slots"
		if l.Version >= 18 {
			limit = "max_active_replication_origins"
		}
		p := startPrimary(l, limit+"=20\nmax_prepared_transactions=0\n")
		p.One("select pg_replication_origin_create(i::text), pg_replication_origin_advance(i::text, '0/1') from generate_series(1, 11) i")
		a := startArchiver(t, p, b, 1, nil)
		pgtest.Wait(t, "a restore test", 2*time.Minute, func() bool { a.ship(t); return a.lastStatus().Tried != 0 || a.lastStatus().TrialOverdue })
		if origins := p.One("select count(*) from pg_replication_origin_status"); origins != "11" || a.lastStatus().Tried == 0 {
			t.Fatalf("with %s replication origins: %s", origins, a.lastStatus().AllProblems().Trouble().String())
		}

		p.One("alter system set max_prepared_transactions = 1")
		p.Stop()
		p.Start()
		p.One("begin; create table t (); prepare transaction 'x'")
		a.ship(t)
		a.stop()
		plan, err := PlanRestore(t.Context(), b, RecoveryTarget{})
		if err != nil {
			t.Fatal(err)
		}
		var versions []cluster.ConfigVersion
		for i, list := range []string{"auto_explain", "pg_stat_statments", "pg_stat_statements"} {
			versions = append(versions, cluster.ConfigVersion{Version: uint64(i + 1), At: time.Now().UnixMilli(),
				Values: cluster.ConfigValues{cluster.FileAuto.Key(restored.Preload): list}})
		}
		d := &restored.Dir{Path: a.TrialDir, Run: a.Run}
		if err := errors.Join(plan.Line.storeConfigs(t.Context(), versions), os.Mkdir(d.Path, 0o700)); err != nil {
			t.Fatal(err)
		}
		out, err := plan.Replay(t.Context(), d, a.Program, "SELECT gid || ' ' || current_setting('shared_preload_libraries') FROM pg_prepared_xacts\n")
		if err != nil || !strings.Contains(out, `"x pg_stat_statements,auto_explain"`) {
			t.Errorf("the replay yields %q, %v", out, err)
		}
	})
}
