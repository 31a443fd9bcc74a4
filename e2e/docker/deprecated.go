// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package docker

import (
	"context"
)

// Deprecated: Use [Container.Disconnect].
func (c Container) Silence(ctx context.Context) error { return c.Disconnect(ctx) }

// Deprecated: Use [Container.Reconnect].
func (c Container) Unsilence(ctx context.Context) error { return c.Reconnect(ctx) }
