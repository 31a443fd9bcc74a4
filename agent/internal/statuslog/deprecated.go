// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package statuslog

import (
	"github.com/pgquorum/pgquorum/cluster"
)

// Deprecated: Use [Tracker.PeerUp].
func (s *Tracker) Back(name cluster.NodeName) []string { return s.PeerUp(name) }

// Deprecated: Use [Tracker.PeerDown].
func (s *Tracker) Gone(name cluster.NodeName, how string) []string { return s.PeerDown(name, how) }

// Deprecated: Use [Tracker.Update].
func (s *Tracker) Tell(v Snapshot) []string { return s.Update(v) }
