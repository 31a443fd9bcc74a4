// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package store

import (
	"context"
)

// Deprecated: Use [Service].
type Desk = Service

// Deprecated: Use [Service.ReadBarrier].
func (d *Service) Current(ctx context.Context) error { return d.ReadBarrier(ctx) }

// Deprecated: Use [ErrInDoubt].
var ErrDoubt = ErrInDoubt

// Deprecated: Use [MaxTotalSize].
const MaxAll = MaxTotalSize

// Deprecated: Use [NewService].
func NewDesk(s *Store, id uint64) *Service { return NewService(s, id) }
