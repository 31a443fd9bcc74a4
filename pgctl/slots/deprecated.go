// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package slots

// Deprecated: Use [Action].
type Act = Action

// Deprecated: Use [StaleOnStandby].
func Left(wanted []string, have []Logical, version int) []string {
	return StaleOnStandby(wanted, have, version)
}

// Deprecated: Use [RetainedWALHigh].
const MuchWAL = RetainedWALHigh

// Deprecated: Use [ClassifyOnPrimary].
func OnPrimary(have []Logical, version int) ([]string, []string, []string) {
	return ClassifyOnPrimary(have, version)
}

// Deprecated: Use [ParseLogical].
func ReadLogical(r []string) Logical { return ParseLogical(r) }

// Deprecated: Use [RetainedWALLow].
const SomeWAL = RetainedWALLow

// Deprecated: Use [NotFailoverReady].
func Unready(wanted []string, have []Logical) ([]string, []string) {
	return NotFailoverReady(wanted, have)
}

// Deprecated: It is the first version of Postgres with failover slots, which the functions here take into account.
const FirstWithFailover = 17
