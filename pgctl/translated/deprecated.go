// SPDX-License-Identifier: Apache-2.0

// Package translated forwards the names of release 0.1.0 to pgctl/internal/logmsg.
//
// Deprecated: It only keeps programs compiling that were written against that release.
package translated

import (
	"github.com/pgquorum/pgquorum/pgctl/internal/logmsg"
)

func Message(p logmsg.Params, message string) string { return logmsg.Translate(p, message) }

type Params = logmsg.Params
