// SPDX-License-Identifier: Apache-2.0

package cluster

import "errors"

// Demotion ends a cluster for good. Its nodes go on as a standby cluster (PROTOCOL 23.12).
type Demotion struct {
	Cluster string      `json:"cluster"`
	System  SystemID    `json:"system,string"`
	Primary Incarnation `json:"primary"`            // the last one
	MayLose bool        `json:"may_lose,omitempty"` // commits that the other site lacks may be discarded

	// Left means that a single server follows instead (23.15). Nodes tell each other; it is never set in State.
	Left bool `json:"left,omitempty"`
}

// Demote is the last command of a cluster.
type Demote struct {
	Epoch   Epoch `json:"epoch"`
	MayLose bool  `json:"may_lose,omitempty"`
}

func (s *State) applyDemote(c Demote) (string, error) {
	if !s.promotedIn(c.Epoch) {
		return "", errors.New("the primary has changed")
	}
	s.Demoted = &Demotion{Cluster: s.ClusterID, System: s.System, Primary: s.Primary(), MayLose: c.MayLose}
	s.Paused = true // so that the primary stops without a switchover
	return "the cluster becomes a standby cluster", nil
}
