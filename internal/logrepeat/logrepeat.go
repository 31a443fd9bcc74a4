// SPDX-License-Identifier: Apache-2.0

package logrepeat

import (
	"context"
	"hash/maphash"
	"log/slog"
	"slices"
	"sync"
	"time"
)

const (
	burst    = 5                // equal lines that are written before counting begins
	window   = 10 * time.Second // a count is written after this time, and a line is forgotten after as much silence
	maxLines = 64               // different lines that are remembered
)

// Handler passes records on, but counts one that keeps recurring with the same level, message and attributes. Every
// window it writes the latest such record with the attribute "repeated": the number of records that the line stands
// for. Debug records are never counted, because they are read as a trace.
type Handler struct {
	next  slog.Handler
	scope uint64 // hash of the attributes and groups that next adds
	seen  *recent
}

// recent is shared by a Handler and those derived from it.
type recent struct {
	seed     maphash.Seed
	flushing sync.Mutex // so that a Flush at exit waits for one that the timer has begun

	mu    sync.Mutex
	lines []line      // least recently seen first
	timer *time.Timer // nil unless something is counted
}

type line struct {
	hash    uint64
	at      time.Time // when it was last seen
	written int
	held    *repeats // nil: none since the last count was written
}

// repeats are the records of one line that have not been written.
type repeats struct {
	count  int
	latest slog.Record
	to     slog.Handler
}

// New returns a Handler that writes to next. Call Flush before the program exits.
func New(next slog.Handler) *Handler {
	return &Handler{next: next, seen: &recent{seed: maphash.MakeSeed()}}
}

// Enabled implements slog.Handler.
func (h *Handler) Enabled(ctx context.Context, l slog.Level) bool { return h.next.Enabled(ctx, l) }

// WithAttrs implements slog.Handler.
func (h *Handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	scope := h.scope
	for _, a := range attrs {
		scope = h.seen.mix(scope, a.Key, a.Value.Resolve().String())
	}
	return &Handler{next: h.next.WithAttrs(attrs), scope: scope, seen: h.seen}
}

// WithGroup implements slog.Handler.
func (h *Handler) WithGroup(name string) slog.Handler {
	return &Handler{next: h.next.WithGroup(name), scope: h.seen.mix(h.scope, "", name), seen: h.seen}
}

// Handle implements slog.Handler.
func (h *Handler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level < slog.LevelInfo {
		return h.next.Handle(ctx, r)
	}
	hash := h.seen.mix(h.scope, r.Level.String(), r.Message)
	r.Attrs(func(a slog.Attr) bool {
		hash = h.seen.mix(hash, a.Key, a.Value.Resolve().String())
		return true
	})
	counted, evicted := h.seen.add(hash, r, h.next)
	evicted.write(ctx)
	if counted {
		return nil
	}
	return h.next.Handle(ctx, r)
}

// Flush writes all counts now.
func (h *Handler) Flush() { h.seen.flush() }

func (s *recent) mix(hash uint64, key, value string) uint64 {
	return maphash.Comparable(s.seed, struct {
		hash       uint64
		key, value string
	}{hash, key, value})
}

// add records a line, and reports whether it is only counted. It also returns the count of a line that it had to forget.
func (s *recent) add(hash uint64, r slog.Record, to slog.Handler) (counted bool, evicted *repeats) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l, now := line{hash: hash}, time.Now()
	if i := slices.IndexFunc(s.lines, func(l line) bool { return l.hash == hash }); i >= 0 {
		l = s.lines[i]
		s.lines = slices.Delete(s.lines, i, i+1)
	} else if len(s.lines) == maxLines {
		evicted = s.lines[0].held
		s.lines = slices.Delete(s.lines, 0, 1)
	}
	if l.held == nil && now.Sub(l.at) >= window {
		l.written = 0
	}
	l.at = now
	if counted = l.written == burst; counted {
		if l.held == nil {
			l.held = &repeats{}
		}
		*l.held = repeats{l.held.count + 1, r.Clone(), to}
		if s.timer == nil {
			s.timer = time.AfterFunc(window, s.flush)
		}
	} else {
		l.written++
	}
	s.lines = append(s.lines, l)
	return counted, evicted
}

// flush writes the counts in the order of their latest records, so that the last line still tells the present state.
// Nobody who logs waits for that.
func (s *recent) flush() {
	s.flushing.Lock()
	defer s.flushing.Unlock()
	for _, p := range s.takeCounts() {
		p.write(context.Background())
	}
}

func (s *recent) takeCounts() (due []*repeats) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.timer != nil {
		s.timer.Stop()
		s.timer = nil
	}
	for i := range s.lines {
		due = append(due, s.lines[i].held)
		s.lines[i].held = nil
	}
	return due
}

func (p *repeats) write(ctx context.Context) {
	if p != nil {
		p.latest.AddAttrs(slog.Int("repeated", p.count))
		_ = p.to.Handle(ctx, p.latest) // nowhere to report an error
	}
}
