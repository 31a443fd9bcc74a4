// SPDX-License-Identifier: Apache-2.0

package main

import (
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/lmittmann/tint"
	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/loglevel"
	"github.com/pgquorum/pgquorum/internal/logqueue"
	"github.com/pgquorum/pgquorum/internal/logrepeat"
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
	if q, ok := w.(logQueue); ok {
		return q.toTerminal
	}
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	return err == nil
}

// queueOutput keeps the container's log from blocking a command. It redirects the command's outputs, and returns the queue, to
// which its logger writes.
func queueOutput(in *invocation) logQueue {
	q := logQueue{logqueue.New(in.stdout, in.stderr), isTerminal(in.stderr)}
	in.stdout, in.stderr = q.Relays()
	return q
}

type logQueue struct {
	*logqueue.Queue
	toTerminal bool
}
