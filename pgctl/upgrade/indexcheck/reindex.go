// SPDX-License-Identifier: Apache-2.0

package indexcheck

import (
	"context"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// rebuild rebuilds an index concurrently. The new index needs no verification, because this primary sorted it.
func (c *check) rebuild(ctx context.Context, i *index, v *Verdict) error {
	c.Tell("rebuilds " + i.String())
	if err := c.dropInvalidIndexes(ctx, *i); err != nil {
		return err
	}
	_, err := c.Ask(ctx, i.db, "REINDEX INDEX CONCURRENTLY "+i.name)
	if sqlState(err) == codeNotSupported { // an exclusion constraint's index: its table has to be locked
		_, err = c.Ask(ctx, i.db, "SET lock_timeout = '2s'; REINDEX INDEX "+i.name)
	}
	if ctx.Err() != nil {
		return fmt.Errorf("rebuild index %s: %w", i, ctx.Err())
	}
	if err != nil {
		v.Why = fmt.Sprintf("%.1000s", err) // names the duplicates of a unique index; their owner controls the length
		return c.dropInvalidIndexes(ctx, *i)
	}
	rows, err := c.Ask(ctx, i.db, "SELECT pg_relation_filepath("+conf.QuoteLiteral(i.name)+"::regclass)")
	if err != nil || len(rows) == 0 {
		return err // it is checked next time
	}
	i.file, *v = rows[0][0], Verdict{Version: i.versions, Epoch: c.Epoch, At: time.Now().Unix()}
	return nil
}

// dropInvalidIndexes drops the invalid _ccnew and _ccold indexes of a failed REINDEX CONCURRENTLY. It leaves them to a
// later pass while the table is locked: the DROP would abort a running rebuild, ours or an operator's, and would wait
// for a vacuum.
func (c *check) dropInvalidIndexes(ctx context.Context, i index) error {
	left, err := c.Ask(ctx, i.db, `SELECT c.oid::regclass, EXISTS (SELECT FROM pg_locks WHERE locktype = 'relation' AND relation = i.indrelid
			AND mode = 'ShareUpdateExclusiveLock' AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))::text
		FROM pg_index i JOIN pg_index o USING (indrelid) JOIN pg_class c ON c.oid = o.indexrelid
		WHERE i.indexrelid = `+i.oid+` AND NOT o.indisvalid AND relname ~ '_cc(new|old)\d*$'`)
	for _, r := range left {
		if locked := r[1] == "true"; locked {
			c.invalidLeft = true
		} else if err == nil {
			_, err = c.Ask(ctx, i.db, "DROP INDEX CONCURRENTLY IF EXISTS "+r[0])
		}
	}
	return err
}
