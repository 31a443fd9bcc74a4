// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/internal/logqueue"
)

const logCheckInterval = 2 * time.Second

// logWatcher tells the agent how many lines the container's log has lost since its reader last caught up (PROTOCOL 4.10).
type logWatcher struct {
	dropped func() logqueue.Dropped
	after   func(time.Duration) <-chan time.Time
	post    func(agent.Event)
}

func (w logWatcher) run(ctx context.Context) {
	var last uint64
	for ctx.Err() == nil {
		recent := w.dropped().Recent
		if recent != last {
			last = recent
			w.post(agent.LogSeen{Dropped: recent})
		}
		select {
		case <-ctx.Done():
		case <-w.after(logCheckInterval):
		}
	}
}
