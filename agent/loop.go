// SPDX-License-Identifier: Apache-2.0

package agent

// A Machine does no I/O, reads no clock and is not safe for concurrent use. The Loop joins it to the real process. One
// goroutine takes the events from a queue, steps the machine, and hands each action to the Shell. Whatever can block runs
// on a goroutine of its own and posts its result as an event, so a hanging disk or query never delays the lease.
//
// The simulator has a shell of its own, and does not use this file. So nothing here makes a decision.

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// Shell carries out the actions of a machine in the real world. Its methods must not block, except Work and
// SavePromise, which the loop calls on goroutines of their own.
type Shell interface {
	Send(to cluster.Incarnation, env cluster.Envelope, later bool)
	Propose(c cluster.Command)
	ProposeConf(c cluster.MemberChange)
	Transfer(to cluster.Incarnation)
	ForgetLeader(campaign bool)
	SavePromise(e cluster.Epoch) error
	Work(ctx context.Context, t Task, progress func(note string)) (Result, error)
	Deadline(at time.Duration)
	Answer(r cluster.Response)
	// Recover makes a state durable with which the next start begins a new cluster, answers, and ends PID 1.
	Recover(s *cluster.State, r cluster.Response)
	// Calm is called when one CPU begins or ceases to be enough: while the machine is idle, or gets less than that.
	Calm(yes bool)
	// Service is called when what this node does for clients changes.
	Service(now view.Service)
	// Fatal is called when PID 1 must end at once (PROTOCOL 4.9).
	Fatal(err error)
}

// LoopOptions configure a Loop.
type LoopOptions struct {
	Machine Options
	Shell   Shell
	Clock   func() time.Duration // CLOCK_BOOTTIME
	Beat    <-chan struct{}      // a value each Beat, or at the pace that Paced was told last
	Paced   func(Pace)           // called when the pace changes; may be nil
	Log     *slog.Logger
	Decided func(cluster.RuleID) // called for each new decision; may be nil

	// BackupAdvanced gets a value, if it has room, when a base backup is ready for its next step. It may be nil.
	BackupAdvanced chan<- struct{}
	// Scrub must not block. Only a shell that posts ScrubSeen needs it.
	Scrub func(ScrubOrder)
}

// A machine is stepped at each Beat, or as its Pace says. During a change it is stepped after a BusyTick, at first: see
// NextTick.
const (
	Beat     = 50 * time.Millisecond
	BusyTick = 4 * time.Millisecond
)

const eventQueue = 4096

// Loop runs a Machine. One goroutine steps it, and each task has one of its own.
type Loop struct {
	opt     LoopOptions
	events  chan Event
	queries chan func(*Machine)
	done    chan struct{} // closed when Run returns

	// Only Run's goroutine uses the rest.
	m      *Machine
	cancel map[uint64]context.CancelFunc // of each task whose Done has not been handled yet

	// What was last reported, so that only changes are.
	calm    bool
	pace    Pace
	backup  backupStage
	service view.Service
}

// NewLoop makes a loop. Run runs it.
func NewLoop(opt LoopOptions) *Loop {
	opt.Machine.Start = opt.Clock()
	return &Loop{
		opt: opt, m: New(opt.Machine), events: make(chan Event, eventQueue), queries: make(chan func(*Machine)),
		cancel: map[uint64]context.CancelFunc{}, done: make(chan struct{}), pace: Pace{Beat: Beat},
	}
}

// Post hands an event to the loop. It waits when the queue is full, and drops the event once the loop has ended.
func (l *Loop) Post(e Event) {
	select {
	case l.events <- e:
	case <-l.done:
	}
}

// Query runs f on the loop's goroutine, between two steps. f must only read. What it reads is as of now, even if this
// process was frozen until now.
func (l *Loop) Query(ctx context.Context, f func(*Machine)) error {
	ran := make(chan struct{})
	select {
	case l.queries <- func(m *Machine) { f(m); close(ran) }:
	case <-l.done:
		return errEnded
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-ran:
		return nil
	case <-l.done:
		return errEnded
	}
}

var errEnded = errors.New("the agent has stopped")

