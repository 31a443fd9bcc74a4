// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package gate

import (
	"context"
)

// Deprecated: Use [Gate.Responds].
func (g *Gate) Answers(ctx context.Context) bool { return g.Responds(ctx) }
