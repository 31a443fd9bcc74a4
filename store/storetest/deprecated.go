// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package storetest

import (
	"github.com/pgquorum/pgquorum/store"
)

// Deprecated: Use [NewService].
func Desk() *store.Service { return NewService() }
