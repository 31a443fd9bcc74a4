// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"
	"math"
	"sync"
	"testing"

	"github.com/pgquorum/pgquorum/cluster/committrace"
	"github.com/pgquorum/pgquorum/cluster/view"
)

type finderFunc func(committrace.Trace) committrace.Finding

func (f finderFunc) FindsCommits() bool { return f != nil }

func (f finderFunc) FindCommits(_ context.Context, traces []committrace.Trace) (all []committrace.Finding, _ error) {
	for _, t := range traces {
		all = append(all, f(t))
	}
	return all, nil
}

func evenCommitted(t committrace.Trace) committrace.Finding {
	return committrace.Finding{Run: committrace.Ended, Committed: t.XID%2 == 0}
}

// TestLookupOfACrowd: each session gets its own finding, and none from a node that was deposed while it searched.
func TestLookupOfACrowd(t *testing.T) {
	l, opt := labNodes(t, testTimeout)
	l.a.server.Commits = finderFunc(func(committrace.Trace) committrace.Finding {
		l.a.setService(view.Service{Epoch: 3})
		l.b.publish(view.Service{Epoch: 3, Writes: true})
		return committrace.Finding{Run: committrace.Ended}
	})
	l.b.server.Commits = finderFunc(evenCommitted)
	l.a.setService(view.Service{Epoch: 2, Writes: true})
	l.run(opt)
	var sessions sync.WaitGroup
	for i := range uint32(3 * maxTraces) {
		sessions.Go(func() {
			longest := committrace.Trace{Timeline: math.MaxUint32, From: math.MaxUint64, Token: make([]byte, committrace.TokenBytes), XID: math.MaxUint32 - i}
			if got, err := l.g.commits.find(t.Context(), l.g, Target{epoch: 1}, longest); err != nil || got != evenCommitted(longest) {
				t.Errorf("session %d: %+v (%v)", i, got, err)
			}
		})
	}
	sessions.Wait()
}

func TestLookupWithoutProof(t *testing.T) {
	always := func(run committrace.Run) finderFunc {
		return func(committrace.Trace) committrace.Finding { return committrace.Finding{Run: run, Committed: true} }
	}
	for _, c := range []struct {
		finder  finderFunc
		service view.Service
		want    error
	}{
		{evenCommitted, view.Service{KeptFrom: 2}, errCommitsMayBeLost},
		{nil, view.Service{}, errNoLookup},
		{always(committrace.Running), view.Service{}, errStillRunning},
		{always(committrace.Unreadable), view.Service{}, errWALGone},
	} {
		l, opt := labNodes(t, testTimeout)
		l.a.server.Commits, c.service.Epoch, c.service.Writes = c.finder, 2, true
		l.a.setService(c.service)
		l.run(opt)
		if _, err := l.g.commits.find(t.Context(), l.g, Target{epoch: 1}, committrace.Trace{}); !errors.Is(err, c.want) {
			t.Errorf("%v, want %v", err, c.want)
		}
	}
}
