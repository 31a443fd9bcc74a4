// SPDX-License-Identifier: Apache-2.0

package scrub

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

var victim = cluster.Page{File: "base/5/20", Block: 3}

// lab runs a scrubber on real files and a virtual clock. A scrub takes 80 s.
type lab struct {
	*Scrubber
	t          *testing.T
	dir        string
	stop       func()
	complaints chan cluster.Page
	seen       atomic.Pointer[agent.ScrubSeen]

	checkpoints              atomic.Uint64
	lagging, dirty, orphaned atomic.Bool
}

func inLab(t *testing.T, name string, test func(*lab)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			l := &lab{t: t, dir: t.TempDir(), complaints: make(chan cluster.Page, 1), stop: func() {}}
			pgtest.WritePageFormat(t, l.dir, 0)
			for i := range 5 {
				pgtest.Overwrite(t, fmt.Sprint(l.dir, "/base/5/", 16+i), 15, pgtest.EmptyPage(1))
			}
			l.restart()
			defer func() { l.stop() }()
			test(l)
		})
	})
}

func (l *lab) restart() {
	l.stop()
	l.Scrubber = New(Options{
		DataDir: l.dir, StateDir: l.dir, Every: 7 * 24 * time.Hour, Rate: minReadCost, Server: l, After: time.After,
		Tell: func(e agent.ScrubSeen) { l.seen.Store(&e) }, Log: slog.New(slog.DiscardHandler),
	})
	l.read = func(_ context.Context, part leg, tell func(report) error) (err error) {
		return part.read(func(r report) error {
			if err == nil { // PID 1 stops listening
				err = tell(r)
			}
			return err
		})
	}
	ctx, cancel := context.WithCancel(l.t.Context())
	var running sync.WaitGroup
	running.Go(func() { l.Run(ctx) })
	l.stop = func() { cancel(); running.Wait() }
	l.Order(agent.ScrubOrder{Run: true})
}

func (l *lab) Checkpoint(context.Context) error {
	if !l.lagging.Load() {
		if l.dirty.Load() {
			l.write(pgtest.EmptyPage(2))
		}
		pgtest.WritePageFormat(l.t, l.dir, l.checkpoints.Add(1))
	}
	return nil
}

func (l *lab) Name(_ context.Context, p cluster.Page) (cluster.Page, bool) {
	return p, l.orphaned.Load()
}
func (l *lab) Complaints() <-chan cluster.Page { return l.complaints }

func (l *lab) write(page []byte) {
	pgtest.Overwrite(l.t, l.dir+"/"+victim.File, int64(victim.Block), page)
}

func (l *lab) after(d time.Duration, running bool, damaged int) agent.ScrubSeen {
	l.t.Helper()
	synctest.Sleep(d)
	s := *l.seen.Load()
	if s.Running != running || len(s.Damage) != damaged {
		l.t.Fatalf("%+v", s)
	}
	return s
}

func TestScrubber(t *testing.T) {
	inLab(t, "it is throttled, resumes, and remembers", func(l *lab) {
		l.write(pgtest.GarbagePage())
		l.Order(agent.ScrubOrder{Run: true, Pass: 1})
		l.after(64*time.Second, true, 0)
		l.restart()
		l.after(25*time.Second, false, 1)
		l.restart()
		l.after(time.Second, false, 1)
		l.write(pgtest.EmptyPage(2))
		l.after(idleInterval+time.Second, true, 0)
	})
	inLab(t, "it begins by itself", func(l *lab) {
		l.write(pgtest.GarbagePage())
		l.after(23*time.Hour, false, 0)
		l.after(62*time.Minute, false, 1)
	})
	inLab(t, "an unreadable record", func(l *lab) {
		l.stop()
		pgtest.Overwrite(l.t, l.dir+"/scrub.json", 0, pgtest.GarbagePage())
		l.restart()
		l.after(time.Second, true, 0)
	})
	inLab(t, "a checksum failure", func(l *lab) {
		l.write(pgtest.GarbagePage())
		l.CountFailures(0)
		l.after(time.Minute, false, 0)
		l.CountFailures(1)
		l.after(2*time.Minute, false, 1)
	})
	inLab(t, "a complaint is judged at once, and damage recurs", func(l *lab) {
		for i, recurred := range []bool{false, true, false} {
			l.write(pgtest.GarbagePage())
			l.complaints <- victim
			if s := l.after(3*time.Second, true, 1); s.Recurred != recurred {
				l.t.Errorf("copy %d: %+v", i, s)
			}
			l.Order(agent.ScrubOrder{Run: true, Pass: uint64(i + 1), Copy: uint64(i + 1), Repair: i == 0})
			l.after(2*time.Second, true, 0)
		}
	})
	inLab(t, "an inquiry", func(l *lab) {
		l.write(pgtest.GarbagePage())
		l.Inquire(cluster.PageInquiry{ID: 7, Pages: cluster.Pages{{File: victim.File}, victim}})
		if l.after(time.Second, false, 1); l.Answer().ID != 7 || !slices.Equal(l.Answer().Pages, cluster.Pages{victim}) {
			l.t.Error(l.Answer())
		}
	})
	inLab(t, "a scrub that fails does not end", func(l *lab) {
		os.Symlink("17.1", l.dir+"/base/5/17.1")
		l.Order(agent.ScrubOrder{Run: true, Pass: 1})
		if s := l.after(2*time.Minute, true, 0); !strings.Contains(s.Failure, "17.1") {
			l.t.Errorf("%+v", s)
		}
		os.Remove(l.dir + "/base/5/17.1")
		l.after(2*time.Minute, false, 0)
	})
}

// TestNoFalseAlarm covers PROTOCOL 24.2.
func TestNoFalseAlarm(t *testing.T) {
	inLab(t, "a torn page that replay has restored in a buffer", func(l *lab) {
		l.write(pgtest.GarbagePage())
		l.dirty.Store(true)
		l.lagging.Store(true)
		l.Order(agent.ScrubOrder{Run: true, Pass: 1})
		if !l.after(10*time.Minute, true, 0).Suspects {
			l.t.Error("it asks for no checkpoint")
		}
		l.lagging.Store(false)
		l.after(time.Minute, false, 0)
	})
	inLab(t, "a file of no relation", func(l *lab) {
		l.write(pgtest.GarbagePage())
		l.orphaned.Store(true)
		l.Order(agent.ScrubOrder{Run: true, Pass: 1})
		l.after(2*time.Minute, false, 0)
	})
	inLab(t, "data that is being replaced", func(l *lab) {
		l.write(pgtest.GarbagePage())
		l.Order(agent.ScrubOrder{Pass: 1})
		l.after(time.Hour, true, 0)
	})
	inLab(t, "forged complaints", func(l *lab) {
		l.complaints <- victim
		l.after(time.Second, true, 0)
		l.complaints <- victim
		if l.after(2*time.Minute, false, 0); l.checkpoints.Load() != 0 {
			l.t.Error("they cause checkpoints")
		}
	})
}
