// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package scenario

import (
	"github.com/pgquorum/pgquorum/api/status"
)

// Deprecated: Use [InWindow].
func Is(moment string, d *status.Doc) bool { return InWindow(moment, d) }
