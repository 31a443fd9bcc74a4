// SPDX-License-Identifier: Apache-2.0

package pgctl

import "github.com/pgquorum/pgquorum/pgctl/server/warmup"

// WarmupOf returns access to two things that Postgres does not replicate, and that a promoted standby would lack: the
// contents of shared_buffers, and the counts of dead rows by which autovacuum chooses tables.
func WarmupOf(p *Postgres) (warmup.Cache, warmup.Counters) {
	return warmup.Cache{Query: p.queryDatabase, DataDir: p.opt.DataDir}, warmup.Counters{Query: p.queryDatabase}
}
