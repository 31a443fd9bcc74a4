// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// splitScript splits a constant whose statements end at the ends of lines.
func splitScript(sql string) []string { return strings.Split(sql, ";\n") }

// queryPrepared is queryPatiently for statements that run periodically: Postgres takes several times longer to plan them
// than to execute them. Each text stays prepared for the life of the session, so it must be one of a few.
func (s *session) queryPrepared(ctx context.Context, statements ...string) ([][]row, error) {
	return s.outliveDeadline(ctx, func(ctx context.Context) ([][]row, error) { return s.rows(s.execPrepared(ctx, statements)) })
}

// execPrepared runs statements in one transaction. The caller holds the session's lock.
func (s *session) execPrepared(ctx context.Context, statements []string) ([]*pgconn.Result, error) {
	var batch pgconn.Batch
	for _, sql := range statements {
		name, err := s.prepare(ctx, sql)
		if err != nil {
			return nil, err
		}
		batch.ExecPrepared(name, nil, nil, nil)
	}
	return s.conn.ExecBatch(ctx, &batch).ReadAll()
}

// prepare returns the name of a prepared statement.
func (s *session) prepare(ctx context.Context, sql string) (string, error) {
	if name, ok := s.prepared[sql]; ok {
		return name, nil
	}
	s.prepareAttempts++ // a failure may come after Postgres has taken the name
	name := "pgquorum_" + strconv.Itoa(s.prepareAttempts)
	if _, err := s.conn.Prepare(ctx, name, sql, nil); err != nil {
		return "", err
	}
	s.prepared[sql] = name
	return name, nil
}

// queryPeriodic is queryPooled with prepared statements.
func (p *Postgres) queryPeriodic(ctx context.Context, slot poolSlot, statements ...string) ([][]row, error) {
	return p.inPooledSession(ctx, slot, func(s *session) ([][]row, error) { return s.queryPrepared(ctx, statements...) })
}
