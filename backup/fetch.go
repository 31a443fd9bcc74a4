// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// restore_command starts a process for each WAL file, which could keep neither connections nor downloads ahead. So that
// process only asks a fetcher in the restoring process, over a Unix socket. The fetcher downloads the next segments
// into a spool directory, and prepares each before PostgreSQL gets it:
//
//  1. Check its records, since recovery would take damage for the end of the WAL.
//  2. Rewrite CREATE TABLESPACE, whose location may belong to a running server.
//  3. Delete from pg_wal what is replayed, since a single-user server never does.
//
// A search for the recovery target reads the WAL through a fetcher too, but without a server.

// fetcher serves the WAL of one timeline history to a recovering Postgres. Postgres requests each file through
// restore_command, which runs pgquorum with the path of the fetcher's socket.
type fetcher struct {
	repo      *Repository
	lineage   lineage
	spool     string                // directory for prefetched segments
	downloads map[string]*download  // by segment name, until that segment is requested
	edits     map[uint64][]wal.Edit // by segment number: a rewritten record may continue in the next segment
	cutShort  map[string]error      // by segment name: why the spooled file lacks its end
	mu        sync.Mutex

	keepBytes int64        // how much more a search may leave in the spool
	delivered *replayedWAL // nil: no server gets the files

	from    cluster.LSN                 // where recovery begins
	toEnd   bool                        // recovery must reach the end of the archive
	next    atomic.Uint64               // the segment after the last one delivered
	damaged atomic.Pointer[DamageError] // the first corrupt segment that Postgres requested

	until    cluster.LSN             // where recovery will end at the latest
	reached  cluster.LSN             // the start of the highest segment that Postgres has requested; guarded by mu
	replayed func(done, total int64) // reports the progress, in bytes of WAL
}

func newFetcher(repo *Repository, lin lineage, spool string) *fetcher {
	return &fetcher{repo: repo, lineage: lin, spool: spool, downloads: map[string]*download{},
		edits: map[uint64][]wal.Edit{}, cutShort: map[string]error{}, replayed: func(int64, int64) {}}
}

// download is a running or finished download of a segment.
type download struct {
	done chan struct{}
	key  string // the object it came from
	err  error
	kept bool // a search has checked the segment, and left it in the spool
}

const (
	prefetchSegments = 4
	fetchAttempts    = 10
)

// errAbsent means that the archive definitely has no such file in this timeline history.
var errAbsent = errors.New("not in the archive")

// serve answers requests until ctx ends.
func (f *fetcher) serve(ctx context.Context, ln net.Listener) {
	defer context.AfterFunc(ctx, func() { _ = ln.Close() })()
	for {
		c, err := ln.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			line, err := bufio.NewReader(c).ReadString('\n')
			name, to, ok := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
			if err != nil || !ok {
				return
			}
			answer := "ok"
			if err := f.deliver(ctx, name, to); errors.Is(err, errAbsent) {
				answer = "absent"
			} else if err != nil {
				answer = "error " + strings.ReplaceAll(err.Error(), "\n", " ")
			}
			_, _ = io.WriteString(c, answer+"\n")
		}()
	}
}

// Exit codes of restore_command. Postgres takes 1 to 125 for "no such file" and ends recovery there, so an unreachable
// bucket needs a higher code (PROTOCOL 19.9).
const (
	FetchOK     = 0
	FetchAbsent = 1
	FetchFailed = 200
)

// FetchWAL implements restore_command: it requests a WAL file from the fetcher listening on socket.
func FetchWAL(ctx context.Context, socket, name, to string) (code int, err error) {
	if to, err = filepath.Abs(to); err != nil {
		return FetchFailed, err
	}
	c, err := (&net.Dialer{}).DialContext(ctx, "unix", socket)
	if err != nil {
		return FetchFailed, err
	}
	defer c.Close()
	if _, err := fmt.Fprintf(c, "%s %s\n", name, to); err != nil {
		return FetchFailed, err
	}
	answer, err := bufio.NewReader(c).ReadString('\n')
	switch answer {
	case "ok\n":
		return FetchOK, nil
	case "absent\n":
		return FetchAbsent, nil
	}
	return FetchFailed, errors.Join(err, errors.New(strings.TrimSpace(answer)))
}

