// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/procfs"
)

// Several times a second, a node asks its Postgres for all that its decisions need: its role and WAL positions, its
// standbys, and whether commits are waiting. The same query finds the processes that wait for I/O. A timeout could not
// tell a hung disk from a busy one, and a failover would not help the latter. So those processes are looked up in
// /proc, and hang only if they do not run at all (PROTOCOL 5.1.e).

// Status is what a running Postgres reports about itself.
type Status struct {
	InRecovery bool
	// Timeline is, on a primary, the timeline that it writes. In recovery it is the newest timeline of the last
	// restartpoint and of the minimum recovery point. Replay may already be on a newer one.
	Timeline cluster.Timeline
	Flush    cluster.LSN // on a primary: pg_current_wal_flush_lsn
	Replay   cluster.LSN
	Receive  cluster.LSN // pg_last_wal_receive_lsn: it has no timeline, see Receiver
	Receiver Receiver
	Paused   bool // replay is paused
	Starved  bool // replay waits for more WAL

	Backlog     uint64 // bytes received and not replayed
	NextXID     uint64 // on a primary: the ID after that of the newest finished transaction
	Senders     []Sender
	Sessions    int  // of clients, ours included
	SyncWaiting int  // sessions whose commit waits for standbys
	WritingWAL  bool // a process waits for a write or an fsync of WAL

	Shut        time.Duration // how long the postmaster has hung: sessions continue, but no new one can connect
	Hung        time.Duration // how long the disk has hung; if only tables hang and WAL is written, tableHangGrace less
	Cancelled   int           // synchronous replication waits cancelled since the last Observe, from the server log
	CancelledBy string        // the client of the last one; empty: not known
}

// WantsWAL reports whether a standby has replayed all its WAL and needs a WAL receiver. While replay is paused it
// requests none, even if nothing is left to replay (PROTOCOL 5.5.g). The LSNs alone do not show it: if a stream ended
// in the middle of a record, Replay stays behind Receive.
func (s Status) WantsWAL() bool {
	return s.InRecovery && !s.Paused && (s.Starved || s.Replay >= s.Receive)
}

// Receiver is the row of pg_stat_wal_receiver, which proves what this standby has flushed (PROTOCOL 5.7.c). It is
// zero when there is no WAL receiver.
type Receiver struct {
	State    string
	Timeline cluster.Timeline
	Flushed  cluster.LSN
}

// Sender is a row of pg_stat_replication. Safety must never depend on it, because its LSNs have no timeline: a standby
// that has diverged looks like any other (PROTOCOL 5.7.c).
type Sender struct {
	Pid                   int
	App, State, SyncState string
	Addr, User            string
	Flush, Replay         cluster.LSN
	Write                 cluster.LSN // below Flush while WAL that the standby has is sent again
}

// IsRogue reports whether this WAL sender acknowledges commits like a member, but does not use the replication role
// (PROTOCOL 3.1.f).
func (s Sender) IsRogue(role string) bool { return s.SyncState != "async" && s.User != role }

// observeSQL reads no view that joins pg_authid. A lock on that, as by VACUUM FULL, would make Postgres seem
// unresponsive. Its three statements return the server, its WAL receiver and its WAL senders. The columns of the first
// are 0: in recovery, 1: timeline, 2 to 4: flush, replay and receive LSN, 5: commits that wait, 6: replay is paused,
// 7 and 8: PIDs that wait for I/O on WAL and on tables, 9: replay waits for WAL, 10: some sessions are hidden from us,
// 11: sessions, 12: another session is at work, 13: the next transaction ID.
const observeSQL = `SELECT r, CASE WHEN r THEN
		(SELECT greatest(c.timeline_id, v.min_recovery_end_timeline)
			FROM pg_control_checkpoint() c, pg_control_recovery() v)
		ELSE ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::int END,
	CASE WHEN NOT r THEN pg_current_wal_flush_lsn() END, pg_last_wal_replay_lsn(), pg_last_wal_receive_lsn(),
	sync, r AND pause > 0, wal, concat_ws(' ', tables, array_to_string(pg_blocking_pids(extends), ' ')), starved > 0, hidden > 0, sessions, working > 0,
	CASE WHEN NOT r THEN ` + nextXIDSQL + ` END
	FROM (SELECT CASE WHEN pg_is_in_recovery() THEN true ELSE false END AS r) x,
		(SELECT count(*) FILTER (WHERE wait_event = 'SyncRep') AS sync, count(*) FILTER (WHERE wait_event = 'RecoveryPause') AS pause,
			count(*) FILTER (WHERE wait_event IN ('RecoveryWalStream', 'RecoveryRetrieveRetryInterval')) AS starved,
			string_agg(pid::text, ' ') FILTER (WHERE wait_event_type = 'IO' AND lower(wait_event) IN ('walwrite', 'walsync', 'walinitwrite', 'walinitsync')) AS wal,
			string_agg(pid::text, ' ') FILTER (WHERE wait_event_type = 'IO' AND ` + tableWait + `) AS tables,
			min(pid) FILTER (WHERE wait_event_type = 'Lock' AND wait_event = 'extend') AS extends,
			count(*) FILTER (WHERE backend_type IS NULL AND query = '<insufficient privilege>') AS hidden,
			count(*) FILTER (WHERE backend_type = 'client backend') AS sessions,
			count(*) FILTER (WHERE datid IS NOT NULL AND state IS DISTINCT FROM 'idle' AND pid <> pg_backend_pid()) AS working
			FROM pg_stat_get_activity(NULL)) y;
` + receiverSQL + `;
SELECT pid, application_name, s.state, sync_state, client_addr, pg_get_userbyid(usesysid), flush_lsn, replay_lsn, write_lsn
	FROM pg_stat_get_wal_senders() s JOIN pg_stat_get_activity(NULL) USING (pid) WHERE ` + hasLoggedIn

