// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/pages"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// In a switchover the primary stops, and a chosen standby, the target, takes over. A clean shutdown ensures that the
// target has all WAL, but waits for every backend to exit, which with many sessions dominates the outage. If they are
// all idle, the same can be proved without a shutdown:
//
//  1. Checkpoint, which also flushes all WAL.
//  2. Suspend every process with SIGSTOP, except one session of ours and the target's WAL sender.
//  3. Check again that no session is at work, and wait until the target has flushed all WAL that was ever inserted.
//  4. Kill Postgres. If the proof fails, continue it instead, and the caller shuts it down as usual.

const lowestPriority = 19

// idleSQL counts the clients' sessions, and what only a shutdown would finish: their work, and WAL to be archived.
const idleSQL = `SELECT count(*), count(*) FILTER (WHERE (state, wait_event) IS DISTINCT FROM ('idle', 'ClientRead'))
		+ (SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready' AND current_setting('archive_mode') <> 'off')
	FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend' AND usesysid IS DISTINCT FROM '` + conf.LocalRole + `'::regrole`

// idleStop ends a primary whose many sessions are idle, without waiting for each to exit (PROTOCOL 10.1.i).
type idleStop struct {
	server    *server
	session   *session
	sender    int              // the PID of the target's WAL sender
	children  []procfs.Process // of the postmaster
	fewest    uint64           // sessions
	suspended bool
}

var errFewSessions = errors.New("there are few sessions")

// stopIfIdle reports whether it has killed Postgres. Otherwise Postgres runs as before. The caller holds lifecycleMu.
func stopIfIdle(ctx context.Context, p *Postgres, s *server, sender int, spec StopSpec) (end cluster.Position, killed bool) {
	stop := idleStop{server: s, sender: sender, fewest: spec.IdleSessions}
	limited, cancel := context.WithTimeout(ctx, spec.Timeout)
	defer cancel()
	var err error
	if stop.session, err = p.acquireSession(limited, forUrgent); err != nil {
		return end, false
	}
	defer p.sessions.release(forUrgent, stop.session)
	if stop.session.lock(limited) != nil { // nobody else may write through it after the proof
		return end, false
	}
	defer stop.session.unlock()
	sent, err := stop.prove(limited, spec.Timeout/4)
	if err != nil {
		if stop.suspended {
			err = errors.Join(err, spec.Continue())
		}
		if !errors.Is(err, errFewSessions) {
			p.opt.Log.Info("the switchover waits for each session to exit", "reason", err.Error())
		}
		return end, false
	}
	stop.kill()
	// The next start waits until these have exited.
	p.supervisor.exiting = stop.children
	p.opt.Log.Info("postgres is ended without a shutdown: its sessions are idle, and the target has all its WAL", "lsn", sent.String())
	// The watchdog, which suspends and continues Postgres by the primary's lease, may have continued it after the
	// proof. So the position counts only if the files end there too.
	if found, _, err := wal.EndOfDirectory(s.dataDir); err == nil && found.LSN == sent {
		end = found.Position
	}
	return end, true
}

// prove suspends Postgres, and returns the end of its WAL once the target has that.
func (i *idleStop) prove(ctx context.Context, suspension time.Duration) (sent cluster.LSN, err error) {
	if err := i.checkIdle(ctx); err != nil {
		return 0, err
	}
	if pages.MayHaveUnlogged(i.server.dataDir) {
		return 0, errors.New("unlogged tables need the shutdown")
	}
	positions := fmt.Sprintf("SELECT pg_current_wal_insert_lsn(), pg_current_wal_flush_lsn(), flush_lsn FROM pg_stat_get_wal_senders() WHERE pid = %d", i.sender)
	if _, err := i.lastRow(ctx, positions+"; CHECKPOINT; SELECT"); err != nil { // loads the caches, and flushes asynchronous commits
		return 0, err
	}
	if err := i.suspend(); err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, suspension) // a suspended process may hold a lock that the proof needs
	defer cancel()
	if err := i.checkIdle(ctx); err != nil {
		return 0, err
	}
	err = poll.Until(ctx, stopPoll, func() (bool, error) {
		at, err := i.lastRow(ctx, positions)
		if err != nil {
			return false, err
		}
		sent = parseLSN(at[2])
		if at[0] != at[1] {
			return false, errors.New("WAL was written after the checkpoint")
		}
		return sent == parseLSN(at[0]), nil
	})
	return sent, err
}

func (i *idleStop) lastRow(ctx context.Context, sql string) ([]string, error) {
	out, err := i.session.rows(i.session.conn.Exec(ctx, sql).ReadAll())
	if err != nil {
		return nil, err
	}
	if rows := lastResult(out); len(rows) == 1 {
		return rows[0], nil
	}
	return nil, errors.New("the target's WAL sender has ended")
}

func (i *idleStop) checkIdle(ctx context.Context) error {
	switch counts, err := i.lastRow(ctx, idleSQL); {
	case err != nil:
		return err
	case parseUint(counts[0]) < i.fewest:
		return errFewSessions
	case counts[1] != "0":
		return errors.New("a session is not idle, or WAL waits for the archiver")
	}
	return nil
}

// suspend begins with the postmaster, which then neither forks nor reaps: the list is complete, and no PID is reused.
func (i *idleStop) suspend() error {
	i.suspended = true
	if err := i.server.child.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	all, err := procfs.List()
	i.children = procfs.Descendants(all, i.server.child.Pid())
	for _, c := range i.children {
		if c.PID != i.sender && c.PID != int(i.session.conn.PID()) {
			err = errors.Join(err, syscall.Kill(c.PID, syscall.SIGSTOP))
		}
	}
	return err
}

// kill ignores errors: each process has taken a signal from us, or shares its user with one that has.
func (i *idleStop) kill() {
	for _, c := range i.children {
		_ = syscall.Setpriority(syscall.PRIO_PROCESS, c.PID, lowestPriority) // freeing its memory must not delay the election
		_ = syscall.Kill(c.PID, syscall.SIGKILL)
	}
	_ = i.server.child.Signal(syscall.SIGKILL)
}

// awaitExit waits for killed processes. No postmaster starts while one of them has the shared memory.
func awaitExit(ctx context.Context, killed []procfs.Process) error {
	processes := procfs.NewReader()
	return poll.Until(ctx, sendersPoll, func() (bool, error) { return !slices.ContainsFunc(killed, processes.Alive), nil })
}