// Run steps the machine until it exits on purpose, and returns the exit code.
func (l *Loop) Run(ctx context.Context) int {
	defer close(l.done)
	ctx, stop := context.WithCancel(ctx) // ends the tasks that are still running
	defer stop()
	timer := time.NewTimer(BusyTick) // for the ticks between two beats
	defer timer.Stop()
	steppedAt := l.opt.Machine.Start
	for {
		var e Event
		var query func(*Machine)
		select {
		case e = <-l.events:
		case query = <-l.queries:
			if isCurrent := l.opt.Clock() <= steppedAt+2*Beat; isCurrent {
				query(l.m)
				continue
			}
			e = Tick{} // the machine's time is old, and its lease may have ended since: a step comes first
		case <-timer.C:
			e = Tick{}
		case <-l.opt.Beat:
			e = Tick{Beat: true}
		}
		if d, ok := e.(Done); ok {
			delete(l.cancel, d.ID)
		}

		now := l.opt.Clock()
		gap := now - steppedAt
		steppedAt = now
		for _, a := range l.m.StepAfter(now, gap, e) {
			if x, ok := a.(Exit); ok {
				return x.Code
			}
			l.execute(ctx, a)
		}
		if query != nil {
			query(l.m)
		}

		l.reportCalm()
		l.reportPace()
		l.reportBackup()
		l.reportService()
		if needed, after := l.m.NextTick(); needed {
			timer.Reset(after)
		} else {
			timer.Stop()
		}
	}
}

// reportCalm tells the shell when one CPU begins or ceases to be enough.
func (l *Loop) reportCalm() {
	// A starving node gets so little CPU that its own periodic work would crowd out Postgres.
	if now := l.m.Idle() || l.m.starving(); now != l.calm {
		l.calm = now
		l.opt.Shell.Calm(now)
	}
}

// reportService tells the shell when what this node does for clients has changed.
func (l *Loop) reportService() {
	if now := l.m.Service(); now != l.service {
		l.service = now
		l.opt.Shell.Service(now)
	}
}

// reportPace reports the pace if it has changed.
func (l *Loop) reportPace() {
	now := l.m.Pace()
	if now != l.pace && l.opt.Paced != nil {
		l.opt.Paced(now)
	}
	l.pace = now
}

// reportBackup signals that a base backup is ready for its next step. It never waits for the receiver.
func (l *Loop) reportBackup() {
	if now := l.m.backups.stage(); now != l.backup {
		l.backup = now
		select {
		case l.opt.BackupAdvanced <- struct{}{}:
		default:
		}
	}
}

// execute carries out an action without blocking.
func (l *Loop) execute(ctx context.Context, a Action) {
	sh := l.opt.Shell
	switch a := a.(type) {
	case Send:
		sh.Send(a.To, a.Env, a.Later)
	case Propose:
		sh.Propose(a.Command)
	case ProposeConf:
		sh.ProposeConf(a.Change)
	case Transfer:
		sh.Transfer(a.To)
	case ForgetLeader:
		sh.ForgetLeader(a.Campaign)
	case SavePromise:
		go l.savePromise(a.Epoch)
	case Run:
		l.start(ctx, a.Task)
	case Cancel:
		if c := l.cancel[a.ID]; c != nil {
			c()
		}
	case Deadline:
		sh.Deadline(a.At)
	case Answer:
		sh.Answer(a.Response)
	case Recover:
		sh.Recover(a.State, a.Response)
	case ScrubOrder:
		l.opt.Scrub(a)
	case Log:
		l.log(a)
	case Exit: // handled by Run
	}
}

// savePromise makes a promise durable. A failure ends PID 1, because a repeated fsync could falsely succeed.
func (l *Loop) savePromise(e cluster.Epoch) {
	if err := l.opt.Shell.SavePromise(e); err != nil {
		l.opt.Shell.Fatal(err)
		return
	}
	l.Post(PromiseSaved{Epoch: e})
}

// start runs a task on a goroutine of its own, until its limit. It ends with exactly one Done.
func (l *Loop) start(ctx context.Context, t Task) {
	ctx, cancel := context.WithTimeout(ctx, t.Limit)
	l.cancel[t.ID] = cancel
	go func() {
		defer cancel()
		r, err := l.opt.Shell.Work(ctx, t, func(note string) { l.Post(Progress{ID: t.ID, Note: note}) })
		l.Post(Done{ID: t.ID, Err: err, Result: r})
	}()
}

// log writes a line, and counts it if it is a decision.
func (l *Loop) log(a Log) {
	if a.Decision && l.opt.Decided != nil {
		l.opt.Decided(a.Rule)
	}
	attrs := []slog.Attr{slog.Uint64("epoch", uint64(a.Epoch))}
	if a.Rule != "" {
		attrs = append(attrs, slog.String("rule", string(a.Rule)))
	}
	if a.Reason != "" {
		attrs = append(attrs, slog.String("reason", a.Reason))
	}
	//nolint:sloglint // messages for operators contain node names
	l.opt.Log.LogAttrs(context.Background(), a.Level, a.Msg, attrs...)
}
