// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestGrowth takes a node in place to three nodes. The first is killed before the data moves, and again before the data has
// the cluster's role. A command before each start holds it until the test opens a gate.
func TestGrowth(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	for major, mount := range map[string]string{"17": "/var/lib/postgresql/data", "18": "/var/lib/postgresql"} {
		t.Run(major, func(t *testing.T) {
			s := newBareShop(t, major, fmt.Sprintf("image: localhost/library/postgres:%s\n    volumes: [./data:%s]", major, mount))
			s.superuser = "postgres"
			s.start()
			s.SwapAsTyped("--backup ./backups")
			s.work("in place")
			s.Sh(s.exec("pgquorum status --wait") + "; " + s.exec("pgquorum backup --wait"))
			s.work("after the base backup")
			then, rowsThen := s.Sh(asApp("select now()")), s.rows
			s.work("before the growth")

			const (
				gate    = "backups/db/gate"
				growing = "test -e data/pgquorum-cluster/pgquorum/growing"
				moved   = "test -e data/pgquorum-cluster/data/global/pg_control"
			)
			s.Sh(`echo "PGQUORUM_PRESTART='touch /tmp/held; until rm /pgquorum-backup/gate 2>/dev/null; do sleep 0.1; done'" >>pgquorum-db/settings.env`)
			s.printed = s.Sh(`docker run --rm -v "$PWD:/out" pgquorum:18 init --from compose.yml --nodes 3`)
			s.Sh("docker compose up -d --no-deps db db1")
			s.Await("docker compose exec -T db1 ls /tmp/held", "held")
			s.Sh("docker compose exec -T db1 rm /tmp/held; docker compose kill db1; " + growing + "; ! " + moved)

			s.Sh("docker compose start db1")
			s.Await("docker compose exec -T db1 ls /tmp/held", "held")
			// docker kill would come too late.
			s.Sh(`id=$(docker compose ps -q db1); pid=$(docker inspect -f '{{.State.Pid}}' $id); grep -q $id /proc/$pid/cgroup
				touch ` + gate + "; until " + moved + " || ((SECONDS > 300)); do :; done; kill -KILL $pid; " + moved + "; " + growing)

			s.Sh("sed -i /PGQUORUM_PRESTART/d pgquorum-db/settings.env; docker compose up -d")
			s.work("after the growth")
			s.Sh(s.exec("pgquorum status --wait"))
			s.failOver()
			s.expect(s.exec("pgquorum backups | grep -c 'restorable from'"), "1")
			for at, rows := range map[string]int{then: rowsThen, "latest": s.rows} {
				s.expect(s.exec("pgquorum dump --at '"+at+"' -t orders | grep -c ^order-"), strconv.Itoa(rows))
			}
			s.leave()
		})
	}
}
