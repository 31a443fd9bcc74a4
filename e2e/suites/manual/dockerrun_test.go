// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestDockerRun follows docs/guides/layouts.md#docker-run.
func TestDockerRun(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	slot, p := harness.Reserve(t), harness.NewDocShell(t, nil)
	for _, name := range []string{"pg1", "pg2", "pg3", "db", "pgnet"} {
		p.Rename(name, slot)
	}
	p.Run("run-variables")
	defer p.Run("run-delete")
	p.Run("run-nodes", "pgquorum:18", harness.Image())
	p.Run("run-gateway", "pgquorum:18", harness.Image(), "25430", fmt.Sprint(slot.Port))
	first := harness.LineWith(p.Run("run-status"), "primary   ")
	if out := p.Run("run-failover"); !strings.Contains(out, "still here") {
		t.Errorf("the row is lost:\n%s", out)
	}
	if second := harness.LineWith(p.Run("run-status"), "primary   "); strings.Fields(first)[1] == strings.Fields(second)[1] {
		t.Errorf("there was no failover: %q, then %q", first, second)
	}
}
