// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// limits are the longest times that tests may report on an idle machine: see harness.ReportTime.
var limits = []struct {
	suite, test string
	most        map[string]time.Duration
}{
	{"membership", "TestMembers", map[string]time.Duration{"third-node-lost": time.Second, "primary-lost": 45 * time.Second}},
	{"membership", "TestPairStops", map[string]time.Duration{"standby-stopped": time.Second, "primary-stopped": 3 * time.Second}},
	{"membership", "TestReadReplica", map[string]time.Duration{"third-node-lost": time.Second}},
	{"platforms", "TestLostMachine", lostMachineLimits},
	{"platforms", "TestLostMachineWitness", lostMachineLimits},
	{"storage", "TestStuck", map[string]time.Duration{"failover": 30 * time.Second}},
	{"storage", "TestStuckDisks", map[string]time.Duration{"failover": 30 * time.Second}},
	{"failover", "TestReplicationAccess", map[string]time.Duration{"impostor-terminated": 2 * time.Second}},
	// A switchover, and up to 2 s until the client gives up on the container that has gone.
	{"config", "TestNewSecret", map[string]time.Duration{"outage": 5 * time.Second}},
	// The consumer confirms every second, and each standby synchronizes the slot every second.
	{"failover", "TestConsumers", map[string]time.Duration{"redelivery-age": 4 * time.Second}},
	{"failover", "TestConsumersOn17", map[string]time.Duration{"redelivery-age": 4 * time.Second}},
}

var lostMachineLimits = map[string]time.Duration{"commits": 5 * time.Second, "busy-row": 10 * time.Second, "leader": 10 * time.Second}

// TestBenchLimits runs the tests that report times, and prints each time as a ratio of its limit.
func TestBenchLimits(t *testing.T) {
	needs.Declare(t, needs.Alone, needs.Root)
	for _, l := range limits {
		t.Run(l.test, func(t *testing.T) {
			times := reportedTimes(t, l.suite, l.test)
			for name, most := range l.most {
				if len(times[name]) == 0 {
					t.Fatalf("the test reports no %s", name)
				}
				took := slices.Max(times[name])
				t.Logf("%s: %s, %.2f of the limit of %s", name, took, took.Seconds()/most.Seconds(), most)
				if took > most {
					t.Errorf("%s is over its limit", name)
				}
			}
		})
	}
}

var reportedTime = regexp.MustCompile(`(?m)^=== ATTR +\S+ (\S+) (\S+)$`)

func reportedTimes(t *testing.T, suite, test string) map[string][]time.Duration {
	t.Helper()
	res, err := docker.Run(t.Context(), nil, "go", "test", "-vet=off", "-tags=e2e", "-count=1", "-timeout=0", "-v", "-run", "^"+test+"$", "./e2e/suites/"+suite)
	if err != nil {
		t.Fatal(err)
	}
	times := map[string][]time.Duration{}
	for _, m := range reportedTime.FindAllStringSubmatch(res.Stdout, -1) {
		d, err := time.ParseDuration(m[2])
		if err != nil {
			t.Fatal(err)
		}
		times[m[1]] = append(times[m[1]], d)
	}
	return times
}
