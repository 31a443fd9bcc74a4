// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package soak

import (
	"slices"
	"sync"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/outage"
	"github.com/pgquorum/pgquorum/e2e/seed"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestLifecycleOutages plays generated faults on each layout for PGQ_CHAOS_HOURS, or until it has played them all. The
// verdict, the webhook and the alive calls must agree with a client.
func TestLifecycleOutages(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root)
	first := seed.First()
	var sites sync.WaitGroup // they mostly wait, so all run at once, whatever go test's -parallel says
	for i, layout := range []outage.Layout{outage.Swapped, outage.Witness, outage.Plain, outage.OneNode} {
		sites.Go(func() {
			t.Run(layout.Name, func(t *testing.T) { playOutages(t, layout, first+uint64(i)) })
		})
	}
	sites.Wait()
}

func playOutages(t *testing.T, layout outage.Layout, seed uint64) {
	site := outage.Start(t, layout)
	var tally outage.Tally
	site.Play(harness.Deadline(t, soakLength(t)), seed, func(string) bool { return true }, &tally)
	t.Log(tally)
	if tally.Faults == 0 {
		t.Error("no fault has passed")
	}
}

// TestVerdictIsTheClients plays one fault for each source of the verdict. The checks behind it leave no line in any log.
func TestVerdictIsTheClients(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	faults := []string{
		"primary-writes-read-only-system", "primary-port-5432-drops-new", "gateway-port-5432-drops-new", "gateway-container-exited",
		"primary-logins-hang",
	}
	site := outage.Start(t, outage.OneNode)
	var tally outage.Tally
	site.Play(t.Context(), seed.First(), func(name string) bool { return slices.Contains(faults, name) }, &tally)
	if tally.Outages != len(faults) {
		t.Errorf("want %d outages, but %s", len(faults), tally)
	}
	site.Sh("docker compose logs >logs; ! grep -e pgquorum_probe -e template0 -e 'startup packet' logs")
}
