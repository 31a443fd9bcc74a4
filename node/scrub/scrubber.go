// SPDX-License-Identifier: Apache-2.0

package scrub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/progress"
	"github.com/pgquorum/pgquorum/pgformat/pages"
)

// Postgres notices a damaged page only when a query reads it, by when every good copy may be gone. So a scrub reads all
// pages: periodically, at the order of the node's agent, and after a sign, which is a checksum failure that Postgres
// has counted or a complaint about a page in its log. One pass over the data is read in legs, each by a child process.
//
// An invalid page is only a suspect, since replay may be about to overwrite it. It is judged to be damage if it is
// still invalid after a checkpoint. An inquiry asks for that judgement on pages that a base backup has found invalid.
//
// Run is the only goroutine that works. Other methods leave their input in next, and wake or interrupt it.

const (
	urgentFactor  = 8 // of the rate, while a repair waits
	idleInterval  = 10 * time.Second
	signInterval  = 10 * time.Minute // between a scrub for a sign and the next: clients can forge signs
	quietFailures = 2                // errors that are not reported: stopping Postgres for an election kills the child
)

// Options configure a Scrubber.
type Options struct {
	DataDir, StateDir string
	Every             time.Duration // zero: no periodic scrub
	Rate              int64         // bytes per second; zero: unlimited
	Server            Server
	Children          *proc.Children
	After             func(time.Duration) <-chan time.Time
	Tell              func(agent.ScrubSeen)
	Log               *slog.Logger
}

// Scrubber scrubs one node. Only Run blocks. The embedded record is what outlasts a restart: Pass, the position of the
// scrub or nil, and Suspects, Damage and the times.
type Scrubber struct {
	opt  Options
	read func(context.Context, leg, func(report) error) error
	wake chan struct{}

	mu        sync.Mutex
	next      input
	interrupt context.CancelFunc // ends the present step
	answer    cluster.PageInquiry

	// Only for Run.
	input
	record
	sign        bool      // of damage, for which no scrub has begun
	signAt      time.Time // when a sign last began a scrub
	complete    bool      // the scrub has read everything, and only its suspects are left
	count       progress.Count
	note        string
	headersOnly bool // the data has no checksums
	errors      int  // consecutive ones
	failure     string
	saved       []byte           // the record as last written
	told        *agent.ScrubSeen // the last report to the agent
}

// input is what others have last said.
type input struct {
	// In an order, Run says that the data may be read. Pass rises to ask for a scrub from the start, and Copy when a
	// clone has replaced the data. Repair says that this clone was a repair, and Urgent that one waits.
	order    agent.ScrubOrder
	inquiry  cluster.PageInquiry
	failures *uint64 // Postgres' count of checksum failures; nil: not known yet
}

// New returns a scrubber that waits for an order.
func New(o Options) *Scrubber {
	read := func(ctx context.Context, l leg, tell func(report) error) error {
		return l.readInChild(ctx, o.Children, tell)
	}
	return &Scrubber{opt: o, read: read, wake: make(chan struct{}, 1), interrupt: func() {}}
}

// Order replaces the last order, and ends the work for it.
func (s *Scrubber) Order(o agent.ScrubOrder) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.next.order = o
	s.interrupt()
}

// CountFailures takes the number of checksum failures that Postgres reports.
func (s *Scrubber) CountFailures(n uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last := s.next.failures; last == nil || *last != n {
		s.next.failures = &n
		select {
		case s.wake <- struct{}{}:
		default:
		}
	}
}

// Inquire has the invalid pages of a base backup judged. It may be repeated.
func (s *Scrubber) Inquire(q cluster.PageInquiry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if q.ID != s.next.inquiry.ID {
		s.next.inquiry = q
		s.interrupt()
	}
}

// Answer returns the last inquiry that was judged, with the pages that are damaged.
func (s *Scrubber) Answer() cluster.PageInquiry {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.answer
}

