// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"log/slog"
	"testing"

	"github.com/pgquorum/pgquorum/cluster/committrace"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// changingFinder is a node whose mode may change during the search.
type changingFinder struct{ quorum, afterwards bool }

func (f *changingFinder) FindsCommits() bool { return f.quorum }

func (f *changingFinder) FindCommits(context.Context, []committrace.Trace) ([]committrace.Finding, error) {
	f.quorum = f.afterwards
	return nil, nil
}

func TestFindingsNeedQuorumMode(t *testing.T) {
	h := NewNodeServer(func(context.Context) (view.Service, error) { return view.Service{Epoch: 2, Writes: true}, nil }, slog.New(slog.DiscardHandler))
	for f, counts := range map[changingFinder]bool{{true, true}: true, {true, false}: false, {false, true}: false} {
		h.Commits = new(f)
		if _, err := h.lookupCommits(t.Context(), &commitQuestion{Epoch: 2}); (err == nil) != counts {
			t.Errorf("%+v: %v", f, err)
		}
	}
}
