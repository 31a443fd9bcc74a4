// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package cli

import (
	"context"

	"github.com/pgquorum/pgquorum/cluster"
)

// Deprecated: Use [OperationCommand].
func Order(o cluster.Operation) func(context.Context, Call) int { return OperationCommand(o) }
