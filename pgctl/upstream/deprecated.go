// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package upstream

// Deprecated: Use [QueryFunc].
type Ask = QueryFunc

// Deprecated: Use [ErrReceiverAlive].
var ErrNotGone = ErrReceiverAlive

// Deprecated: Use [Set].
func Give(file *File, postmaster int, o Target) error { return Set(file, postmaster, o) }

// Deprecated: Use [Target].
type Order = Target
