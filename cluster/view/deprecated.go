// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package view

import (
	"github.com/pgquorum/pgquorum/cluster"
)

// Deprecated: Use [View.QuorumAdvice].
func (v *View) Lacking() string { return v.QuorumAdvice() }

// Deprecated: Use [View.Initializing].
func (v *View) Making() bool { return v.Initializing() }

// Deprecated: Use [View.MismatchAdvice].
func (v *View) Misplaced() string { return v.MismatchAdvice() }

// Deprecated: Use [View.Reachable].
func (v *View) Reached() []cluster.Incarnation { return v.Reachable() }

// Deprecated: Use [View.ServingPrimary].
func (v *View) Server() cluster.Incarnation { return v.ServingPrimary() }
