// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/data/tablespace"
)

// The agent, the state machine that decides what this node does, performs no I/O. The loops in this file poll the local
// Postgres, the free disk space and the tablespaces for it, and post what they see as events. The absence of an answer
// is reported too, because a primary that hangs has to be replaced.

// observe polls Postgres and reports its status to the agent.
func (s *localServer) observe(ctx context.Context, ticks <-chan struct{}) {
	var k pollState
	for ctx.Err() == nil {
		var on bool
		every := agent.Beat
		if err := s.n.loop.Query(ctx, func(m *agent.Machine) {
			if w, e := m.PollInterval(); w {
				on, every = w, e
			}
		}); err != nil {
			return
		}
		if on {
			s.observeOnce(ctx, &k)
		} else {
			// The agent wants no polls. fresh reports checks that have had no result for long, and this is no such
			// case.
			k.unresponsive, k.absent = 0, 0
			s.n.fresh.poll.reset()
		}
		if !s.n.awaitNextPoll(ctx, ticks, every) {
			return
		}
	}
}

// awaitNextPoll waits for the given time. The long wait of an unused Postgres ends when anything happens. ticks come
// once in each beat, which is longer (SlowBeat) on an idle node.
func (n *node) awaitNextPoll(ctx context.Context, ticks <-chan struct{}, every time.Duration) bool {
	due := Now() + every
	if !n.unused.Load() {
		return awaitTicks(ctx, ticks, due)
	}
	for awaitTicks(ctx, ticks, 0) {
		if !n.unused.Load() || Now() >= due-agent.SlowBeat/2 {
			return true
		}
	}
	return false
}

// absentPolls is after how many consecutive polls without a running Postgres the agent is told so.
const absentPolls = 20

// A poll that times out loses its session, and the next one must log in too. With a fixed timeout, a Postgres that is
// only slow would never answer again. The timeouts of the first four add up to the 10 s of PROTOCOL 5.1.e.
const (
	pollTimeout  = time.Second
	maxPollExtra = 3 * time.Second
)

// adapt sets the timeout of the next poll, within the bounds above: a second more after a timeout, and otherwise four
// times what the last one took.
func (k *pollState) adapt(took time.Duration, timedOut bool) {
	if timedOut {
		k.extra = min(k.extra+pollTimeout, maxPollExtra)
		return
	}
	k.extra = min(max(0, 4*took-pollTimeout), maxPollExtra)
}

// pollState is what observe remembers between polls.
type pollState struct {
	stall        commitStall
	unresponsive time.Duration // how long Postgres has not answered
	extra        time.Duration // how much longer than pollTimeout the next poll may take
	absent       int           // consecutive polls that found no Postgres
	lastPIDCheck time.Duration // last check for a foreign postmaster

	lastCancelLog time.Duration // last warning about a cancelled wait
	rogueSenders  []int         // PIDs at the last poll
}

// syncStandbysNeeded is how many standbys must have a commit on disk.
func (n *node) syncStandbysNeeded() int {
	s := n.fsm.State()
	if s == nil {
		return 0
	}
	d, _ := s.ListedD() // as synchronous_standby_names must have it
	return d.K
}

