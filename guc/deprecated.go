// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package guc

// Deprecated: Use [Option.Args].
func (o Option) Words() []string { return o.Args() }

// Deprecated: Use [BlocksReplication].
func Prevents(name string, value string) bool { return BlocksReplication(name, value) }
