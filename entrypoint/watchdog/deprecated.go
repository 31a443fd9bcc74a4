// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package watchdog

import (
	"context"
)

// Deprecated: Use [Client.KillsNamespace].
func (c *Client) Whole() bool { return c.KillsNamespace() }

// Deprecated: Use [Supervise].
func Keep(ctx context.Context, opt Options, changed func(*Client, error)) {
	Supervise(ctx, opt, changed)
}
