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
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// fetcher gives a recovering Postgres the WAL of one history. Postgres asks for each file by restore_command, which is our program with
// the path of a socket: see Fetch.
type fetcher struct {
	line  *Line
	of    lineage
	spool string // a directory for what is fetched before it is asked for
	ahead map[string]*fetched
	edits map[uint64][]wal.Edit // by the number of the file
	mu    sync.Mutex

	from    cluster.LSN                 // where recovery begins
	all     bool                        // it has to reach the end of the archive
	next    atomic.Uint64               // the number of the file behind the last one that Postgres has got
	damaged atomic.Pointer[DamageError] // the first such file that Postgres has asked for
}

func newFetcher(l *Line, of lineage, spool string) *fetcher {
	return &fetcher{line: l, of: of, spool: spool, ahead: map[string]*fetched{}, edits: map[uint64][]wal.Edit{}}
}

// fetched is a file that is being fetched, or was.
type fetched struct {
	done chan struct{}
	key  string // of its object
	err  error
}

const (
	aheadFiles = 4
	fetchTries = 10
)

// errAbsent means that the archive surely has no such file of this history.
var errAbsent = errors.New("not in the archive")

// serve answers until ctx ends.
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
			if err := f.give(ctx, name, to); errors.Is(err, errAbsent) {
				answer = "absent"
			} else if err != nil {
				answer = "error " + strings.ReplaceAll(err.Error(), "\n", " ")
			}
			_, _ = io.WriteString(c, answer+"\n")
		}()
	}
}

// Exit codes of restore_command. Postgres takes all up to 125 for "there is no such file", and ends its recovery there. So a bucket that
// does not answer needs a higher one (PROTOCOL 19.9).
const (
	FetchOK     = 0
	FetchAbsent = 1
	FetchFailed = 200
)

