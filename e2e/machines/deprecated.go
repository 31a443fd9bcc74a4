// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package machines

import (
	"context"
)

// Deprecated: Use [Lab.Disconnect].
func (l *Lab) Silence(ctx context.Context, machine string) error { return l.Disconnect(ctx, machine) }

// Deprecated: Use [ClientNetwork].
type Place = ClientNetwork