// hasLoggedIn leaves out a process whose role is not known yet. A transaction reads pg_stat_get_activity only once, and
// from Postgres 18 that has processes in their login too. Such a one may be a synchronous WAL sender a moment later.
const hasLoggedIn = "usesysid IS NOT NULL"

// tableWait matches processes that wait for I/O on tables. The checkpointer and the background writer block nobody. The
// case of the event names differs between versions. Creating a file reports no wait event, so the query also finds the
// holder of a relation extension lock.
const tableWait = `backend_type NOT IN ('checkpointer', 'background writer') AND
	lower(wait_event) IN ('datafileread', 'datafilewrite', 'datafileextend', 'slruread', 'slruwrite', 'slrusync')`

// tableHangGrace is how much longer I/O on tables may hang than I/O on WAL: other sessions can still work meanwhile.
const tableHangGrace = 20 * time.Second

const receiverSQL = "SELECT status, received_tli, flushed_lsn FROM pg_stat_wal_receiver"

// hangDetector times processes that make no progress from one Observe to the next.
type hangDetector struct {
	postmaster, wal, tables, children procfs.HangDetector
	walDevice                         writeQueue
}

// DiskWait returns how long some process of Postgres has waited for a disk without running. It is for a server that
// does not answer Observe, and so cannot say what its processes wait for.
func (p *Postgres) DiskWait() time.Duration {
	all, _ := procfs.List() // it reads no titles, which could block. After an error, the cause stays unknown
	var waiting []int
	for _, child := range procfs.ChildrenOf(all, p.Pid()) {
		if child.State == 'D' {
			waiting = append(waiting, child.PID)
		}
	}
	return p.hangs.children.Poll(0, waiting...)
}

// measure returns Status.Shut and Status.Hung, given the processes that wait for I/O on WAL and on tables.
func (h *hangDetector) measure(postmaster int, walDir string, walEnd cluster.LSN, walWaiters, tableWaiters []int) (shut, hung time.Duration) {
	// Poll returns how long one of the processes has not run. A change of its first argument counts as progress.
	shut = h.postmaster.Poll(0, postmaster)
	h.walDevice.locate(walDir)
	hung = h.wal.Poll(uint64(walEnd), walWaiters...)
	// A device that keeps completing other writes is only busy, and gets more time.
	if hung > 0 && h.walDevice.drains(hung, h.walDevice.completed()) {
		hung -= queuedWALGrace
	}
	return shut, max(0, hung, h.tables.Poll(0, tableWaiters...)-tableHangGrace)
}

