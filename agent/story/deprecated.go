// SPDX-License-Identifier: Apache-2.0

// Package story forwards the names of release 0.1.0 to agent/internal/statuslog.
//
// Deprecated: It only keeps programs compiling that were written against that release.
package story

import (
	"github.com/pgquorum/pgquorum/agent/internal/statuslog"
)

type Scene = statuslog.Snapshot

type Story = statuslog.Tracker
