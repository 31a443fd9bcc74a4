// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

// TestNobodyHasIt: WAL that no node has is given up at once. While the archive waits for a node that may have it, that is trouble (PROTOCOL 19.3).
func TestNobodyHasIt(t *testing.T) {
	for _, c := range []struct {
		what   string
		others []cluster.LSN
		waits  bool
	}{
		{"there is no other node", nil, false},
		{"the others have only later WAL", []cluster.LSN{6 * tiny, 5 * tiny}, false},
		{"one has it", []cluster.LSN{6 * tiny, 3 * tiny}, true},
		{"one has not answered", []cluster.LSN{6 * tiny, 0}, true},
	} {
		w := newWorld(t, 1)
		p := w.nodes[0]
		w.write(p, 3*tiny)
		for range 3 {
			w.ship()
		}
		w.write(p, 8*tiny)
		p.slot = 6 * tiny
		w.recycle(p)
		var told cluster.Archive
		a := &Archiver{Log: slog.New(slog.DiscardHandler), Tell: func(now cluster.Archive) { told = now }}
		at, r := Scene{Primary: true, End: p.end}, &record{begun: time.Now()}
		a.See(at)
		for _, oldest := range c.others {
			at.Standbys = append(at.Standbys, Candidate{Oldest: oldest})
		}
		_, err := a.shipOne(t.Context(), &p.s, at)
		if a.report(r, p.s, at, err); err != nil || a.hole == c.waits || told.Trouble != "" {
			t.Errorf("%s: given up: %t, %q, %v", c.what, a.hole, told.Trouble, err)
		}
		if !c.waits {
			continue
		}
		w.clock = w.clock.Add(missingLimit / 4)
		_, err = a.shipOne(t.Context(), &p.s, at)
		if a.report(r, p.s, at, err); a.hole || !strings.Contains(told.Trouble, w.of.name(3)) {
			t.Errorf("%s, later: given up: %t, %q, %v", c.what, a.hole, told.Trouble, err)
		}
	}
}

// lateHistories is a bucket whose histories came a day after all else.
type lateHistories struct{ *memory }

func (b lateHistories) List(ctx context.Context, prefix string) ([]bucket.Info, error) {
	list, err := b.memory.List(ctx, prefix)
	for i := range list {
		if strings.Contains(list[i].Key, ".history") {
			list[i].Modified = b.at.Add(24 * time.Hour)
		}
	}
	return list, err
}

// TestHistoryIsNoMoment: a history has no commits, so its time is not one that can be restored.
func TestHistoryIsNoMoment(t *testing.T) {
	b, base := lateHistories{newMemory()}, daily(0)[0]
	b.at = noon.Add(time.Hour)
	l, err := openLine(t.Context(), b, Facts{ID: "a-18", Segment: tiny})
	if err != nil {
		t.Fatal(err)
	}
	of := lineage{2, cluster.History{{Timeline: 1, Switch: 105 * tiny}}, tiny}
	var list strings.Builder
	err = errors.Join(l.writeJSON(t.Context(), l.baseFile(base.ID), base, false), l.writeJSON(t.Context(), l.walKey(of.name(100)), "", false),
		l.sendHistory(t.Context(), of), Print(t.Context(), &list, b))
	if err != nil || !strings.Contains(list.String(), "the latest is of 2026-12-24 13:00:00Z") {
		t.Errorf("%s%v", &list, err)
	}
}