// deliver writes the WAL file name to the path that Postgres gave.
func (f *fetcher) deliver(ctx context.Context, name, to string) error {
	// SQL can reach this socket during a restore test, and must not get other clusters' WAL.
	if path.Base(name) != name {
		return errAbsent
	}
	t, n, isFile := f.lineage.parseSegment(name)
	if !isFile {
		_, err := f.fetch(ctx, name, to)
		// If the archive has lost the history file of the last timeline, it is written from the history that is known.
		if errors.Is(err, errAbsent) && name == wal.HistoryName(f.lineage.Timeline) && len(f.lineage.Before) > 0 { // a base backup had it
			return os.WriteFile(to, wal.FormatHistory(f.lineage.Before, "pgquorum"), 0o600)
		}
		return err
	}
	// Recovery tries each timeline for a segment. It gets only the one that the history has there, or the one that the
	// history leaves in that segment. Any other holds WAL that the cluster went on without.
	if _, left := f.lineage.switchpointIn(t, n); f.lineage.segmentName(n) != name && !left {
		return errAbsent
	}
	f.reportReplay(n)
	got, err := f.await(ctx, name, n)
	if err != nil {
		return err
	}
	if got.err != nil {
		return f.noteDamage(got.err, errAbsent)
	}
	p, err := f.scanParams(ctx, name, t, n)
	if err == nil {
		err = f.noteDamage(f.checkRecords(p, got.key, name), nil)
	}
	if err == nil {
		err = f.relocateTablespaces(p, name, n)
	}
	if err == nil {
		err = f.makeRoomFor(p, name, n)
	}
	if err == nil {
		err = f.copyToParentTimelines(name, filepath.Dir(to))
	}
	if err == nil {
		err = durable.Move(filepath.Join(f.spool, name), to)
	}
	if err == nil {
		f.next.Store(max(f.next.Load(), n+1)) // Postgres asks for one file at a time
	}
	return err
}

// makeRoomFor deletes replayed segments before another one is delivered.
func (f *fetcher) makeRoomFor(p wal.EndParams, name string, n uint64) error {
	if f.delivered == nil {
		return nil
	}
	defer f.delivered.add(name, n) // a repeated recovery asks for segments that count as passed
	if f.damaged.Load() != nil {   // recovery ends at the damage, and not at the records after it
		return nil
	}
	return f.delivered.advance(p)
}

// copyToParentTimelines puts a spooled segment into pg_wal under the names of the timelines that end in it. Postgres requests only the
// latest, but reads a prepared transaction again from the timeline that it is replaying. A hard link would be recycled twice.
func (f *fetcher) copyToParentTimelines(name, pgWAL string) error {
	t, n, _ := f.lineage.parseSegment(name)
	for _, e := range f.lineage.historyOf(t) {
		if f.lineage.segmentNo(e.Switch) != n {
			continue
		}
		start, status := f.lineage.segmentStart(n), filepath.Join(pgWAL, "archive_status")
		parent := wal.SegmentName(e.Timeline, start, uint32(f.lineage.segmentSize))
		err := errors.Join(copyPadded(filepath.Join(f.spool, name), filepath.Join(pgWAL, parent), int64(e.Switch-start), int64(f.lineage.segmentSize)),
			os.MkdirAll(status, 0o700), os.WriteFile(filepath.Join(status, parent+".done"), nil, 0o600))
		if err != nil {
			return err
		}
		if f.delivered != nil {
			f.delivered.add(parent, n)
		}
	}
	return nil
}

// copyPadded copies a segment up to an offset. It does not truncate an existing copy, which Postgres may be reading.
func copyPadded(from, to string, end, size int64) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, zeroPadded(in, end, size))
	return errors.Join(err, out.Close())
}

// reportReplay takes a request for segment n as a sign that the WAL before it is replayed. Postgres also requests
// earlier ones again.
func (f *fetcher) reportReplay(n uint64) {
	f.mu.Lock()
	f.reached = max(f.reached, f.from, min(f.lineage.segmentStart(n), f.until))
	done := f.reached - f.from
	f.mu.Unlock()
	f.replayed(int64(done), int64(max(f.until, f.from)-f.from))
}

// await waits until a segment is spooled or has failed, and starts prefetching the following ones.
func (f *fetcher) await(ctx context.Context, name string, n uint64) (*download, error) {
	got := f.prefetch(ctx, name)
	if f.lineage.segmentName(n) == name {
		for i := n + 1; i <= n+prefetchSegments; i++ {
			f.prefetch(ctx, f.lineage.segmentName(i))
		}
	}
	select {
	case <-got.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.downloads, name) // it may be asked for again
	return got, nil
}

// scanParams returns the parameters for reading a segment's records. It waits for the next segment, into which the last
// record may continue.
func (f *fetcher) scanParams(ctx context.Context, name string, t cluster.Timeline, n uint64) (wal.EndParams, error) {
	p := wal.EndParams{Dir: f.spool, Timeline: t, History: f.lineage.Before,
		SegmentSize: uint32(f.lineage.segmentSize), Start: f.lineage.segmentStart(n)}
	if f.lineage.segmentName(n) == name {
		p.Timeline = f.lineage.Timeline
		return p, f.spoolThrough(ctx, n+1, n+1)
	}
	return p, nil
}

