// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"cmp"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/application"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// starvingQuota lets a container run for 25 ms, and then stalls it for the rest of a quarter of a second. That is far less than a lease.
const starvingQuota = "--cpu-period 250000 --cpu-quota 25000"

// TestStarvedMachines starves the nodes and gateways of two machines and a witness for PGQ_BENCH_LENGTH, with a busy process in each
// container. No session may end, and the pair must keep both copies.
func TestStarvedMachines(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root, needs.Alone)
	length, err := time.ParseDuration(cmp.Or(os.Getenv("PGQ_BENCH_LENGTH"), "2m"))
	if err != nil || length > 45*time.Minute {
		t.Fatalf("LENGTH=%s is not a duration of up to 45m", os.Getenv("PGQ_BENCH_LENGTH"))
	}
	p := startJudgedProject(t)
	p.spread("spread-witness", first, second)
	before := p.redundantStatus(first)
	durabilityLog := func() string {
		return p.sh(first, "docker compose logs --no-color db-node | grep -F 'each commit is on'")
	}
	durabilityBefore := durabilityLog()

	victims := []struct{ machine, container string }{
		{first, "feeds-db-node-1"}, {second, "feeds-db-node-1"}, {third, "feeds-db-node-1"}, {first, "feeds-db-1"}, {second, "feeds-db-1"},
	}
	for _, v := range victims {
		p.sh(v.machine, "docker update "+starvingQuota+" "+v.container+"; docker exec -d "+v.container+" sh -c 'until [ -e /dev/shm/fed ]; do :; done'")
	}
	<-time.After(length) // the fault itself
	for _, v := range victims {
		p.sh(v.machine, "docker update --cpu-quota -1 "+v.container+"; docker exec "+v.container+" touch /dev/shm/fed")
		stalls, periods := p.stalls(v.machine, v.container), int(length/(250*time.Millisecond))
		t.Logf("%s on %s was stalled in %d of %d periods", v.container, v.machine, stalls, periods)
		if stalls < periods/2 {
			t.Errorf("%s on %s was not starved", v.container, v.machine)
		}
	}

	verdict := p.verdict()
	t.Logf("the longest pause of the commits was %s", verdict.Pauses[application.Order].Round(time.Millisecond))
	if len(verdict.Faults) > 0 {
		t.Errorf("the application has noticed the starvation:\n%s", verdict)
	}
	if after := p.redundantStatus(first); !slices.Equal(after.History, before.History) {
		t.Errorf("the history was\n%+v\nand is now\n%+v", before.History, after.History)
	}
	if changes := strings.TrimPrefix(durabilityLog(), durabilityBefore); changes != "" {
		t.Errorf("the durability set has changed:\n%s", changes)
	}
}

// stalls is how often a container has used up its quota, under either version of cgroups.
func (p *project) stalls(machine, container string) int {
	p.t.Helper()
	line := p.sh(machine, "docker exec "+container+" sh -c 'cat /sys/fs/cgroup/cpu.stat /sys/fs/cgroup/cpu/cpu.stat 2>/dev/null' | grep nr_throttled")
	count, err := strconv.Atoi(strings.TrimSpace(strings.TrimPrefix(line, "nr_throttled")))
	p.must(err)
	return count
}
