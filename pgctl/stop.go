// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/replication/slots"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// In a switchover, the time from the stop of the primary to the promotion is an outage. And the next primary must have
// all WAL up to the shutdown checkpoint, or the old one could not follow it without a rewind. But a fast shutdown waits
// for every WAL sender, including those whose client does not answer. So Stop terminates all but the ones that matter:
//
//   - kept: those of the standbys that must get the shutdown checkpoint. Stop waits for them.
//   - unawaited: those of others that should get it, such as a standby cluster at another site. They get a moment more.
//   - consumers: those of logical slots, for as long as the caller allows.
//
// A shutdown that takes too long is ended by killing every process, unless it still advances, that is, processes exit
// or the checkpoint proceeds.

// StopSpec holds the parameters of Stop.
type StopSpec struct {
	KeepSlots []string      // the slots whose WAL senders still send the shutdown record; see Stop
	Unawaited []string      // further slots whose WAL senders may send it, but are not waited for
	Patience  time.Duration // duration of a smart shutdown before the fast one
	Timeout   time.Duration // after this every process is killed; default 2 s
	Idle      time.Duration // but not while the shutdown has advanced within this time,
	Longest   time.Duration // up to this in all

	Consumers time.Duration // how long those of logical slots may take to confirm the last changes

	HoldersLast bool // no session may get an advisory lock that another loses by this stop; see stop_locks.go

	// With so many sessions, all idle, and one slot to keep, Postgres is suspended, and is killed without a shutdown
	// once that standby has all WAL (PROTOCOL 10.1.i). Zero: never.
	IdleSessions uint64
	Continue     func() error // lets suspended processes run again if that fails
}

// exceeded reports whether a shutdown is to be ended that has taken this long, and has not advanced for idle.
func (s StopSpec) exceeded(taken, idle time.Duration) bool {
	return taken >= s.Timeout+s.Consumers && (idle >= s.Idle || taken >= s.Longest)
}

// Stopped is the result of a stop.
type Stopped struct {
	Clean       bool             // pg_control reports "shut down", and nothing was killed
	ShutdownEnd cluster.LSN      // end of the shutdown record, when clean and on a primary
	Timeline    cluster.Timeline // of that record
	Sent        cluster.Position // after a kill for IdleSessions: the end of WAL, which the kept slot's standby has too
	HoldersLast bool             // StopSpec.HoldersLast is met
}

// Stop performs a fast shutdown. If that times out, every process is killed and Clean is false.
//
// With KeepSlots, Stop returns as soon as pg_control reports "shut down" and the WAL senders of those slots have
// exited, which they do once their standbys have the shutdown checkpoint. No commit can follow that record, because all
// sessions end before it. The postmaster may still be exiting then, and counts as running until it is gone.
func (p *Postgres) Stop(ctx context.Context, spec StopSpec) (Stopped, error) {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	if spec.Timeout == 0 {
		spec.Timeout = 2 * time.Second
	}
	s := p.supervisor.requestStop()
	if s == nil {
		return p.stoppedState(true)
	}
	// Meanwhile the filter of the server log takes terminations for our doing.
	defer p.ending.Open()()
	if spec.Patience > 0 {
		if err := p.smartShutdown(ctx, s, spec.Patience); err != nil {
			return Stopped{}, fmt.Errorf("stop postgres: %w", err)
		}
		ctx = context.WithoutCancel(ctx)
	}
	var keep []int
	for _, slot := range spec.KeepSlots {
		keep = append(keep, p.senderPID(ctx, slot))
	}
	if spec.IdleSessions > 0 && len(keep) == 1 {
		if end, killed := stopIfIdle(ctx, p, s, keep[0], spec); end.LSN != 0 {
			return Stopped{Sent: end, HoldersLast: spec.HoldersLast}, nil // a killed backend releases nothing
		} else if killed {
			return p.stopByForce(ctx)
		}
	}
	var unawaited []int // WAL senders that may send the shutdown record, but do not delay the stop for long
	if keep == nil {    // after a switchover they get the rest from the next primary
		unawaited = p.followerSenders(ctx)
	}
	for _, slot := range spec.Unawaited {
		unawaited = append(unawaited, p.senderPID(ctx, slot))
	}
	var consumers []int
	if spec.Consumers > 0 {
		for _, slot := range slots.LogicalOnDisk(p.opt.DataDir) {
			consumers = append(consumers, p.senderPID(ctx, slot))
		}
	}
	holdersLast := spec.HoldersLast && p.endCompetitors(ctx, spec.Timeout)
	if err := s.child.Signal(syscall.SIGINT); err != nil {
		return Stopped{}, fmt.Errorf("stop postgres: %w", err)
	}
	if err := p.awaitShutdown(ctx, s, keep, unawaited, consumers, spec); err != nil {
		return p.stopByForce(ctx)
	}
	stopped, err := p.stoppedState(true)
	stopped.HoldersLast = holdersLast
	return stopped, err
}

