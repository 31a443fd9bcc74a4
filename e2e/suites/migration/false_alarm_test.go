// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	document "github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// alarmTime is longer than a cluster may take to report that clients fail.
const alarmTime = 70 * time.Second

// TestNoFalseAlarm watches idle clusters in which no gateway proves that clients reach a primary. None may take that for an outage.
func TestNoFalseAlarm(t *testing.T) {
	needs.Declare(t, needs.Long)
	t.Run("no gateway, then that of 0.4.0", func(t *testing.T) {
		tc := harness.StartIdleCluster(t, harness.Options{})
		expectNoAlarm(tc)
		tc.RestartGatewayOn(harness.ReleasedImage(t, release.V040))
		expectNoAlarm(tc)
		if linked := tc.StatusDoc().Gateways; len(linked) != 1 {
			t.Errorf("the linked gateways are %+v", linked)
		}
	})
	t.Run("standby cluster", func(t *testing.T) {
		c := newStandbyCluster(t)
		source := c.startSource("old", docker.Options{Image: harness.OfficialImage(t, "18")})
		c.waitSQL(source, "select count(*) from pg_settings where name = 'listen_addresses' and setting = '*'", "1")
		c.waitSQL(source, "create role mover login superuser password 'change-me'; "+
			"copy (select '"+followRule+"') to program 'cat >>pg_hba.conf'; select pg_reload_conf()", "t")
		c.follow("postgresql://mover:change-me@old")
		c.waitFollowers("pg1", 3, "streaming old:5432: .")
		c.ContainerOf(stack.Gateway) // it must be running
		expectNoAlarm(c.Cluster)
	})
}

func expectNoAlarm(tc *harness.Cluster) {
	tc.T.Helper()
	for began := time.Now(); time.Since(began) < alarmTime; <-time.After(2 * time.Second) {
		for _, node := range tc.Nodes() {
			res, err := tc.ContainerOf(node).Exec(tc.Ctx, "pgquorum", "status", "--json")
			tc.Must(err)
			var doc document.Doc
			tc.Must(json.Unmarshal([]byte(res.Stdout), &doc))
			if slices.ContainsFunc(doc.Problems, isAlarm) {
				tc.T.Fatalf("after %s, %s reports %v", time.Since(began).Round(time.Second), node, doc.Problems)
			}
		}
	}
}

func isAlarm(p cluster.Problem) bool {
	return p.Serious() || p.Code == cluster.ProblemGatewayGone || p.Code == cluster.ProblemClientsRefused
}
