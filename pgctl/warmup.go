// SPDX-License-Identifier: Apache-2.0

package pgctl

import "github.com/pgquorum/pgquorum/internal/warmup"

// WarmupOf returns the cache of a server, and the counters of its autovacuum.
func WarmupOf(p *Postgres) (warmup.Cache, warmup.Counters) {
	return warmup.Cache{Query: p.queryDatabase, DataDir: p.opt.DataDir}, warmup.Counters{Query: p.queryDatabase}
}
