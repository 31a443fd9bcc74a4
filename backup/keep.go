// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"path"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

const (
	// baseEvery is from the beginning of one base backup to the beginning of the next, so that they stay at their hour.
	baseEvery = 24 * time.Hour
	// tryEvery is how often a backup is restored beside the data, to see that it can be.
	tryEvery = 7 * 24 * time.Hour
	// sweepAfter is when what an interrupted base backup has left is deleted.
	sweepAfter = 48 * time.Hour
)

// due says why a base backup has to be made now; empty: it has not. hole is the beginning of the first file of WAL that the last one needs,
// and that is missing. That may be the file in which it begins.
func due(now time.Time, bases []Base, hole cluster.LSN) string {
	if len(bases) == 0 {
		return "there is none yet"
	}
	last := bases[len(bases)-1]
	switch {
	case hole != 0:
		return "WAL is missing behind the last one"
	case now.Sub(last.Began) >= baseEvery:
		return "the last one is a day old"
	case last.ahead(now):
		return "the date of the last one is in the future"
	}
	return ""
}

// Candidate is a node that could make a base backup.
type Candidate struct {
	ID       cluster.Incarnation
	Learner  bool
	Streams  bool
	Backlog  uint64        // bytes of WAL that it has not replayed
	Archives bool          // it has the bucket's address
	Oldest   cluster.LSN   // where its WAL begins; zero: it was not asked
	Keep     time.Duration // for how long it is set to keep backups
	Made     int64         // the last order that it has ended
	Doing    string        // what it is at
	Failed   string        // why it has given up the order Made
	Volume   cluster.Volume
}

// choose says which node makes a base backup: a standby, so that the primary has no work with it, and best one on which nobody waits.
// tried are nodes that could not, with the time of that. Zero: only the primary is left.
func choose(now time.Time, all []Candidate, tried map[cluster.Incarnation]time.Time) cluster.Incarnation {
	var best *Candidate
	for i := range all {
		c := &all[i]
		if at, ok := tried[c.ID]; !c.Streams || !c.Archives || ok && now.Sub(at) < time.Hour {
			continue
		}
		if best == nil || c.Learner && !best.Learner || c.Learner == best.Learner && c.Backlog < best.Backlog {
			best = c
		}
	}
	if best == nil {
		return 0
	}
	return best.ID
}

// longest is for how long backups are kept. One node that lacks the setting must not delete what the others would keep.
func longest(own time.Duration, others []Candidate) time.Duration {
	for _, o := range others {
		own = max(own, o.Keep)
	}
	return own
}

// outdated lists what is not needed any more to restore any moment of the last keep: base backups with their files, and WAL from before
// the oldest one that stays. The newest base backup that is older than that stays too: the first moments are restored from it
// (PROTOCOL 19.7).
func outdated(now time.Time, keep time.Duration, l *Line, of lineage, bases []Base, objects []bucket.Info) (keys []string) {
	if n := len(bases); n > 1 && now.Sub(bases[n-2].Ended) > 2*baseEvery { // the clock may have jumped: the next backup will tell
		now = bases[n-2].Ended
	}
	first := 0
	for i, b := range bases {
		if b.Ended.Before(now.Add(-keep)) && of.has(b.End) {
			first = i
		}
	}
	if len(bases) == 0 {
		return nil
	}
	for _, b := range bases[:first] { // this first: without it the files are no backup any more
		keys = append(keys, l.baseFile(b.ID))
	}
	start := of.number(bases[first].Start.LSN)
	for _, b := range bases[first:] { // after a failover that lost WAL, a later one may begin before it
		start = min(start, of.number(b.Start.LSN))
	}
	for _, o := range objects {
		rest := strings.Split(strings.TrimPrefix(o.Key, l.ID+"/"), "/")
		name := strings.TrimSuffix(path.Base(o.Key), packed)
		switch {
		case len(rest) > 2 && rest[0] == "base":
			known := slices.IndexFunc(bases, func(b Base) bool { return b.ID == rest[1] })
			if known >= 0 && known < first || known < 0 && now.Sub(o.Modified) > sweepAfter {
				keys = append(keys, o.Key)
			}
		case rest[0] == "wal" || rest[0] == "part":
			if _, n, ok := wal.ParseSegment(name, l.Segment); ok && n < start {
				keys = append(keys, o.Key)
			}
		}
	}
	return keys
}
