// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package kit

// Deprecated: Use [HasProgram].
func Has(program string) bool { return HasProgram(program) }

// Deprecated: Use [ParseMajor].
func Major(said string) (int, error) { return ParseMajor(said) }

// Deprecated: Use [Programs.Environ].
func (p Programs) In(env []string) []string { return p.Environ(env) }

// Deprecated: Use [Publish].
func Show(state string, data string) error { return Publish(state, data) }
