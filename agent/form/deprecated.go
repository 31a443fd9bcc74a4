// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package form

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Deprecated: Use [Former.ReplaceOffer].
func (f *Former) Change(own cluster.Offer) { f.ReplaceOffer(own) }

// Deprecated: Use [Former.TimedOut].
func (f *Former) GaveUp(now time.Duration) bool { return f.TimedOut(now) }

// Deprecated: Use [Former.RemovePeer].
func (f *Former) Gone(inc cluster.Incarnation) { f.RemovePeer(inc) }

// Deprecated: Use [Former.HasOffer].
func (f *Former) Holds(inc cluster.Incarnation) bool { return f.HasOffer(inc) }

// Deprecated: Use [Former.WaitReason].
func (f *Former) Why(unreached map[cluster.NodeName]string) string { return f.WaitReason(unreached) }
