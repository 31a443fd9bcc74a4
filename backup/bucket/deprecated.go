// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package bucket

import (
	"context"
)

// Deprecated: Use [WithLongRetry].
func Patient(ctx context.Context) context.Context { return WithLongRetry(ctx) }
