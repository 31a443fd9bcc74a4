// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package major

import (
	"context"
)

// Deprecated: Use [LinkUserFiles].
func Settle(old string, dir string) error { return LinkUserFiles(old, dir) }

// Deprecated: Use [Upgrade.InitNew].
func (u *Upgrade) Make(ctx context.Context) error { return u.InitNew(ctx) }

// Deprecated: Use [Upgrade.StartAndStop].
func (u *Upgrade) Touch(ctx context.Context, args []string) error { return u.StartAndStop(ctx, args) }