// observeOnce polls Postgres, and posts either its status or for how long it has not answered.
func (s *localServer) observeOnce(ctx context.Context, k *pollState) {
	// The doubt is extra time for a node that has itself been running late.
	ctx, cancel := context.WithTimeout(ctx, pollTimeout+k.extra+s.n.currentDoubt())
	defer cancel()
	from := Now()
	st, err := s.pg.Observe(ctx)
	k.adapt(Now()-from, ctx.Err() != nil && !errors.Is(err, pgctl.ErrTemplateBusy))
	// A server that refuses a login for lack of connections has answered, so it does not hang.
	if errors.Is(err, pgctl.ErrFull) && k.unresponsive != 0 {
		k.unresponsive = 0
		s.n.loop.Post(agent.Unanswered{})
	}
	k.absent++
	if !errors.Is(err, pgctl.ErrNotRunning) {
		k.absent = 0
	}
	if k.absent > 0 && k.absent%absentPolls == 0 { // its exit is reported elsewhere, unless it came just as a task ended
		s.n.loop.Post(agent.PostgresAbsent{})
	}
	if err != nil {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) && !errors.Is(err, pgctl.ErrTemplateBusy) {
			k.unresponsive += Now() - from
			s.n.loop.Post(agent.Unanswered{For: k.unresponsive, Hung: min(k.unresponsive, s.pg.DiskWait())})
		}
		return
	}
	k.unresponsive = 0
	if now := Now(); now > k.lastPIDCheck+time.Second {
		k.lastPIDCheck = now
		if s.pg.KillIfForeignPostmaster() {
			s.n.log.Error("another server was started on this node's volume: postgres is stopped here immediately. Stop that container. What it wrote is only on this volume: save that, and then move the volume aside")
			return
		}
	}
	f := agent.Facts{
		Running: true, ReadWrite: !st.InRecovery, Replay: st.Replay, Backlog: st.Backlog, Paused: st.Paused,
		Hung: st.Hung, Shut: st.Shut, Sessions: st.Sessions, NextXID: st.NextXID, Committing: st.SyncWaiting > 0 || st.WritingWAL,
	}
	f.Image, f.Data = s.pg.Majors()
	if st.InRecovery {
		f.Streaming = st.Receiver.State == "streaming"
		f.WantsWAL = st.WantsWAL()
		f.Position = cluster.Position{Timeline: max(st.Timeline, st.Receiver.Timeline), LSN: max(st.Replay, st.Receive)}
	} else {
		f.Position = cluster.Position{Timeline: st.Timeline, LSN: st.Flush}
	}
	senders := s.memberSenders(ctx, k, st.Senders)
	for _, x := range senders {
		f.Senders = append(f.Senders, cluster.Sender{App: x.App, Flush: x.Flush, Replay: x.Replay, State: x.State, Sync: x.SyncState})
	}
	if st.InRecovery {
		k.stall = commitStall{}
	} else {
		// Stuck is for how long commits have waited for standbys without progress.
		f.Stuck = k.stall.update(Now(), st.SyncWaiting, s.n.syncStandbysNeeded(), senders, st.Flush)
		f.Cancelled, f.CancelledBy = st.Cancelled, st.CancelledBy
		if st.Cancelled > 0 {
			s.n.gateways.Expose() // the client may have passed the gateways by
			level := slog.LevelDebug
			// While commits wait, many clients may give up.
			if now := Now(); k.lastCancelLog == 0 || now-k.lastCancelLog > time.Minute {
				level, k.lastCancelLog = slog.LevelWarn, now
			}
			s.n.log.Log(ctx, level, "a client cancelled its commit while it waited for another node: it was told that it is committed, and a failover may lose it",
				"count", st.Cancelled, "client", st.CancelledBy)
			s.n.counters.CancelledWaits(st.Cancelled)
		}
	}
	s.n.fresh.poll.reset()
	s.n.loop.Post(agent.Observed{PG: f})
}

// memberSenders returns the WAL senders that serve members. It terminates rogue ones, which acknowledge commits under a
// member's name (PROTOCOL 3.1.f).
func (s *localServer) memberSenders(ctx context.Context, k *pollState, senders []pgctl.Sender) (ours []pgctl.Sender) {
	var found []int
	for _, x := range senders {
		if !x.IsRogue(s.n.opt.Postgres.ReplUser) {
			ours = append(ours, x)
			continue
		}
		found = append(found, x.Pid)
		if !slices.Contains(k.rogueSenders, x.Pid) {
			s.n.log.Warn("terminating a wal sender: it acknowledges commits under the name of a member, for a role that is not the members'. "+
				"Take REPLICATION from that role",
				"role", x.User, "address", x.Addr, "name", x.App)
			s.n.counters.RogueSender()
		}
	}
	k.rogueSenders = found
	if len(found) > 0 {
		if err := s.pg.TerminateRogueSenders(ctx); err != nil {
			s.n.log.Warn("rogue wal senders could not be terminated", "err", err)
		}
	}
	return ours
}

// watchSpace reports the free space on the WAL's file system to the agent.
func (s *localServer) watchSpace(ctx context.Context) {
	failed := ""
	for ctx.Err() == nil {
		space, err := s.pg.Space()
		switch {
		case err != nil && err.Error() != failed:
			failed = err.Error()
			s.n.log.Warn("disk space is not known", "err", err)
		case err == nil:
			failed = ""
		}
		s.n.loop.Post(agent.SpaceSeen{Space: space}) // after an error space is empty, because old figures would mislead
		select {
		case <-ctx.Done():
		case <-s.n.pulse.After(space.PollInterval()):
		}
	}
}

// watchTablespaces reports problems with tablespace directories to the agent: when they change, and repeatedly while
// they make this node unfit.
func (s *localServer) watchTablespaces(ctx context.Context) {
	var last agent.TablespacesSeen
	failed := ""
	s.pg.WatchTablespaces(ctx, func(seen tablespace.Inspection, err error) {
		if err != nil {
			if err.Error() != failed {
				failed = err.Error()
				s.n.log.Warn("tablespaces are not known", "err", err)
			}
			return
		}
		failed = ""
		if e := agent.TablespacesSeen(seen); e != last || e.Unfit {
			last = e
			s.n.loop.Post(e)
		}
	})
}