func (p *Postgres) stopByForce(ctx context.Context) (Stopped, error) {
	if err := p.Kill(); err != nil {
		return Stopped{}, fmt.Errorf("stop postgres: %w", err)
	}
	if err := p.Gone(ctx); err != nil {
		return Stopped{}, fmt.Errorf("stop postgres: %w", err)
	}
	return p.stoppedState(false)
}

// awaitShutdown waits for the end of a fast shutdown, within the limits of spec.
func (p *Postgres) awaitShutdown(ctx context.Context, s *server, keep, unawaited, consumers []int, spec StopSpec) error {
	processes := procfs.NewReader()
	var watch procfs.ShutdownWatch
	var lastScan, advanced, unwritten time.Time
	began := time.Now()
	return poll.Until(ctx, stopPoll, func() (bool, error) {
		select {
		case <-s.child.Ended():
			return true, nil
		default:
		}
		if len(keep) > 0 && p.shutdownRecordSent(keep) {
			return true, nil
		}
		if time.Since(lastScan) < sendersPoll {
			return false, nil
		}
		children, err := processes.Children(s.child.Pid())
		if err != nil {
			return false, fmt.Errorf("list the processes of postgres: %w", err)
		}
		// The time of the unawaited senders begins when the shutdown checkpoint is written.
		if len(unawaited) > 0 && !p.shutdownRecordSent(nil) {
			unwritten = time.Now()
		} else if time.Since(unwritten) > followerGrace {
			unawaited = nil
		}
		if time.Since(began) > spec.Consumers {
			consumers = nil
		}
		terminateSendersExcept(processes, children, slices.Concat(keep, unawaited, consumers)) // a standby that does not answer would delay the stop by wal_sender_timeout
		lastScan = time.Now()
		if watch.Advances(children) {
			advanced = lastScan
		}
		if spec.exceeded(lastScan.Sub(began), lastScan.Sub(advanced)) {
			return false, context.DeadlineExceeded
		}
		return false, nil
	})
}

// smartShutdown begins a smart shutdown and waits a limited time for the clients to disconnect. Our own sessions are
// closed first, because Postgres would wait for them too.
func (p *Postgres) smartShutdown(ctx context.Context, s *server, timeout time.Duration) error {
	if err := s.child.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	pooled := p.sessions.takeAll()
	closeSessions(pooled)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	select {
	case <-s.child.Done():
	case <-ctx.Done():
	}
	return nil
}

// shutdownRecordSent reports whether the shutdown checkpoint is written and the given WAL senders have exited.
func (p *Postgres) shutdownRecordSent(senders []int) bool {
	c, err := wal.ReadControl(p.opt.DataDir)
	if err != nil || c.State != wal.StateShutDown {
		return false
	}
	return !slices.ContainsFunc(senders, func(pid int) bool { return pid != 0 && syscall.Kill(pid, 0) != syscall.ESRCH })
}

// terminateSendersExcept terminates the postmaster's WAL senders, except those in keep. It finds them by process title,
// because no session can be opened during a shutdown.
func terminateSendersExcept(r *procfs.Reader, children []procfs.Process, keep []int) {
	for _, c := range children {
		if !slices.Contains(keep, c.PID) && !c.Dead() && procfs.Classify(c.Title) == procfs.KindSender {
			_ = r.Signal(c, syscall.SIGTERM)
		}
	}
}

