// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"context"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestInspectVolume reads the data of a swapped project's dead standby, as docs/guides/troubleshooting.md#inspect-an-old-volume does.
func TestInspectVolume(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := swappedShop(t, "")
	s.Sh("docker compose kill db2")
	s.run(addOrder) // which the volume lacks

	own := s.Name + "-inspected"
	t.Cleanup(func() { // the project removes only what has its label
		_, _ = docker.Command(context.Background(), "rm", "-fv", own)
		_, _ = docker.Command(context.Background(), "volume", "rm", own)
	})
	s.run("VOLUME=" + s.Name + "_db2\n" + s.block("inspect-volume", "copy:", own+":", "single", own, "postgres:18", harness.OfficialImage(t, "18")))
	s.Await("docker exec "+own+" psql -XAt -U app shop -c 'SELECT count(*) FROM orders'", "1000")
}
