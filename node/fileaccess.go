// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgctl"
)

const fileCheckInterval = 10 * time.Second

// watchFiles runs a fileWatcher on the node's data.
func (s *localServer) watchFiles(ctx context.Context) {
	poll.Sleep(ctx, fileCheckInterval) // the first check visits every file twice, which would compete with the start of Postgres
	fileWatcher{s.files, s.n.pulse.After, s.n.loop.Post, &s.n.fresh.files}.run(ctx)
}

// fileWatcher tells the agent whenever other files lack permissions than before (PROTOCOL 8.13).
type fileWatcher struct {
	check *pgctl.FileCheck
	after func(time.Duration) <-chan time.Time
	post  func(agent.Event)
	age   *resultAge
}

func (w fileWatcher) run(ctx context.Context) {
	var last []string
	for ctx.Err() == nil {
		if denied := w.check.Run(time.Now()); !slices.Equal(denied, last) {
			last = denied
			w.post(agent.FilesSeen{Denied: denied})
		}
		w.age.reset()
		select {
		case <-ctx.Done():
		case <-w.after(fileCheckInterval):
		}
	}
}
