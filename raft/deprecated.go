// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package raft

// Deprecated: Use [ForEachCommand].
func Logged(s LogStore, each func(index uint64, command []byte)) error {
	return ForEachCommand(s, each)
}
