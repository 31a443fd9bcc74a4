// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package storetest

import (
	"github.com/pgquorum/pgquorum/raft"
)

// Deprecated: Use [CheckWritable].
func GoOn(s raft.LogStore) error { return CheckWritable(s) }
