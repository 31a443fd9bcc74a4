// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package doctor

import (
	"github.com/pgquorum/pgquorum/api/status"
)

// Deprecated: Use [NodeFacts].
type Answer = NodeFacts

// Deprecated: Use [Inspect].
func Look(p DataLocation) status.Facts { return Inspect(p) }

// Deprecated: Use [MemberProblems].
func Needs(m status.Member) []string { return MemberProblems(m) }

// Deprecated: Use [DataLocation].
type Place = DataLocation