// inquired returns the pages of an inquiry that has no answer yet.
func (s *Scrubber) inquired() cluster.Pages {
	if s.Answer().ID == s.inquiry.ID {
		return nil
	}
	return s.inquiry.Pages
}

func (s *Scrubber) answerWith(damage cluster.Pages) {
	asked := s.inquired()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(asked) > 0 {
		s.answer.ID = s.inquiry.ID
		s.answer.Pages = slices.DeleteFunc(slices.Clone(asked), func(p cluster.Page) bool { return !slices.ContainsFunc(damage, p.Is) })
	}
}

// Run works until ctx ends.
func (s *Scrubber) Run(ctx context.Context) {
	file := filepath.Join(s.opt.StateDir, "scrub.json")
	s.record = loadRecord(file, time.Now())
	for ctx.Err() == nil {
		work, cancel := context.WithCancel(ctx)
		s.takeInput(cancel)
		var err error
		if s.saved, err = s.save(file, s.saved); err != nil {
			s.opt.Log.Debug("the state of the scrub is not saved", "err", err)
		}
		if s.order.Run { // the status names a lack of checksums before any scrub
			dir, err := pages.Open(s.opt.DataDir)
			s.headersOnly = err == nil && !dir.Checksums
		}
		s.publish()
		err = s.step(work)
		if work.Err() == nil {
			s.countError(work, err)
		}
		cancel()
	}
}

func (s *Scrubber) takeInput(interrupt context.CancelFunc) {
	last, now := s.order, time.Now()
	s.mu.Lock()
	s.input, s.interrupt = s.next, interrupt
	s.mu.Unlock()
	if s.order.Copy != last.Copy { // a clone has replaced the data, so the findings are void
		s.answerWith(s.inquired()) // nothing can clear them any more
		s.record, s.signAt = record{Since: now.UnixMilli(), Failures: s.Failures}, time.Time{}
		for len(s.opt.Server.Complaints()) > 0 {
			<-s.opt.Server.Complaints()
		}
		if s.order.Repair {
			s.Repaired = now.UnixMilli()
		}
	}
	if n := s.failures; n != nil && *n != s.Failures {
		s.sign, s.Failures = s.sign || *n > 0, *n
	}
	switch {
	case s.order.Pass != last.Pass, s.Pass == nil && s.failure == "" && s.due(now, s.opt.Every):
		s.begin()
	case s.Pass == nil && s.sign && len(s.Damage) == 0 && now.Sub(s.signAt) >= signInterval:
		s.opt.Log.Info("postgres has reported an invalid page, so all pages are verified")
		s.begin()
		s.signAt = now
	}
}

func (s *Scrubber) begin() {
	s.Pass, s.complete, s.sign, s.count, s.note, s.errors, s.failure = &position{}, false, false, nil, "", 0, ""
}

func (s *Scrubber) publish() {
	seen := agent.ScrubSeen{Pass: s.order.Pass, Copy: s.order.Copy,
		Damage: slices.Clone(s.Damage), Suspects: s.order.Run && len(s.Suspects)+len(s.inquired()) > 0, Running: s.Pass != nil,
		Progress: s.note, Failure: s.failure, HeadersOnly: s.headersOnly, Ended: s.Ended, Repaired: s.Repaired, Recurred: s.Recurred}
	if !reflect.DeepEqual(&seen, s.told) {
		s.told = &seen
		s.opt.Tell(seen)
	}
}

// step does the most urgent work, or waits for some.
func (s *Scrubber) step(ctx context.Context) error {
	if !s.order.Run {
		<-ctx.Done()
		return nil
	}
	if changed, err := s.recheckDamage(ctx); changed || err != nil {
		return err
	}
	switch {
	case len(s.Suspects)+len(s.inquired()) > 0:
		return s.judgeSuspects(ctx)
	case s.complete:
		s.opt.Log.Info("all pages were read", "data", bytesize.Format(s.Pass.Done), "invalid", len(s.Damage))
		s.Pass, s.complete, s.note, s.failure, s.Ended = nil, false, "", "", time.Now().UnixMilli()
		return nil
	case s.Pass != nil:
		return s.readLeg(ctx)
	}
	select {
	case <-ctx.Done():
	case <-s.wake:
	case <-s.opt.After(min(idleInterval, cmp.Or(s.opt.Every, idleInterval))):
	case p := <-s.opt.Server.Complaints():
		if !s.hear(p) {
			poll.Sleep(ctx, reportInterval) // every failing query complains
		}
	}
	return nil
}

