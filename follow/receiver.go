// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A standby cluster with a delay must fetch WAL at once, but not let Postgres see it yet. So the node itself acts as
// the replication client, and writes segment files into the spool, a directory that Postgres does not read. A position
// is acknowledged to the server only after the WAL and its time of arrival are durable.

// receiver streams from a server into the spool, in place of Postgres' WAL receiver.
type receiver struct {
	server   int              // its index among the source's servers
	timeline cluster.Timeline // of that server
	cancel   context.CancelFunc
	streams  atomic.Bool // the server has begun to send
	done     chan struct{}
	err      error // valid after done
}

func startReceiver(from *servers, i int, into *spool) *receiver {
	ctx, cancel := context.WithCancel(context.Background())
	state, host := into.snapshot(), from.hosts[i].Host
	r := &receiver{server: i, timeline: state.Timeline, cancel: cancel, done: make(chan struct{})}
	w := &segmentWriter{spool: into, end: state.End}
	w.timeline, _ = into.segmentLineage(state, state.End) // the timeline in the name of that segment's file
	go func() {
		defer close(r.done)
		start := cluster.Position{Timeline: w.timeline, LSN: state.End - state.End%into.size}
		r.err = errors.Join(from.url.Receive(ctx, host, from.opt.Slot, start, w, func() { r.streams.Store(true) }), w.close())
	}()
	return r
}

func (r *receiver) ended() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

func (r *receiver) stop() {
	if r != nil {
		r.cancel()
		<-r.done
	}
}

// segmentWriter is a pgremote.Sink for one timeline.
type segmentWriter struct {
	spool    *spool
	timeline cluster.Timeline
	file     *os.File    // nil between segments
	end      cluster.LSN // of what is written, perhaps not synced
}

func (w *segmentWriter) Write(at cluster.LSN, data []byte) error {
	size, state := w.spool.size, w.spool.snapshot()
	for len(data) > 0 {
		if t, _ := w.spool.segmentLineage(state, at); t != w.timeline { // the next stream has the segment of the fork
			return nil
		}
		n := min(cluster.LSN(len(data)), size-at%size)
		if err := w.writeSegment(at, data[:n]); err != nil {
			return err
		}
		at, data = at+n, data[n:]
		w.end = max(w.end, at)
	}
	return nil
}

func (w *segmentWriter) writeSegment(at cluster.LSN, data []byte) (err error) {
	size := w.spool.size
	if w.file == nil {
		if w.file, err = os.OpenFile(filepath.Join(w.spool.dir, wal.SegmentName(w.timeline, at, uint32(size))), os.O_CREATE|os.O_WRONLY, 0o600); err != nil {
			return err
		}
		if err := cmp.Or(w.file.Truncate(int64(size)), durable.SyncDir(w.spool.dir)); err != nil {
			return err
		}
	}
	if _, err := w.file.WriteAt(data, int64(at%size)); err != nil || (at+cluster.LSN(len(data)))%size != 0 {
		return err
	}
	if err := w.sync(); err != nil {
		return err
	}
	return w.close()
}

// sync makes the open segment durable. After a failure it goes back to the last durable position: the kernel may have
// dropped the data, and a second fsync would succeed all the same.
func (w *segmentWriter) sync() (err error) {
	if w.file != nil {
		err = w.file.Sync()
	}
	if err != nil {
		w.end = w.spool.snapshot().End
	}
	return err
}

func (w *segmentWriter) Flush() (cluster.LSN, error) {
	if err := w.sync(); err != nil {
		return 0, err
	}
	return w.end, w.spool.advance(w.end) // records the position with its time of arrival
}

func (w *segmentWriter) close() (err error) {
	if w.file != nil {
		err, w.file = w.file.Close(), nil
	}
	return err
}
