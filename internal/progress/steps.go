// SPDX-License-Identifier: Apache-2.0

package progress

import (
	"io"
	"log/slog"
	"sync"
	"time"
)

const (
	showInterval = time.Second
	firstLog     = 10 * time.Second // a shorter step is not logged
	logInterval  = 30 * time.Second
)

// Count takes the bytes done in a step, and their total or zero. It is cheap, and safe for concurrent use.
type Count = func(done, total int64)

// Steps is told that a step of some work begins, and returns the Count for it.
type Steps func(name string) Count

// Begin begins a step. With nil Steps nothing is reported.
func (s Steps) Begin(name string) Count {
	if s == nil {
		return func(int64, int64) {}
	}
	return s(name)
}

// Report returns Steps that show each step's name at once, and then its progress once a second. Long steps are logged
// too.
func Report(clock func() time.Time, show func(note string), log *slog.Logger) Steps {
	return func(name string) Count {
		show(name)
		s := &step{name: name, clock: clock, show: show, log: log, logAt: clock().Add(firstLog)}
		return s.count
	}
}

type step struct {
	name  string
	clock func() time.Time
	show  func(string)
	log   *slog.Logger

	mu            sync.Mutex
	meter         meter
	showAt, logAt time.Time // when each is due
}

func (s *step) count(done, total int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.clock()
	// The end is shown in any case, or a stale estimate would stay.
	if ends := done == total && done != s.meter.done; now.Before(s.showAt) && !ends {
		return
	}
	s.meter.observe(now, done)
	note := s.meter.note(total)
	// A little early, so that no report of a program that reports once a second is dropped.
	s.showAt = now.Add(showInterval - showInterval/10)
	s.show(s.name + ": " + note)
	if !now.Before(s.logAt) {
		s.logAt = now.Add(logInterval)
		s.log.Info("in progress", "step", s.name, "done", note)
	}
}

// Reader tells how many bytes have been read through it.
type Reader struct {
	From io.Reader
	Done int64
	Tell func(done int64)
}

func (r *Reader) Read(b []byte) (int, error) {
	n, err := r.From.Read(b)
	r.Done += int64(n)
	r.Tell(r.Done)
	return n, err
}
