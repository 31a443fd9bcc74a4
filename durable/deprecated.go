// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package durable

// Deprecated: Use [TempName].
func Unfinished(path string) string { return TempName(path) }
