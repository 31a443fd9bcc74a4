// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package sim

// Deprecated: Use [DrawPlan].
func Draw(opt Options) Plan { return DrawPlan(opt) }

// Deprecated: Use [ViolatedRule].
func RuleOf(err error) string { return ViolatedRule(err) }

// Deprecated: Use [World.Summary].
func (w *World) Story() string { return w.Summary() }
