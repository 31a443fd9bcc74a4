// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package collate

// Deprecated: Use [Mismatches].
func Differ(data string, work string, run Run) (string, error) { return Mismatches(data, work, run) }
