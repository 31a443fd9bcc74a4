// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"time"

	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// In a switchover, a gateway moves a session's advisory locks to the next primary, and its client goes on relying on them. So
// nobody else may get them here (PROTOCOL 10.1.j). A shutdown alone does not ensure that:
//
//  1. The postmaster signals the holder's backend, which exits and releases the lock.
//  2. A backend that waits for the lock wakes, and tells its client that it has it.
//  3. The postmaster signals that backend too.

// endCompetitorsSQL signals all clients' sessions but the idle holders of advisory locks, if there is any such lock. A holder
// that is at work may be asking for a further one, or answering its gateway, so it comes last.
const endCompetitorsSQL = `WITH holders AS (SELECT pid FROM pg_lock_status() WHERE locktype = 'advisory' GROUP BY pid HAVING bool_and(granted))
	SELECT count(pg_terminate_backend(pid)) FROM (
		SELECT pid FROM pg_stat_get_activity(NULL) WHERE EXISTS (SELECT FROM holders)
			AND backend_type = 'client backend' AND usesysid IS DISTINCT FROM '` + conf.LocalRole + `'::regrole AND pid <> pg_backend_pid()
			AND (state IS DISTINCT FROM 'idle' OR pid NOT IN (TABLE holders))
		ORDER BY pid IN (TABLE holders)) competitors`

// endCompetitors precedes the signal for a shutdown, and reports whether it has worked.
func (p *Postgres) endCompetitors(ctx context.Context, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	_, err := p.queryPooled(ctx, forUrgent, endCompetitorsSQL)
	if err != nil {
		p.opt.Log.Warn("sessions with advisory locks end with this switchover", "err", err)
	}
	return err == nil
}