// awaitPreviousExit waits for an earlier server whose stop was requested and that is still shutting down.
func (p *Postgres) awaitPreviousExit(ctx context.Context) error {
	// These were killed without a shutdown, for StopSpec.IdleSessions, and may still hold the shared memory.
	if p.supervisor.exiting != nil {
		if err := awaitExit(ctx, p.supervisor.exiting); err != nil {
			return fmt.Errorf("the previous server's processes have not exited: %w", err)
		}
		p.supervisor.exiting = nil
	}
	s, _, stopRequested := p.supervisor.state()
	if !stopRequested {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, previousExitWait)
	defer cancel()
	select {
	case <-s.unregistered:
		return nil
	case <-ctx.Done():
		return errors.Join(fmt.Errorf("the previous postmaster has not exited: %w", ctx.Err()), p.Kill())
	}
}

// stoppedState reads from pg_control how the last server stopped.
func (p *Postgres) stoppedState(graceful bool) (Stopped, error) {
	c, err := wal.ReadControl(p.opt.DataDir)
	if err != nil {
		return Stopped{}, fmt.Errorf("read the state of the stopped server: %w", err)
	}
	s := Stopped{Clean: graceful && (c.State == wal.StateShutDown || c.State == wal.StateShutDownInRecovery)}
	if s.Clean && c.State == wal.StateShutDown {
		if s.ShutdownEnd, err = p.recordEnd(c, c.Checkpoint); err != nil {
			return s, fmt.Errorf("read the state of the stopped server: %w", err)
		}
		s.Timeline = c.CheckpointTimeline
	}
	return s, nil
}

// recordEnd is the end of the WAL record at lsn: its aligned length plus the headers of the pages that it crosses.
func (p *Postgres) recordEnd(c wal.Control, lsn cluster.LSN) (cluster.LSN, error) {
	f, err := os.Open(filepath.Join(p.dir.WALDir(), wal.SegmentName(c.CheckpointTimeline, lsn, c.WALSegmentSize)))
	if err != nil {
		return 0, err
	}
	defer f.Close()
	var b [4]byte
	if _, err := f.ReadAt(b[:], int64(uint64(lsn)%uint64(c.WALSegmentSize))); err != nil {
		return 0, err
	}
	const short, long, align = 24, 40, 8 // sizes of the page headers
	page := uint64(c.WALBlockSize)
	at, left := uint64(lsn), (uint64(binary.LittleEndian.Uint32(b[:]))+align-1)&^(align-1)
	for left > page-at%page {
		left -= page - at%page
		at += page - at%page
		if at%uint64(c.WALSegmentSize) == 0 {
			at += long
		} else {
			at += short
		}
	}
	return cluster.LSN(at + left), nil
}

// externalShutdownLimit bounds a shutdown that somebody else has requested. While it lasts, no client can connect and
// no failover begins.
const externalShutdownLimit = 3 * time.Second

// escalateShutdown turns a shutdown that somebody else has requested into a fast one, then into an immediate one. A
// smart shutdown would wait forever for our own sessions, and a fast one may for a logical WAL sender (PROTOCOL 5.1.b).
func (v *supervisor) escalateShutdown() {
	s, started, _ := v.state()
	if !started || !datadir.Stopping(s.dataDir, s.child.Pid()) {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	s.stoppingSince.CompareAndSwap(nil, new(time.Now()))
	signal := syscall.SIGINT
	if time.Since(*s.stoppingSince.Load()) > externalShutdownLimit {
		signal = syscall.SIGQUIT
	}
	if !s.stopRequested {
		_ = s.child.Signal(signal) // it may have exited meanwhile
	}
}

// Kill kills every Postgres process. It does not wait for them to exit: see Gone.
func (p *Postgres) Kill() error {
	p.supervisor.kills.Add(1)
	p.supervisor.requestStop()
	return p.opt.Children.KillAll()
}

// Gone returns when no process of Postgres is left.
func (p *Postgres) Gone(ctx context.Context) error {
	s := p.supervisor.current()
	if err := p.opt.Children.Gone(ctx); err != nil {
		return err
	}
	if s == nil {
		return nil
	}
	if _, err := s.child.Wait(ctx); err != nil {
		return err
	}
	return poll.Until(ctx, time.Millisecond, func() (bool, error) { // until watchExit has noticed it too
		return p.supervisor.current() != s, nil
	})
}
