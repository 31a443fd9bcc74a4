// SPDX-License-Identifier: Apache-2.0

// Package fate forwards the names of release 0.1.0 to internal/xactstatus.
//
// Deprecated: It only keeps programs compiling that were written against that release.
package fate

import (
	"context"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/xactstatus"
)

func Of(ctx context.Context, p xactstatus.Params, id cluster.TransactionID) (cluster.XactStatus, error) {
	return xactstatus.Lookup(ctx, p, id)
}

type Params = xactstatus.Params