// Fetch is restore_command: it asks the fetcher behind a socket for a file of WAL.
func Fetch(ctx context.Context, socket, name, to string) (code int, err error) {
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

// give puts a file where Postgres wants it.
func (f *fetcher) give(ctx context.Context, name, to string) error {
	if path.Base(name) != name { // SQL can reach this socket during a trial restore: it must not lead to the WAL of other clusters
		return errAbsent
	}
	t, n, isFile := f.of.parse(name)
	if !isFile {
		_, err := f.fetch(ctx, name, to)
		return err
	}
	if _, left := f.of.left(t, n); f.of.name(n) != name && !left {
		return errAbsent
	}
	got, err := f.await(ctx, name, n)
	if err != nil {
		return err
	}
	if got.err != nil {
		return f.meet(got.err, errAbsent)
	}
	p, err := f.withNext(ctx, name, t, n)
	if err == nil {
		err = f.meet(f.checkRecords(p, got.key, name), nil)
	}
	if err == nil {
		err = f.keepInside(p, name, n)
	}
	if err == nil {
		err = durable.Move(filepath.Join(f.spool, name), to)
	}
	if err == nil {
		f.next.Store(max(f.next.Load(), n+1)) // Postgres asks for one file at a time
	}
	return err
}

// await waits until a file is in the spool or cannot be had, and begins to fetch the next ones.
func (f *fetcher) await(ctx context.Context, name string, n uint64) (*fetched, error) {
	got := f.start(ctx, name)
	if f.of.name(n) == name {
		for i := n + 1; i <= n+aheadFiles; i++ {
			f.start(ctx, f.of.name(i))
		}
	}
	select {
	case <-got.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.ahead, name) // it may be asked for again
	return got, nil
}

// withNext says how the records of a file are read. It waits for the next file, in which the last one may end.
func (f *fetcher) withNext(ctx context.Context, name string, t cluster.Timeline, n uint64) (wal.EndParams, error) {
	p := wal.EndParams{Dir: f.spool, Timeline: t, History: f.of.Before, SegmentSize: uint32(f.of.segment), Start: f.of.start(n)}
	if f.of.name(n) == name {
		p.Timeline = f.of.Timeline
		next := f.start(ctx, f.of.name(n+1))
		select {
		case <-next.done:
		case <-ctx.Done():
			return p, ctx.Err()
		}
		if !settled(next.err) {
			return p, next.err
		}
	}
	return p, nil
}

// settled says that another attempt to fetch a file would end the same way.
func settled(err error) bool { return err == nil || errors.Is(err, errAbsent) || asDamage(err) != nil }

// keepInside changes the records of a file that create tablespaces: see wal.Inward.
func (f *fetcher) keepInside(p wal.EndParams, name string, n uint64) error {
	list, err := wal.Inward(p)
	if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range list {
		f.edits[f.of.number(e.At)] = append(f.edits[f.of.number(e.At)], e)
	}
	if len(f.edits[n]) == 0 {
		return nil
	}
	file, err := os.OpenFile(filepath.Join(f.spool, name), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	for _, e := range f.edits[n] {
		_, writeErr := file.WriteAt(e.Bytes, int64(e.At-f.of.start(n)))
		err = errors.Join(err, writeErr)
	}
	return errors.Join(err, file.Close())
}

// start fetches a file of WAL, if that has not begun.
func (f *fetcher) start(ctx context.Context, name string) *fetched {
	f.mu.Lock()
	defer f.mu.Unlock()
	if g := f.ahead[name]; g != nil {
		return g
	}
	g := &fetched{done: make(chan struct{})}
	f.ahead[name] = g
	go func() {
		defer close(g.done)
		g.key, g.err = f.fetch(ctx, name, filepath.Join(f.spool, name))
	}()
	return g
}

// fetch writes a file of the archive to path. It tries for a while if the bucket does not answer.
func (f *fetcher) fetch(ctx context.Context, name, to string) (key string, err error) {
	for try := 1; ; try++ {
		key, err := f.fetchOnce(ctx, name, to)
		if settled(err) || ctx.Err() != nil || try == fetchTries {
			return key, err
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Duration(try) * time.Second):
		}
	}
}

func (f *fetcher) fetchOnce(ctx context.Context, name, to string) (key string, err error) {
	key, size := f.line.walKey(name), int64(f.of.segment)
	r, info, err := f.line.bucket.Get(ctx, key)
	if strings.HasSuffix(name, ".history") {
		size = 0
	} else if errors.Is(err, bucket.ErrNotFound) {
		key = f.line.partKey(name)
		if r, info, err = f.line.bucket.Get(ctx, key); errors.Is(err, bucket.ErrNotFound) { // a primary may have replaced the part by the whole file meanwhile
			key = f.line.walKey(name)
			r, info, err = f.line.bucket.Get(ctx, key)
		}
	}
	if errors.Is(err, bucket.ErrNotFound) {
		return key, errAbsent
	}
	if err != nil {
		return key, err
	}
	defer r.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return key, err
	}
	err = f.line.readWAL(r, key, info.Sum, size, func(r io.Reader) (err error) {
		_, err = io.Copy(out, f.cut(name, r))
		return err
	})
	if err = errors.Join(err, out.Close()); err != nil {
		_ = os.Remove(to) // nobody shall read records there
	}
	return key, err
}

// cut puts zeros in place of what a timeline has behind the point at which the history left it: the last commits of a primary that was
// dead already, which nobody has acknowledged.
func (f *fetcher) cut(name string, r io.Reader) io.Reader {
	t, n, isFile := f.of.parse(name)
	if at, left := f.of.left(t, n); isFile && left {
		return f.of.padded(r, n, at)
	}
	return r
}

// newest is the history of the newest timeline in a line. Timelines only grow, so it is that of the last primary (PROTOCOL 19.9).
func (l *Line) newest(ctx context.Context, names []string) (lineage, error) {
	h := lineage{Timeline: max(1, wal.HighestTimeline(names)), segment: uint64(l.Segment)}
	name := wal.HistoryName(h.Timeline)
	if !slices.Contains(names, name) {
		if h.Timeline > 1 {
			return h, fmt.Errorf("%s lacks the object %s, without which nothing can be restored: perhaps a rule there deletes objects by their age", l.bucket, l.walKey(name))
		}
		return h, nil
	}
	r, err := l.get(ctx, l.walKey(name))
	if err != nil {
		return h, err
	}
	text, err := io.ReadAll(r)
	if err = errors.Join(err, r.Close()); err == nil {
		h.Before, err = wal.ParseHistory(h.Timeline, text)
	}
	return h, err
}