// Observe reads the status of a running Postgres in one round trip. It uses a pooled session, so it works when Postgres
// accepts no more connections. Call it several times a second: it also moves our sessions out of databases that
// somebody wants to drop, rename, move or copy (sessiondb.go), and hastens a shutdown that somebody else has begun.
func (p *Postgres) Observe(ctx context.Context) (Status, error) {
	if p.opt.InPlace == nil {
		p.supervisor.escalateShutdown()
	}
	cancelled, pid := p.cancelledWaits() // read first, so that the cancelled commits precede the end of WAL read below
	out, err := p.queryPeriodic(ctx, forMonitoring, splitScript(observeSQL)...)
	p.surveyIfDue(ctx, quietAt(out))
	// A login that waits for a locked database, or finds no free slot, must not be taken for a server that hangs.
	if err != nil && ctx.Err() != nil && p.databases.loginsMayBlock() && p.postmasterResponds(context.WithoutCancel(ctx)) {
		err = ErrTemplateBusy
	}
	if sqlState(err) == codeTooManyConnections {
		err = ErrFull
	}
	if err != nil {
		return Status{}, fmt.Errorf("observe postgres: %w", err)
	}
	if len(out) != 3 || len(out[0]) != 1 {
		return Status{}, fmt.Errorf("observe postgres: %d results", len(out))
	}
	if out[0][0][10] == "t" { // a superuser sees all sessions
		p.renewSessions(ctx)
	}
	s := readStatus(out)
	s.Shut, s.Hung = p.hangs.measure(p.Pid(), p.opt.DataDir+"/pg_wal", max(s.Flush, s.Receive), parsePIDs(out[0][0][7]), parsePIDs(out[0][0][8]))
	s.Cancelled = cancelled
	if cancelled > 0 {
		s.CancelledBy = p.describeSession(ctx, pid)
	}
	if s.Paused {
		if err := p.exitIfLimitsTooLow(ctx); err != nil {
			p.opt.Log.Debug("cannot see why replay is paused", "err", err)
		}
	}
	return s, nil
}

// quietAt returns the WAL position if no other session is in a statement or transaction. Otherwise it returns "".
func quietAt(out [][]row) string {
	if len(out) == 0 || len(out[0]) != 1 || out[0][0][12] != "f" {
		return ""
	}
	return strings.Join(out[0][0][2:5], " ")
}

func readStatus(out [][]row) Status {
	f := out[0][0]
	s := Status{
		InRecovery: f[0] == "t", Timeline: parseTimeline(f[1]), Flush: parseLSN(f[2]), Replay: parseLSN(f[3]), Receive: parseLSN(f[4]),
		SyncWaiting: int(parseUint(f[5])), Paused: f[6] == "t", Starved: f[9] == "t", Sessions: int(parseUint(f[11])),
		NextXID: parseUint(f[13]), WritingWAL: f[7] != "",
	}
	if s.InRecovery && s.Receive > s.Replay {
		s.Backlog = uint64(s.Receive - s.Replay)
	}
	for _, r := range out[1] {
		s.Receiver = readReceiver(r)
	}
	for _, r := range out[2] {
		s.Senders = append(s.Senders, Sender{
			Pid: int(parseUint(r[0])), App: r[1], State: r[2], SyncState: r[3], Addr: r[4], User: r[5], Flush: parseLSN(r[6]), Replay: parseLSN(r[7]),
			Write: parseLSN(r[8]),
		})
	}
	return s
}

func readReceiver(r row) Receiver {
	return Receiver{State: r[0], Timeline: parseTimeline(r[1]), Flushed: parseLSN(r[2])}
}

// parsePIDs parses the first PIDs of a list. A sample is enough: on a hung disk, all waiters hang.
func parsePIDs(list string) (out []int) {
	for f := range strings.FieldsSeq(list) {
		if out = append(out, int(parseUint(f))); len(out) == 16 {
			break
		}
	}
	return out
}

// postmasterResponds reports whether Postgres answers a connection attempt, up to the point where it needs the
// database.
func (p *Postgres) postmasterResponds(ctx context.Context) bool {
	g, _, err := p.runningGate()
	return err == nil && g.Responds(ctx)
}

// ReceiverStatus reads only the row of the WAL receiver, because it is called every 2 ms: a promoted primary admits
// clients once enough standbys have shown by it that they have flushed its timeline (PROTOCOL 5.7.c). Its timeline and
// LSN are consistent with each other.
func (p *Postgres) ReceiverStatus(ctx context.Context) (Receiver, error) {
	out, err := p.queryPeriodic(ctx, forUrgent, receiverSQL)
	if err != nil {
		return Receiver{}, fmt.Errorf("observe wal receiver: %w", err)
	}
	if len(out[0]) == 0 {
		return Receiver{}, nil
	}
	return readReceiver(out[0][0]), nil
}

// describeSession describes the client of a backend. It returns "" if the session has ended or pid is unknown.
func (p *Postgres) describeSession(ctx context.Context, pid string) string {
	if pid == "" {
		return ""
	}
	out, err := p.queryPooled(ctx, forMonitoring, "SELECT usename, datname, application_name, coalesce(host(client_addr), 'this node') FROM pg_stat_activity WHERE pid = "+pid)
	if err != nil || len(out[0]) == 0 {
		return ""
	}
	r := out[0][0]
	who := fmt.Sprintf("role %s in database %s, from %s", r[0], r[1], r[3])
	if r[2] != "" {
		who += " with " + strconv.Quote(r[2])
	}
	return who
}