func (s *Scrubber) countError(ctx context.Context, err error) {
	switch {
	case err == nil:
		s.errors = 0
	case errors.Is(err, pages.ErrUnsupported):
		s.answerWith(nil)
		s.Pass, s.complete, s.Suspects, s.Damage, s.failure = nil, false, nil, nil, err.Error()
	default:
		s.errors++
		if s.errors > quietFailures && s.Pass != nil {
			s.failure = fmt.Sprintf("%.300s", err)
			s.publish()
		}
		poll.Sleep(ctx, min(time.Duration(s.errors)*time.Second, time.Minute))
	}
}

// hear takes a complaint of Postgres, and reports whether it has yielded a new suspect.
func (s *Scrubber) hear(p cluster.Page) bool {
	if slices.ContainsFunc(s.Damage, p.Is) {
		return false
	}
	before := len(s.Suspects)
	invalid, _ := invalidOnDisk(s.opt.DataDir, cluster.Pages{p}) // the scrub reports an error
	s.suspect(invalid)
	s.sign = true
	return len(s.Suspects) > before
}

// recheckDamage forgets pages that were overwritten or dropped. A scrub follows the last, because not all may be listed.
func (s *Scrubber) recheckDamage(ctx context.Context) (changed bool, err error) {
	if len(s.Damage) == 0 {
		return false, nil
	}
	left, err := invalidOnDisk(s.opt.DataDir, s.Damage)
	if err = cmp.Or(ctx.Err(), err); err != nil || len(left) == len(s.Damage) {
		return false, err
	}
	s.Damage = left
	if len(left) == 0 {
		s.opt.Log.Info("the damaged pages were overwritten or dropped")
		s.begin()
	}
	return true, nil
}

func (s *Scrubber) judgeSuspects(ctx context.Context) error {
	damage, err := judge(ctx, s.opt.Server, s.opt.DataDir, slices.Concat(s.Suspects, s.inquired()))
	if err = cmp.Or(ctx.Err(), err); err != nil { // Postgres may have restarted meanwhile
		return err
	}
	s.Suspects = nil
	for _, p := range s.convict(damage, time.Now()) {
		s.opt.Log.Error("a page is damaged", "page", p.String())
	}
	s.answerWith(damage)
	return nil
}

func (s *Scrubber) readLeg(ctx context.Context) error {
	dir, err := pages.Open(s.opt.DataDir)
	if err != nil {
		return err
	}
	s.headersOnly = !dir.Checksums
	if s.count == nil {
		s.count = progress.Report(time.Now, func(note string) { s.note = note }, slog.New(slog.DiscardHandler)).Begin("verifying")
	}
	l := leg{DataDir: s.opt.DataDir, From: *s.Pass, Rate: s.opt.Rate}
	if s.order.Urgent {
		l.Rate = max(l.Rate, l.Rate*urgentFactor)
	}
	err = s.read(ctx, l, func(r report) error { return s.takeReport(ctx, r) })
	if errors.Is(err, errLegOver) {
		return nil
	}
	return err
}

func (s *Scrubber) takeReport(ctx context.Context, r report) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	s.Pass, s.complete = &r.At, r.Complete
	s.suspect(r.Invalid)
	if r.Failure != "" {
		return errors.New(r.Failure)
	}
	select {
	case p := <-s.opt.Server.Complaints():
		s.hear(p)
	default:
	}
	if len(s.Suspects) > 0 {
		return errLegOver
	}
	s.failure = ""
	s.count(r.At.Done, r.At.Total)
	s.publish()
	return nil
}
