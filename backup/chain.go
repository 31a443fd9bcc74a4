// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/data/restored"
)

// A restore test of the newest base backup would replay almost no WAL, because it runs right after that backup. So the
// test takes an earlier base backup with the WAL that follows it, a chain. This file chooses the chain from a listing
// of the bucket, and leaves a chain that has failed twice out of the window for point-in-time recovery.

// chain is a base backup with the WAL up to the next one, which is the most that a restore from it replays.
type chain struct {
	base  BaseBackup
	until cluster.LSN // zero: the end of the archive
	bytes int64       // the size that the data reaches, as far as is known
}

// chainAt returns the chain that begins with bases[i]. bases are oldest first.
func chainAt(bases []BaseBackup, i int) chain {
	c := chain{base: bases[i], bytes: bases[i].Bytes}
	for j := i + 1; j < len(bases) && c.until == 0; j++ {
		c.bytes = max(c.bytes, bases[j].Bytes)
		if j < len(bases)-1 && bases[j].Start.LSN > c.base.End.LSN { // the newest one is fresh, so little follows it
			c.until = bases[j].Start.LSN
		}
	}
	return c
}

// chainToTest returns the longest chain that has grown since the last restore test, or else the one that failed then
// (PROTOCOL 19.6). There must be a consistent base backup.
func (s inventory) chainToTest(last restoreTest) chain {
	bases := s.consistentBases()
	best := len(bases) - 1
	newest, longest := bases[best], int64(s.storedEnd()-bases[best].Start.LSN)
	for i := best - 1; i >= 0; i-- {
		b, next := bases[i], bases[i+1]
		// The search ends at a chain that could fail for a reason other than its content: this node may lack an earlier
		// encryption key or library. It also ends at a known broken one, and at missing WAL, which is reported anyway.
		outdated := b.Key != newest.Key || len(restored.LibrariesBeyond(b.Libraries, newest.Libraries)) > 0
		if outdated || b.ID == last.Broken || s.missingBetween(b.Start.LSN, next.End.LSN) != "" {
			break
		}
		if last.Error != "" && b.ID == last.Base {
			return chainAt(bases, i)
		}
		if length := int64(next.End.LSN - b.Start.LSN); length > longest && next.Began.After(last.At) {
			best, longest = i, length
		}
	}
	return chainAt(bases, best)
}

func (s inventory) planChain(c chain) *RestorePlan {
	// Line is the repository, the cluster's folder in the bucket.
	return &RestorePlan{Line: s.repo, Base: c.base, bases: s.bases, lineage: s.lineage, end: s.end(), toEnd: c.until == 0, lastRecord: c.until}
}

// limitWindow moves the start of a recovery window past a broken chain. The zero time means no window.
func (t restoreTest) limitWindow(since time.Time, bases []BaseBackup) time.Time {
	i := slices.IndexFunc(bases, func(b BaseBackup) bool { return b.ID == t.Broken })
	switch {
	case t.Broken == "" || i < 0 || since.IsZero():
		return since
	case i == len(bases)-1:
		return time.Time{}
	}
	return later(since, nextSecond(bases[i+1].Ended))
}
