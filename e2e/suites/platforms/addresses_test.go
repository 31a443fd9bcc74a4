// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestMachinesJoin replaces a machine and adds one, without DNS. Then the gateway has to start by its memory alone.
func TestMachinesJoin(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root, needs.Alone)
	c := startComposeSiteFrom(t, harness.Image(), "pg4")
	c.replaceAndAdd()
	c.shell("pg3").Run("operate-remove", "pg4", "pg1")
	c.shell("pg3").Run("operate-wait")
	c.compose("pg1", harness.Image(), "stop")
	c.compose("pg2", harness.Image(), "stop")
	c.compose(harness.AppHost, harness.Image(), "up", "-d", "--force-recreate", "db")
	c.waitForWrites()
	c.stopAndVerify()
}

func TestMachinesJoinWithReleasedFiles(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root, needs.Alone)
	c := startComposeSiteFrom(t, harness.ReleasedImage(t, release.V020), "pg4")
	c.replaceAndAdd()
	c.stopAndVerify()
}

// replaceAndAdd follows docs/guides/layouts.md. Both new directories come from pg1, so neither knows the other's address.
func (c *composeSite) replaceAndAdd() {
	t, sh := c.t, c.shell("pg1")
	c.waitForWrites()
	starts, began := c.startTimes(), time.Now()
	c.replaceHostAndAddress(c.site, "pg3")
	t.Log(sh.Run("operate-join", "10.0.0.4", c.lab.Address("pg4")), sh.Run("operate-add"))
	c.copyAndStart("pg1", "pg4")
	for _, w := range c.writers {
		c.checkNoErrors(w, began)
	}
	if now := c.startTimes(); now != starts {
		t.Errorf("something has restarted:\n%s\nand now\n%s", starts, now)
	}
	for _, primary := range []string{"pg4", "pg3"} {
		t.Log(sh.Run("operate-switchover", "switchover", "switchover "+primary))
		c.must(c.writers[0].WaitAck(harness.Deadline(t, harness.HangTimeout)))
		c.shell(primary).Run("operate-wait")
	}
	c.checkNoErrors(c.writers[0], began)
}

// startTimes tells when the containers, and Postgres, started on the machines that stay.
func (c *composeSite) startTimes() (all string) {
	for _, m := range []string{"pg1", "pg2", harness.AppHost} {
		script := "docker inspect -f '{{.Name}} {{.State.StartedAt}}' $(docker ps -q)"
		if m != harness.AppHost {
			script += "\ndocker compose exec -T pg psql -U postgres -Atc 'select pg_postmaster_start_time()'"
		}
		all += c.shell(m).RunScript("start times", script)
	}
	return all
}

func (c *composeSite) checkNoErrors(w writer, since time.Time) {
	c.t.Helper()
	h := w.Snapshot().Since(since)
	gap, _ := h.Outage()
	c.t.Logf("%s: %d commits, longest gap %s", w.way, len(h), gap.Round(time.Millisecond))
	if h.Count(ledger.Acknowledged) != len(h) {
		c.t.Errorf("the client with the %s saw errors:\n%s", w.way, h.Timeline(since, time.Now()))
	}
}
