// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestBases swaps pgquorum into a project on each image of PGQ_BASES, restores a dropped table, and upgrades to 18. It does
// so in place, and with three nodes, whose primary it kills. The workflow publishes nothing until this has passed on the real images.
func TestBases(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root)
	for _, base := range harness.Bases("postgres:18 postgres:17 postgres:15") {
		t.Run(string(base), func(t *testing.T) {
			t.Run("in place", func(t *testing.T) {
				s := newShopOn(t, base)
				s.swapInPlace()
				s.restoreDroppedTable()
				s.upgradeFrom(base, "postgres")
			})
			t.Run("three nodes", func(t *testing.T) {
				s := newShopOn(t, base)
				s.swap("--backup ./backups")
				s.Sh(s.exec("pgquorum backup --wait"))
				s.failOver()
				s.Sh(s.exec("pgquorum status --wait"))
				s.restoreDroppedTable()
				s.upgradeFrom(base, "postgres1", "postgres2", "postgres3")
			})
		})
	}
}

// newShopOn starts a plain server of an image. With pgvector, the application also searches an index of that at each stage.
func newShopOn(t *testing.T, base harness.Base) *shop {
	s := newShop(t, "workflow", "18", "postgres", "owner")
	image := s.setImage(base)
	s.start()
	s.expect("docker inspect -f '{{.Config.Image}}' $(docker compose ps -q postgres)", image)
	t.Log(image, "has", s.Sh(asApp("select version()")))
	s.major = s.Sh(asApp(harness.MajorVersionSQL))
	s.use = func() { s.expect(asApp(harness.MajorVersionSQL), s.major) }
	if !strings.Contains(string(base), "pgvector") {
		return s
	}
	t.Log("and pgvector", s.Sh(s.asOwner("create extension vector; select extversion from pg_extension where extname = 'vector'")))
	s.Sh(asApp(harness.VectorTableSQL))
	s.use = func() {
		s.expect(asApp(harness.MajorVersionSQL), s.major)
		const byIndex = "set enable_seqscan = off; "
		s.expect(asApp(byIndex+"explain "+harness.NearestSQL)+" | grep -c 'Index Scan using nearest'", "1")
		s.expect(asApp(byIndex+harness.NearestSQL), "5")
	}
	return s
}

// setImage changes the image of the database, and not that of the client.
func (s *shop) setImage(base harness.Base) (image string) {
	image = base.Image(s.T)
	s.Sh("sed -i '0,/image: .*/s##image: " + image + "#' compose.yml")
	return image
}

func (s *shop) asOwner(sql string) string {
	return s.exec(`psql -XAtqw -U ` + s.superuser + ` -d flows -c "` + sql + `"`)
}

func (s *shop) restoreDroppedTable() {
	then := s.Sh(asApp("select now()"))
	s.Sh(asApp("drop table orders"))
	s.Sh(s.exec("pgquorum restore --may-lose-commits --at '" + then + "'"))
	s.work("after the restore")
	s.Sh(s.exec("pgquorum status --wait") + "; " + s.exec("pgquorum restore --finish"))
}

// upgradeFrom follows the manual to version 18 of the same image, unless the server has that or a later one. The nodes
// must save their binaries by themselves.
func (s *shop) upgradeFrom(base harness.Base, nodes ...string) {
	if s.major >= "18" {
		return
	}
	s.Sh(s.asOwner(harness.ClearAttverSQL))
	for _, node := range nodes {
		s.Await("docker compose exec -T "+node+" find /var/lib/postgresql/data -path '*/kit/"+s.major+"/*' -prune", "/kit/")
	}
	s.Sh(s.exec("pgquorum backup --wait"))
	s.setImage(base.WithMajor("18"))
	s.Sh("docker compose up -d")
	s.work("with the new tag")
	s.Sh(strings.ReplaceAll(manual.Block(s.T, "swap-upgrade"), " db ", " "+s.service+" "))
	s.major = "18"
	s.work("after the upgrade")
	s.expect(s.asOwner(harness.CheckIndexesSQL), "t")
	s.Sh(s.exec("pgquorum status --wait") + "; " + s.exec("pgquorum upgrade --finish") + "; " + s.exec("pgquorum backup --wait"))
	s.expect(s.exec("pgquorum dump --at latest -d flows -t orders | grep -c ^order-"), s.Sh(asApp("select count(*) from orders")))
}
