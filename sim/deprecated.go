// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package sim

// Deprecated: Use [DrawPlan].
func Draw(opt Options) Plan { return DrawPlan(opt) }

// Deprecated: Use [ViolatedRule].
func RuleOf(err error) string { return ViolatedRule(err) }

// Deprecated: Use [World.Summary].
func (w *World) Story() string { return w.Summary() }

// Deprecated: The simulation never caught these, and now runs them as [MutantNone].
const (
	MutantUntitled  Mutant = "untitled child ignored"
	MutantView      Mutant = "position by received_tli"
	MutantOutside   Mutant = "winner outside the set"
	MutantCutOff    Mutant = "read-write start after a crash in promotion"
	MutantFlushedTL Mutant = "flushed without timeline"
	MutantReplaces  Mutant = "pending set replaces the set for coverage"
	MutantName      Mutant = "name without epoch"
	MutantSameInc   Mutant = "incarnation of a wiped volume reused"
)
