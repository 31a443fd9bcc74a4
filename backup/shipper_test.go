// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

// TestSegmentMissingEverywhere: WAL that no node has is skipped immediately. Waiting for a node that may have it is reported as a
// problem (PROTOCOL 19.3).
func TestSegmentMissingEverywhere(t *testing.T) {
	for _, c := range []struct {
		what   string
		others []cluster.LSN
		waits  bool
	}{
		{"there is no other node", nil, false},
		{"the others have only later WAL", []cluster.LSN{6 * tinySegment, 5 * tinySegment}, false},
		{"one has it", []cluster.LSN{6 * tinySegment, 3 * tinySegment}, true},
		{"one has not answered", []cluster.LSN{6 * tinySegment, 0}, true},
	} {
		w := newWALSim(t, 1)
		p := w.nodes[0]
		w.write(p, 3*tinySegment)
		for range 3 {
			w.ship()
		}
		w.write(p, 8*tinySegment)
		p.slot = 6 * tinySegment
		w.recycle(p)
		var reported cluster.Archive
		a := &Archiver{Log: slog.New(slog.DiscardHandler), Tell: func(now cluster.Archive) { reported = now }}
		state, r := ClusterState{Primary: true, End: p.end}, &shipProgress{started: time.Now(), roundAt: time.Now()}
		a.SetState(state)
		a.auditWanted = false // that of a new primary
		for _, oldest := range c.others {
			state.Standbys = append(state.Standbys, StandbyInfo{Oldest: oldest})
		}
		_, err := a.shipOne(t.Context(), &p.s, state)
		if a.reportProgress(r, p.s, state, err); err != nil || a.auditWanted == c.waits || reported.AllProblems().Trouble().String() != "" {
			t.Errorf("%s: given up: %t, %q, %v", c.what, a.auditWanted, reported.AllProblems().Trouble().String(), err)
		}
		if !c.waits {
			continue
		}
		w.clock = w.clock.Add(missingTimeout / 4)
		_, err = a.shipOne(t.Context(), &p.s, state)
		if a.reportProgress(r, p.s, state, err); a.auditWanted || !strings.Contains(reported.AllProblems().Trouble().String(), w.lineage.segmentName(3)) {
			t.Errorf("%s, later: given up: %t, %q, %v", c.what, a.auditWanted, reported.AllProblems().Trouble().String(), err)
		}
	}
}

// contendedBucket has another writer for every key.
type contendedBucket struct{ *memBucket }

func (contendedBucket) Put(context.Context, string, io.Reader, bucket.Options) error {
	return bucket.ErrContended
}

// TestContendedSegment: an unfinished write of other content stops archiving like a finished one, which allows a takeover.
func TestContendedSegment(t *testing.T) {
	w := newWALSim(t, 1)
	w.write(w.nodes[0], 2*tinySegment)
	w.repo.bucket = contendedBucket{w.bucket}
	if err := w.repo.archiveSegment(t.Context(), w.nodes[0].dir, w.lineage.segmentName(1), nil); !errors.Is(err, errForeignWriter) {
		t.Error(err)
	}
}

func TestWhatHastensArchiving(t *testing.T) {
	for _, c := range []struct {
		before, now ClusterState
		want        bool
	}{
		{ClusterState{End: 10}, ClusterState{End: 20}, false},
		{ClusterState{End: 10}, ClusterState{End: 10, Awaited: 30}, true},
		{ClusterState{End: 10, Awaited: 30}, ClusterState{End: 20, Awaited: 30}, false},
		{ClusterState{End: 20, Awaited: 30}, ClusterState{End: 30, Awaited: 30}, true},
		{ClusterState{End: 30, Awaited: 30}, ClusterState{End: 40, Awaited: 30}, false},
	} {
		if got := c.now.hastensArchiving(c.before); got != c.want {
			t.Errorf("from %s to %s, with %s awaited: %t", c.before.End, c.now.End, c.now.Awaited, got)
		}
	}
}

// TestAwaitedWAL: a base backup does not wait for partialInterval, and costs one more upload (PROTOCOL 19.5).
func TestAwaitedWAL(t *testing.T) {
	w := newWALSim(t, 1)
	p, a := w.nodes[0], &Archiver{Log: slog.New(slog.DiscardHandler), Tell: func(cluster.Archive) {}}
	for _, c := range []struct{ end, awaited, sent cluster.LSN }{{70, 0, 70}, {80, 0, 70}, {85, 90, 70}, {95, 90, 95}, {99, 90, 95}} {
		w.write(p, c.end)
		if _, err := a.shipAsWriter(t.Context(), w.shipper(p), ClusterState{Primary: true, End: c.end, Awaited: c.awaited}); err != nil || p.s.sent != c.sent {
			t.Errorf("%+v: archived up to %s: %v", c, p.s.sent, err)
		}
	}
}
