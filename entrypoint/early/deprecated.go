// SPDX-License-Identifier: Apache-2.0

// Package early forwards the names of release 0.1.0 to entrypoint/internal/signals.
//
// Deprecated: It only keeps programs compiling that were written against that release.
package early

import (
	"os"

	"github.com/pgquorum/pgquorum/entrypoint/internal/signals"
)

func Signals() (chan os.Signal, func()) { return signals.Signals() }
