// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
)

// pg_wal may hold files of a timeline that the cluster went on without, as after an interrupted promotion. Recovery
// prefers the newest timeline that it finds, and could replay them. So before a node follows a primary or is promoted,
// such foreign files are moved away. What stays is the lineage, the cluster's timeline with its ancestors, and stubs:
// history files without any WAL, which make a promotion pass over their timeline numbers.

// MoveForeignAside moves history and segment files of timelines outside the lineage (own and its ancestors) from
// pg_wal into the directory aside, and returns their names (5.5.f). Stubs stay: members may need them. A segment
// of a timeline of the lineage that lies wholly before the timeline's begin is foreign too. Nothing is deleted.
func MoveForeignAside(dir, aside string, own cluster.Timeline, h cluster.History, segmentSize uint32) ([]string, error) {
	names, err := readNames(dir)
	if err != nil {
		return nil, err
	}
	var moved []string
	for _, n := range names {
		f, ok := parseName(n)
		if !ok {
			continue
		}
		foreign, err := isForeign(dir, n, f, own, h, segmentSize)
		if err != nil {
			return moved, err
		}
		if !foreign {
			continue
		}
		if len(moved) == 0 {
			if err := os.MkdirAll(aside, 0o700); err != nil {
				return nil, fmt.Errorf("make directory for foreign wal: %w", err)
			}
		}
		if err := moveFile(filepath.Join(dir, n), filepath.Join(aside, n)); err != nil {
			return moved, fmt.Errorf("move foreign wal aside: %w", err)
		}
		moved = append(moved, n)
	}
	if len(moved) == 0 {
		return nil, nil
	}
	if err := durable.SyncDir(aside); err != nil {
		return moved, fmt.Errorf("sync foreign wal: %w", err)
	}
	return moved, durable.SyncDir(dir)
}

func isForeign(dir, name string, f walFile, own cluster.Timeline, h cluster.History, segmentSize uint32) (bool, error) {
	c := newChain(own, h)
	i := c.index(f.timeline)
	if f.history {
		if i >= 0 {
			return false, nil
		}
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return false, fmt.Errorf("read history file: %w", err)
		}
		parsed, err := ParseHistory(f.timeline, b)
		return err != nil || !IsStub(parsed), nil //nolint:nilerr // what cannot be parsed is not one of our files
	}
	if i < 0 {
		return true, nil
	}
	// A segment of the lineage is foreign if it ends before its timeline begins. The one in which the timeline begins
	// repeats the parent's WAL up to the fork, and is foreign if it lacks some of that.
	fork := c.begin(i)
	segment := f.number(segmentSize)
	if (segment+1)*uint64(segmentSize) <= uint64(fork) {
		return true, nil
	}
	if segment != uint64(fork)/uint64(segmentSize) || uint64(fork)%uint64(segmentSize) == 0 {
		return false, nil
	}
	info, err := os.Stat(filepath.Join(dir, name))
	if err != nil {
		return false, fmt.Errorf("stat wal segment: %w", err)
	}
	key := forkSegmentKey{dir, name, fork, info.Size(), info.ModTime()}
	if completeForkSegments.has(key) {
		return false, nil
	}
	reaches, err := reachesFork(dir, c, i, segmentSize)
	if reaches {
		completeForkSegments.add(key)
	}
	return !reaches, err
}

// forkSegmentKey identifies a fork's segment as it was when read. Each timeline leaves one, and every change of
// upstream checks them all, which delays a failover: uncached, by 0.3 s after fifty timelines.
type forkSegmentKey struct {
	dir, name string
	fork      cluster.LSN
	size      int64
	modified  time.Time
}

// forkCacheSize bounds the cache.
const forkCacheSize = 4096

type forkSegmentCache struct {
	mu   sync.Mutex
	seen map[forkSegmentKey]bool
}

var completeForkSegments = forkSegmentCache{seen: map[forkSegmentKey]bool{}}

func (m *forkSegmentCache) has(k forkSegmentKey) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.seen[k]
}

func (m *forkSegmentCache) add(k forkSegmentKey) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.seen) >= forkCacheSize {
		clear(m.seen)
	}
	m.seen[k] = true
}

// reachesFork reports whether the segment in which timeline i begins holds records up to that point. A WAL receiver
// that asked for the timeline and got less leaves a segment that does not. Postgres would prefer it to the segment of
// the old timeline, which holds more.
func reachesFork(dir string, c chain, i int, segmentSize uint32) (bool, error) {
	fork := c.begin(i)
	r := reader{dir: dir, chain: c, segmentSize: uint64(segmentSize)}
	defer r.close()
	r.exact = true // or the reader would fall back to the parent's segment
	lsn := fork - fork%cluster.LSN(segmentSize)
	first, err := r.skipContinuation(lsn, fork, i)
	if errors.Is(err, errEnd) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	var prev cluster.LSN
	for first < fork {
		rec, err := r.read(first, prev, i)
		if errors.Is(err, errEnd) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		first, prev = rec.next, rec.start
	}
	return true, nil
}

// moveFile moves a file without replacing another one of the same name.
func moveFile(from, to string) error {
	target := to
	for i := 1; ; i++ {
		if _, err := os.Lstat(target); os.IsNotExist(err) {
			return durable.Move(from, target)
		} else if err != nil {
			return err
		}
		target = to + "." + strconv.Itoa(i)
	}
}
