// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package basebackup

import (
	"context"

	"github.com/pgquorum/pgquorum/cluster"
)

// Deprecated: Use [ReleaseSlotXmin].
func ForgetRows(ctx context.Context, s Server, slot string, end cluster.LSN) error {
	return ReleaseSlotXmin(ctx, s, slot, end)
}

// Deprecated: Use [Sink].
type Taker = Sink
