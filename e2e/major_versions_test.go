// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import "testing"

// neverPrimary is the node with priority 0.
const neverPrimary = "pg3"

// TestMajors is a shorter TestCluster on each older major version, with one data node of priority 0.
func TestMajors(t *testing.T) {
	for i, major := range []string{"15", "17"} { // TestCluster has 18
		t.Run(major, func(t *testing.T) {
			tc := startCluster(t, clusterOptions{
				project: "pgq-" + major, port: 25331 + 10*i, image: imageOf(major),
				nodeEnv: map[string]map[string]string{neverPrimary: {"PGQUORUM_PRIORITY": "0"}},
			})
			if got, err := tc.sql(tc.ctx, tc.primary(), "select current_setting('server_version_num')::int / 10000"); err != nil || got != major {
				t.Fatalf("the server is of major %q, not %s: %v", got, major, err)
			}
			tc.runSteps([]step{
				{"formed", checkBootstrapped}, {"catch-up of a late standby", catchUp}, faultStep(killPrimary), faultStep(switchOver), faultStep(wipeStandby),
			})
			tc.stopAndVerify()
			tc.runSteps([]step{{"dumps", compareDumps}})
		})
	}
}
