// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"
)

// largeWrites are long operations for faults to interrupt. They generate much WAL for little CPU.
var largeWrites = []string{
	// One record that is longer than a segment.
	`select pg_logical_emit_message(true, 'bulk', repeat(repeat('x', 1024), 1024 * (5 + (random() * 10)::int)))`,
	// Many records, and a lock that standbys take too.
	`truncate bulk; insert into bulk select generate_series(1, 20000)`,
	// More subtransactions than a standby can follow, open for some time.
	`do $$ begin
		for i in 1..100 loop
			begin insert into bulk values (-i) on conflict (n) do update set n = -i; exception when division_by_zero then null; end;
		end loop;
		perform pg_sleep(2);
	end $$`,
}

// bulk runs largeWrites and checks nothing. The other clients detect any damage.
func bulk(ctx context.Context, c *client, seed uint64) {
	defer c.close()
	rng := rand.New(rand.NewPCG(seed, 3))
	loop(ctx, time.Second, func(ctx context.Context) {
		_, _ = c.do(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, largeWrites[rng.IntN(len(largeWrites))])
			return err
		})
	})
}
