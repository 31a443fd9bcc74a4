// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/internal/progress"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/replication/discarded"
)

// A node that cannot follow the primary with its own data is rewound with pg_rewind, or cloned with pg_basebackup.
// Either replaces WAL, so two records outside the data directory are updated first:
//
//   - The floor is the position that the node must regain before it counts in an election. Without it, the node could
//     report less WAL than it has acknowledged.
//   - The mark is how far the WAL has reached, by which a reset or an older copy is noticed. It describes the old data,
//     so it is cleared. If it is what shows that data to be unsound (KeepMark), it stays until the clone has succeeded.

// rejoin rewinds or clones the data directory. The floor is durable before any WAL is replaced (PROTOCOL 8.4).
func (s *localServer) rejoin(ctx context.Context, t agent.Task, show func(string)) (agent.Result, error) {
	if err := s.n.files.saveFloor(t.Floor); err != nil {
		return agent.Result{}, err
	}
	if !t.KeepMark { // the new data may end before the mark, also if this task is interrupted
		if err := s.n.files.mark.forget(); err != nil {
			return agent.Result{}, err
		}
	}
	// Keep saves the replaced data for a rollback, GivenUp allows deleting it first to make room, and Scrubbed skips
	// the verification of checksums. The transactions after Fork are discarded: WentOn is the first epoch that lacks
	// them, and Lossy says that they may have been acknowledged.
	src := pgctl.Source{
		Host: t.Host, Addr: t.Host, Port: t.Port, Keep: t.Keep, GivenUp: t.GivenUp, Scrubbed: t.Scrubbed,
		Fork: discarded.Fork{LSN: t.Fork, Epoch: t.WentOn, Acked: t.Lossy},
	}
	defer s.countDiscarded(time.Now())
	if t.Kind == agent.TaskRewind {
		err := s.pg.Rewind(ctx, src, pgctl.RewindTarget{SystemID: t.System, Timeline: t.Timeline})
		if errors.Is(err, pgctl.ErrSourceUnreachable) {
			err = fmt.Errorf("%w: %w", agent.ErrSourceUnreachable, err)
		} else if errors.Is(err, pgctl.ErrFileAccess) {
			err = fmt.Errorf("%w; %w", err, agent.ErrFileAccess)
		}
		if err != nil {
			return agent.Result{}, err
		}
		return s.inspect(ctx)
	}
	// The step begins with the first report, because the agent takes any note for the end of the last failure.
	count := sync.OnceValue(func() progress.Count { return progress.Report(time.Now, show, s.n.log).Begin("copying the data") })
	err := s.pg.Clone(ctx, src, t.System, func(done, total int64) { count()(done, total) })
	if errors.Is(err, pgctl.ErrOldDataKept) {
		err = fmt.Errorf("%w; %w", err, agent.ErrOldDataKept)
	} else if errors.Is(err, pgctl.ErrNoSpace) {
		err = fmt.Errorf("%w; %w", err, agent.ErrNoSpace)
	}
	if err == nil {
		err = s.n.files.mark.forget()
	}
	if err != nil {
		return agent.Result{}, err
	}
	return s.inspect(ctx)
}

// confirmClone deletes the data directory that a clone has replaced. It was kept until the clone streamed.
func (s *localServer) confirmClone() error { return s.pg.ConfirmStreaming() }

// countDiscarded adds the transactions discarded since a given time to the metrics.
func (s *localServer) countDiscarded(since time.Time) {
	for _, d := range s.pg.Discarded() {
		if d.At >= since.UnixMilli() {
			s.n.counters.Discarded(d.Transactions)
		}
	}
}
