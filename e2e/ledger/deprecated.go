// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package ledger

import (
	"time"
)

// Deprecated: Use [History.Timeline].
func (h History) Story(from time.Time, to time.Time) string { return h.Timeline(from, to) }

// Deprecated: Use [ClassifyOutcome].
func Judge(err error, warned string) Outcome { return ClassifyOutcome(err, warned) }
