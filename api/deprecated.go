// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package api

import (
	"context"
	"net/url"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

// Deprecated: Use [Execute].
func CarryOut(ctx context.Context, o Options, r cluster.Request) status.Outcome {
	return Execute(ctx, o, r)
}

// Deprecated: Use [ParseStoreConditions].
func Conditions(c *cluster.StoreCommand, q url.Values) error { return ParseStoreConditions(c, q) }

// Deprecated: Use [Counters.RogueSender].
func (c *Counters) Pretender() { c.RogueSender() }

// Deprecated: Use [CommandBody].
type Order = CommandBody
