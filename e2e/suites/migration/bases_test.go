// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"cmp"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestBases swaps pgquorum into a project on each image of PGQ_BASES, kills the primary, and restores a dropped table.
// The workflow publishes nothing until this has passed on the real images.
func TestBases(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root)
	for base := range strings.FieldsSeq(cmp.Or(os.Getenv("PGQ_BASES"), "postgres:18 postgres:17 postgres:15")) {
		t.Run(base, func(t *testing.T) {
			s := newShop(t, "workflow", "18", "postgres", "owner")
			image := baseOrStandIn(t, base)
			s.Sh("sed -i '0,/image: .*/s##image: " + image + "#' compose.yml") // the database, not the client
			s.start()
			s.expect("docker inspect -f '{{.Config.Image}}' $(docker compose ps -q postgres)", image)
			version := s.Sh(asApp("select version()"))
			t.Log(image, "has", version)
			s.use = func() { s.expect(asApp("select version()"), version) }
			s.swap("--backup ./backups")
			s.Sh(s.exec("pgquorum backup --wait"))
			s.failOver()
			s.Sh(s.exec("pgquorum status --wait"))

			then := s.Sh(asApp("select now()"))
			s.Sh(asApp("drop table orders"))
			s.Sh(s.exec("pgquorum restore --may-lose-commits --at '" + then + "'"))
			s.work("after the restore")
			s.Sh(s.exec("pgquorum status --wait"))
		})
	}
}

// baseOrStandIn prefers the real image. Any other than those with a stand-in must be on the machine or in a registry.
func baseOrStandIn(t *testing.T, base string) string {
	if found := regexp.MustCompile(`^postgres:(\d+)$`).FindStringSubmatch(base); found != nil {
		return harness.OfficialImage(t, found[1])
	}
	if found := regexp.MustCompile(`^paradedb/paradedb:([\d.]+)-pg18$`).FindStringSubmatch(base); found != nil {
		return harness.BashIn(t, ".", nil, "images/paradedb/build "+found[1])
	}
	return base
}
