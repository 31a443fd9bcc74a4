// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// A primary refuses new writes when its disk is nearly full, or when commits have waited too long for standbys. It does
// so with default_transaction_read_only, which leaves running transactions alone. This file ends those.

// TerminateSessions terminates client sessions and returns how many. Those that wait for synchronous replication are
// never merely cancelled: Postgres would report success (PROTOCOL 3.6.b). Of the writers, it terminates those whose
// transaction or statement is older than since (PROTOCOL 12.11.d): a procedure that commits as it goes never becomes
// read-only.
func (p *Postgres) TerminateSessions(ctx context.Context, which cluster.Sessions, since time.Duration) (int, error) {
	where := "wait_event = 'SyncRep'"
	if which == cluster.SessionsWriting {
		where = fmt.Sprintf(`state = 'active' AND wait_event IS DISTINCT FROM 'SyncRep'
			AND (backend_xid IS NOT NULL OR pid IN (SELECT pid FROM pg_stat_progress_create_index))
			AND least(xact_start, query_start) < clock_timestamp() - interval '%d ms'`, since.Milliseconds())
	}
	out, err := p.queryPooled(ctx, forMonitoring, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND usename <> '"+
		conf.LocalRole+"' AND "+where)
	if err != nil {
		return 0, fmt.Errorf("terminate sessions: %w", err)
	}
	return len(out[0]), nil
}
