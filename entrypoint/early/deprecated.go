// SPDX-License-Identifier: Apache-2.0

// Package early forwards the names of release 0.1.0 to internal/entrypoint/signals.
//
// Deprecated: It only keeps programs compiling that were written against that release.
package early

import (
	"os"

	"github.com/pgquorum/pgquorum/internal/entrypoint/signals"
)

func Signals() (chan os.Signal, func()) { return signals.Signals() }
