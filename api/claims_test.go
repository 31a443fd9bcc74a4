// SPDX-License-Identifier: Apache-2.0

package api

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

func TestClaimsNeedEvidence(t *testing.T) {
	for want, stale := range map[string]cluster.StaleChecks{
		"yes true, lag true, config true, []":                                        {},
		"unknown false, lag false, config true, [not_redundant replication_unknown]": {Poll: true},
		"unknown false, lag true, config false, [not_redundant config_unknown]":      {Config: true},
		"unknown false, lag true, config true, [not_redundant files_unknown]":        {Files: true},
	} {
		v := onStandby()
		v.Peers[0].Status.Stale, v.Peers[0].Status.Config = stale, &cluster.ConfigStatus{}
		d := Status(v)
		var codes []cluster.ProblemCode
		for _, p := range d.Problems {
			codes = append(codes, p.Code)
		}
		if got := fmt.Sprintf("%s %t, lag %t, config %t, %s", d.Redundancy, d.Redundant, d.Members[1].LagBytes != nil, !d.Members[0].Config.Stale, codes); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestNotRedundantIfANodeCouldNotRejoin(t *testing.T) {
	v := onPrimary()
	v.Local.Problems.Add(cluster.ProblemFileAccess, cluster.SeverityError, "postgres lacks permissions", "")
	if d := Status(v); d.Redundancy != "no" {
		t.Errorf("redundant %s", d.Redundancy)
	}
}

// TestPairCaveat: the status says what the raft leader's PGQUORUM_DEGRADE does, unless that is of a release that does not tell.
func TestPairCaveat(t *testing.T) {
	for want, degrade := range map[string]*cluster.Degrade{
		"writes stop if a data node fails, until it is back or PGQUORUM_DEGRADE, if set, has passed": nil,
		"writes stop if a data node fails, until it is back":                                         new(cluster.DegradeNever),
		"writes stop for 45s if a data node fails, and are then on one node until it is back":        new(cluster.Degrade(45 * time.Second)),
		"commits are on one node after a data node fails, until it is back":                          new(cluster.DegradeAuto),
	} {
		v := onPrimary()
		v.State.Members[2].Witness, v.State.D.Set = true, v.State.D.Set[:2]
		leader, _ := v.StatusOf(v.Leader)
		leader.Degrade = degrade
		if got := Status(v).Caveat; got != want {
			t.Errorf("the caveat is %q, want %q", got, want)
		}
	}
}

func TestRedundancyCaveats(t *testing.T) {
	for want, change := range map[string]func(*cluster.State){
		"":                      func(*cluster.State) {},
		"paused":                func(s *cluster.State) { s.Paused = true },
		"lose the last commits": func(s *cluster.State) { s.D.Mode = cluster.ModeAsync },
		"writes stop":           func(s *cluster.State) { s.Members[2].Witness, s.D.Set = true, s.D.Set[:2] },
	} {
		v := onPrimary()
		change(v.State)
		if d := Status(v); !d.Redundant || !strings.Contains(d.Caveat, want) || want == "" && d.Caveat != "" {
			t.Errorf("redundant %t, but %q; want %q", d.Redundant, d.Caveat, want)
		}
	}
}

func TestReadReplicaIsNotJoining(t *testing.T) {
	for _, replica := range []bool{false, true} {
		v := onPrimary()
		v.State.Configs[0].Voters = []cluster.Incarnation{pg1, pg2}
		v.State.Members[2].Voter, v.State.Members[2].Learner = false, replica
		if m := Status(v).Members[2]; m.Role != status.RoleLearner || m.Joining == replica {
			t.Errorf("replica %t: %+v", replica, m)
		}
	}
}