// searchParams is scanParams for a reader that must see every record. It waits for all segments that the last one fills.
func (f *fetcher) searchParams(ctx context.Context, n uint64) (wal.EndParams, error) {
	p, err := f.scanParams(ctx, f.lineage.segmentName(n), f.lineage.Timeline, n)
	if err != nil {
		return p, err
	}
	next := p
	next.Start = f.lineage.segmentStart(n + 1)
	end, err := wal.ContinuedUntil(next)
	if err != nil {
		return p, err
	}
	last := f.lineage.segmentNo(end)
	if err := f.checkSpoolSpace(n+prefetchSegments+1, last); err != nil {
		return p, err
	}
	return p, f.spoolThrough(ctx, n+2, last)
}

// checkSpoolSpace fails unless a range of segments fits into the spool, and leaves a node on that volume enough to go on.
func (f *fetcher) checkSpoolSpace(first, last uint64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	var bytes int64
	for n := first; n <= last; n++ {
		if f.downloads[f.lineage.segmentName(n)] == nil {
			bytes += int64(f.lineage.segmentSize)
		}
	}
	if free, needed := freeBytes(f.spool), bytes+cluster.CloneReserve; bytes > 0 && free < needed {
		return fmt.Errorf("too little space to read a long WAL record: %s has %s free, and needs %s: enlarge the volume, or free space on it",
			f.spool, bytesize.Format(free), bytesize.Format(needed))
	}
	return nil
}

// freeBytes is zero if it cannot be told. Tests replace it.
var freeBytes = func(dir string) int64 {
	volume, _ := fsinfo.SpaceAt(dir)
	return volume.Free
}

// spoolThrough downloads a range of segments. It stops at one that is absent or damaged, which its own reader reports.
func (f *fetcher) spoolThrough(ctx context.Context, first, last uint64) error {
	for n, more := first, true; more && n <= last; n++ {
		got := f.prefetch(ctx, f.lineage.segmentName(n))
		select {
		case <-got.done:
		case <-ctx.Done():
			return ctx.Err()
		}
		if !isFinal(got.err) {
			return got.err
		}
		more = got.err == nil
	}
	return nil
}

// isFinal reports whether retrying a download would give the same result.
func isFinal(err error) bool { return err == nil || errors.Is(err, errAbsent) || asDamage(err) != nil }

// relocateTablespaces rewrites a segment's CREATE TABLESPACE records to in-place tablespaces: see wal.InPlaceTablespaceEdits.
func (f *fetcher) relocateTablespaces(p wal.EndParams, name string, n uint64) error {
	list, err := wal.InPlaceTablespaceEdits(p)
	if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range list {
		f.edits[f.lineage.segmentNo(e.At)] = append(f.edits[f.lineage.segmentNo(e.At)], e)
	}
	if len(f.edits[n]) == 0 {
		return nil
	}
	file, err := os.OpenFile(filepath.Join(f.spool, name), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	for _, e := range f.edits[n] {
		_, writeErr := file.WriteAt(e.Bytes, int64(e.At-f.lineage.segmentStart(n)))
		err = errors.Join(err, writeErr)
	}
	return errors.Join(err, file.Close())
}

// prefetch starts downloading a segment, unless that has begun already.
func (f *fetcher) prefetch(ctx context.Context, name string) *download {
	f.mu.Lock()
	defer f.mu.Unlock()
	if g := f.downloads[name]; g != nil {
		return g
	}
	g := &download{done: make(chan struct{})}
	f.downloads[name] = g
	go func() {
		defer close(g.done)
		g.key, g.err = f.fetch(ctx, name, filepath.Join(f.spool, name))
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.cutShort, name)
		if isCutShort(g.err) { // the target may precede the damage, so checkRecords reports it
			f.cutShort[name], g.err = g.err, nil
		}
	}()
	return g
}

// fetch downloads a WAL file to the given path, retrying while the bucket fails.
func (f *fetcher) fetch(ctx context.Context, name, to string) (key string, err error) {
	for try := 1; ; try++ {
		key, err := f.fetchOnce(ctx, name, to)
		if isFinal(err) || errors.Is(err, bucket.ErrNoKey) || ctx.Err() != nil || try == fetchAttempts {
			return key, err
		}
		poll.Sleep(ctx, time.Duration(try)*time.Second)
	}
}

func (f *fetcher) fetchOnce(ctx context.Context, name, to string) (key string, err error) {
	return f.repo.newDownload(f.lineage, name, to).run(ctx)
}
