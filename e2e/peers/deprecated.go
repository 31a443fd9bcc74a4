// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package peers

import (
	"context"
)

// Deprecated: A run has no such table. TestBenchCommits in package bench compares the commits per second.
const Commits = "commits"

// Deprecated: Use [Cluster.WaitRedundant].
func (c *Cluster) Whole(ctx context.Context) (string, error) { return c.WaitRedundant(ctx) }
