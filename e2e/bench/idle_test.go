// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

const (
	restAfter = 45 * time.Second // the 30 s of PROTOCOL 5.12, and the WAL that Postgres writes 15 s after its last change
	idleFor   = 30 * time.Second
)

// idleUsage is what the processes of one name have used.
type idleUsage struct {
	cpu   time.Duration
	wakes int
}

// readIdleUsage reads the processes that are running now, so health checks do not count.
func readIdleUsage(t *testing.T, containers []docker.Container) map[docker.Process]idleUsage {
	t.Helper()
	all := map[docker.Process]idleUsage{}
	for _, c := range containers {
		list, err := c.Processes()
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range list {
			if cpu, err := processCPUTime(p); err == nil { // otherwise it has exited
				all[p] = idleUsage{cpu, harness.ReadWakeups(fmt.Sprint(p.Pid))}
			}
		}
	}
	return all
}

// idleGoals compares three idle nodes with a plain primary and two standbys, at the same time.
func idleGoals(t *testing.T) []goal {
	tc := harness.StartIdleCluster(t, harness.Options{Env: map[string]string{"PGQUORUM_LOG_LEVEL": "info"}})
	sides := []struct {
		name       string
		containers []docker.Container
	}{{"pgquorum", containersOf(tc, tc.Nodes())}, {"plain", startPlainCluster(t, plainSetup{image: harness.OfficialImage(t, "18"), tls: true})}}
	<-time.After(restAfter)
	began, before := time.Now(), readIdleUsage(t, slices.Concat(sides[0].containers, sides[1].containers))
	<-time.After(idleFor) // the measured time itself
	var percent [2]float64
	table := fmt.Sprintf("%-10s %-16s %12s %12s\n", "", "processes", "% of a core", "wake-ups/s")
	for i, side := range sides {
		byName := map[string]idleUsage{}
		for p, now := range readIdleUsage(t, side.containers) {
			if was, ok := before[p]; ok {
				byName[p.Name] = idleUsage{byName[p.Name].cpu + now.cpu - was.cpu, byName[p.Name].wakes + now.wakes - was.wakes}
			}
		}
		nodeSeconds := time.Since(began).Seconds() * float64(len(side.containers))
		for _, name := range slices.Sorted(maps.Keys(byName)) {
			share := 100 * byName[name].cpu.Seconds() / nodeSeconds
			percent[i] += share
			table += fmt.Sprintf("%-10s %-16s %12.2f %12.0f\n", side.name, name, share, float64(byName[name].wakes)/nodeSeconds)
		}
	}
	t.Logf("an idle node, mean of three\n%s", table)
	return []goal{{name: "idle node, % of a core beyond plain Postgres", got: percent[0] - percent[1], bound: 0.5}}
}
