// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// polledPG counts the polls of its WAL receiver.
type polledPG struct {
	*fakePG
	polls int
}

func (p *polledPG) ReceiverStatus(context.Context) (r pgctl.Receiver, err error) {
	p.polls++
	return r, nil
}

// TestWatchFlushSlowsDown: a standby polls every 2 ms at first, and far less often during a slow promotion, or before it
// has the new timeline's history file.
func TestWatchFlushSlowsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			took        time.Duration
			hasHistory  bool
			least, most int
		}{{30 * time.Millisecond, true, 14, 15}, {10 * time.Second, true, 100, 200}, {80 * time.Millisecond, false, 2, 2}} {
			p := &polledPG{fakePG: &fakePG{}}
			s := newTestShell(t, p.fakePG)
			s.n.server.pg, s.n.opt.Postgres.DataDir = p, t.TempDir()
			if dir := filepath.Join(s.n.opt.Postgres.DataDir, "pg_wal"); c.hasHistory {
				if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, wal.HistoryName(2)), nil, 0o600)); err != nil {
					t.Fatal(err)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), c.took)
			err := s.n.server.watchFlush(ctx, agent.Task{Timeline: 2})
			cancel()
			if err != nil || p.polls < c.least || p.polls > c.most {
				t.Errorf("%+v: %d polls (%v)", c, p.polls, err)
			}
		}
	})
}
