// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/lmittmann/tint"
	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/entrypoint/internal/loglevel"
	"github.com/pgquorum/pgquorum/entrypoint/internal/logrepeat"
)

// newLogger returns the logger of a cluster member: coloured on a terminal, plain text or JSON otherwise. Postgres' own
// lines do not pass through it. It counts repeated lines, and flush writes the counts that are still due.
func newLogger(cfg config.Config, w io.Writer) (log *slog.Logger, flush func()) {
	h := logrepeat.New(newLogHandler(cfg, w))
	return slog.New(h), h.Flush
}

func newLogHandler(cfg config.Config, w io.Writer) slog.Handler {
	level := loglevel.Leveler()
	_ = loglevel.Set(cfg.LogLevel) // config has checked it
	if cfg.LogFormat == "json" {
		return slog.NewJSONHandler(w, &slog.HandlerOptions{Level: level})
	}
	return tint.NewTextHandler(w, &tint.Options{Level: level, TimeFormat: time.DateTime + ".000", NoColor: !isTerminal(w)})
}

func isTerminal(w io.Writer) bool {
	if q, ok := w.(*logQueue); ok {
		w = q.out
	}
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	return err == nil
}

// logQueue keeps logging from blocking. Docker blocks a container's output when its disk or log server stalls, and a
// primary that waited would lose its lease.
type logQueue struct {
	out io.Writer

	mu      sync.Mutex
	pending []byte
	dropped int           // lines that did not fit
	drained chan struct{} // closed when all is written; nil while idle
}

const (
	logFlushWait = 20 * time.Millisecond // so that a line usually precedes the action it announces
	logExitWait  = 2 * time.Second       // for the last lines before exit
	logQueueSize = 256 << 10
)

// Write queues one line.
func (q *logQueue) Write(line []byte) (int, error) {
	q.mu.Lock()
	if len(q.pending) < logQueueSize {
		q.pending = append(q.pending, line...)
	} else {
		q.dropped++
	}
	idle := q.drained == nil
	if idle {
		q.drained = make(chan struct{})
		go q.drain()
	}
	q.mu.Unlock()
	if idle {
		q.flush(logFlushWait)
	}
	return len(line), nil
}

func (q *logQueue) drain() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.pending) > 0 {
		lines := q.pending
		if q.dropped > 0 {
			lines = fmt.Appendf(lines, "pgquorum: %d lines are left out here, because the log was not read\n", q.dropped)
		}
		q.pending, q.dropped = nil, 0
		q.mu.Unlock()
		_, _ = q.out.Write(lines) // nowhere to report an error
		q.mu.Lock()
	}
	close(q.drained)
	q.drained = nil
}

// flush waits until the queue is drained, or until the timeout.
func (q *logQueue) flush(most time.Duration) {
	q.mu.Lock()
	empty := q.drained
	q.mu.Unlock()
	if empty != nil {
		select {
		case <-empty:
		case <-time.After(most):
		}
	}
}
