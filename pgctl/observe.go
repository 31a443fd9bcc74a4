// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/pgctl/indexcheck"
	"github.com/pgquorum/pgquorum/internal/pgctl/logmsg"
	"github.com/pgquorum/pgquorum/internal/pgctl/xactstatus"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/proc"
	"github.com/pgquorum/pgquorum/pgctl/versions"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Status is what a running Postgres says about itself.
type Status struct {
	InRecovery bool
	// Timeline is, on a primary, the timeline that it writes. In recovery it is the newest timeline of the last
	// restart point and of the point where the data become consistent. Replay may already be on a newer one.
	Timeline cluster.Timeline
	Flush    cluster.LSN // on a primary: pg_current_wal_flush_lsn
	Replay   cluster.LSN
	Receive  cluster.LSN // pg_last_wal_receive_lsn: it has no timeline, see Receiver
	Receiver Receiver
	Paused   bool // replay is paused
	Starved  bool // replay waits for WAL to come

	Backlog     uint64 // bytes received and not replayed
	Senders     []Sender
	SyncWaiting int // sessions whose commit waits for standbys

	Shut        time.Duration // how long the postmaster has hung: sessions go on, and nobody new gets one
	Hung        time.Duration // how long the disk has hung; if only tables hang and WAL is written, tablesMore less
	Cancelled   int           // waits of that kind that were cancelled since the last look, as the log of the server says
	CancelledBy string        // the last one: who is in the session; empty: not known
}

// WantsWAL reports whether a standby has replayed all its WAL and needs a WAL receiver. While replay is paused it
// does not ask for one, even if nothing is left to replay (PROTOCOL 5.5.g). The positions alone do not show it: if a
// stream has ended in the middle of a record, Replay stays behind Receive.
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

// Sender is a row of pg_stat_replication. Safety must never depend on it (PROTOCOL 5.7.c).
type Sender struct {
	Pid                   int
	App, State, SyncState string
	Addr, User            string
	Flush, Replay         cluster.LSN
}

// observeSQL reads no view that joins pg_authid. Whoever locks that one, as VACUUM FULL does, would make Postgres look mute.
const observeSQL = `SELECT r, CASE WHEN r THEN
		(SELECT greatest(c.timeline_id, v.min_recovery_end_timeline)
			FROM pg_control_checkpoint() c, pg_control_recovery() v)
		ELSE ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::int END,
	CASE WHEN NOT r THEN pg_current_wal_flush_lsn() END, pg_last_wal_replay_lsn(), pg_last_wal_receive_lsn(),
	sync, r AND pause > 0, wal, concat_ws(' ', tables, array_to_string(pg_blocking_pids(extends), ' ')), starved > 0, hidden > 0
	FROM (SELECT CASE WHEN pg_is_in_recovery() THEN true ELSE false END AS r) x,
		(SELECT count(*) FILTER (WHERE wait_event = 'SyncRep') AS sync, count(*) FILTER (WHERE wait_event = 'RecoveryPause') AS pause,
			count(*) FILTER (WHERE wait_event IN ('RecoveryWalStream', 'RecoveryRetrieveRetryInterval')) AS starved,
			string_agg(pid::text, ' ') FILTER (WHERE wait_event_type = 'IO' AND lower(wait_event) IN ('walwrite', 'walsync', 'walinitwrite', 'walinitsync')) AS wal,
			string_agg(pid::text, ' ') FILTER (WHERE wait_event_type = 'IO' AND ` + tableWait + `) AS tables,
			min(pid) FILTER (WHERE wait_event_type = 'Lock' AND wait_event = 'extend') AS extends,
			count(*) FILTER (WHERE backend_type IS NULL AND query = '<insufficient privilege>') AS hidden
			FROM pg_stat_get_activity(NULL)) y;
` + receiverSQL + `;
SELECT pid, application_name, s.state, sync_state, client_addr, pg_get_userbyid(usesysid), flush_lsn, replay_lsn
	FROM pg_stat_get_wal_senders() s JOIN pg_stat_get_activity(NULL) USING (pid)`

// tableWait is true for who waits for the files of tables. The checkpointer and the background writer keep nobody waiting. Each version writes
// the names in its own way. Who makes a new file does not say that he waits, so the query also finds who keeps others from making a table larger.
const tableWait = `backend_type NOT IN ('checkpointer', 'background writer') AND
	lower(wait_event) IN ('datafileread', 'datafilewrite', 'datafileextend', 'slruread', 'slruwrite', 'slrusync')`

// tablesMore is how much longer tables may hang than WAL: meanwhile others may work.
const tablesMore = 20 * time.Second

const receiverSQL = "SELECT status, received_tli, flushed_lsn FROM pg_stat_wal_receiver"

// Observe reads the status of a running Postgres in one round trip. It uses a kept session, so that it works even
// when Postgres accepts no more connections. Call it several times a second: it also has our sessions give way (home.go).
func (p *Postgres) Observe(ctx context.Context) (Status, error) {
	p.hurryUnasked()
	cancelled, pid := p.cancelledWaits() // first: what was cancelled is before the end of WAL that is read now
	out, err := p.ask(ctx, forLooking, observeSQL)
	p.tendSessions(ctx)
	if err != nil && ctx.Err() != nil && p.homes.mayWait() && p.answers(context.WithoutCancel(ctx)) {
		err = ErrTemplateBusy
	}
	if sqlState(err) == codeFull {
		err = ErrFull
	}
	if err != nil {
		return Status{}, fmt.Errorf("observe postgres: %w", err)
	}
	if len(out) != 3 || len(out[0]) != 1 {
		return Status{}, fmt.Errorf("observe postgres: %d results", len(out))
	}
	if out[0][0][10] == "t" { // a superuser sees all sessions
		p.renew(ctx)
	}
	s := readStatus(out)
	s.Shut = p.shut.Look(0, p.Pid())
	wal, tables := p.hungWAL.Look(uint64(max(s.Flush, s.Receive)), pids(out[0][0][7])...), p.hungTables.Look(0, pids(out[0][0][8])...)
	s.Hung = max(wal, tables-tablesMore)
	if s.Cancelled = cancelled; cancelled > 0 {
		s.CancelledBy = p.sessionOf(ctx, pid)
	}
	if s.Paused {
		if err := p.endOutgrown(ctx); err != nil {
			p.opt.Log.Debug("cannot see why replay is paused", "err", err)
		}
	}
	return s, nil
}

// cancelledWaits returns how many waits for standbys were cancelled since the last call, and the process of the last one.
func (p *Postgres) cancelledWaits() (n int, pid string) {
	p.mu.Lock()
	s := p.server
	p.mu.Unlock()
	if s == nil {
		return 0, ""
	}
	t := s.tail
	t.mu.Lock()
	defer t.mu.Unlock()
	n, pid = t.cancelled, t.cancelledBy
	t.cancelled, t.cancelledBy = 0, ""
	return n, pid
}

// sessionOf says who is in a session; empty: it has ended, or the log does not tell its process.
func (p *Postgres) sessionOf(ctx context.Context, pid string) string {
	if pid == "" {
		return ""
	}
	out, err := p.ask(ctx, forLooking, "SELECT usename, datname, application_name, coalesce(host(client_addr), 'this node') FROM pg_stat_activity WHERE pid = "+pid)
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

// waitCancelled is what a server logs when a client cancels its commit while it waits for standbys.
const waitCancelled = "canceling wait for synchronous replication due to user request"

// cancelWords are this message as the log may have it.
func (p *Postgres) cancelWords(bin string) []string {
	lc := p.userSettings()["lc_messages"]
	for _, name := range []string{"LC_ALL", "LC_MESSAGES", "LANG"} {
		lc = cmp.Or(lc, proc.Variable(p.env, name))
	}
	words := []string{waitCancelled}
	of := logmsg.Params{Bin: bin, Major: p.major(), LC: lc, Env: func(name string) string { return proc.Variable(p.env, name) }}
	if text := logmsg.Message(of, waitCancelled); text != "" {
		words = append(words, text)
	}
	return words
}

// endOutgrown ends a standby whose replay waits for limits as high as the new ones of the primary, such as max_connections. Its next start has
// them (PROTOCOL 12.3). A replay that somebody has paused goes on waiting.
func (p *Postgres) endOutgrown(ctx context.Context) error {
	c, err := wal.ReadControl(p.opt.DataDir)
	if err != nil {
		return err
	}
	out, err := p.ask(ctx, forLooking, "SELECT name, setting FROM pg_settings WHERE name LIKE 'max%'")
	if err != nil {
		return fmt.Errorf("read the limits: %w", err)
	}
	for _, r := range out[0] {
		if need, ok := c.Limits[r[0]]; ok && int(number(r[1])) < need {
			p.opt.Log.Info("postgres restarts with the primary's limits", "setting", r[0], "from", r[1], "to", need)
			_, err = p.run(ctx, "replay", "SELECT pg_wal_replay_resume()") // which ends it
			return err
		}
	}
	return nil
}

// Pretends reports that this WAL sender acknowledges commits as if it were a member, but serves another role than
// ours (PROTOCOL 3.1.f).
func (s Sender) Pretends(role string) bool { return s.SyncState != "async" && s.User != role }

// EndPretenders ends all WAL senders that pretend to be a member.
func (p *Postgres) EndPretenders(ctx context.Context) error {
	_, err := p.ask(ctx, forLooking, `SELECT pg_terminate_backend(pid) FROM pg_stat_get_wal_senders() JOIN pg_stat_get_activity(NULL) USING (pid)
		WHERE sync_state <> 'async' AND pg_get_userbyid(usesysid) IS DISTINCT FROM '`+p.opt.ReplUser+"'")
	if err != nil {
		return fmt.Errorf("end wal senders of strangers: %w", err)
	}
	return nil
}

const crowdSQL = `SELECT sum(count(*)) OVER (), most, usename, coalesce(host(client_addr), 'a unix socket'), count(*), count(*) FILTER (WHERE state LIKE 'idle%'),
	application_name, format('usename = %L AND application_name = %L', usename, application_name), current_setting('max_connections')
	FROM pg_stat_activity, (SELECT current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
		- coalesce(current_setting('reserved_connections', true), '0')::int AS most) x
	WHERE backend_type = 'client backend' GROUP BY most, usename, client_addr, application_name ORDER BY count(*) DESC LIMIT 1`

// Crowd says that ordinary users get no connection any more, because all are taken, and who has most of them; or that a lock keeps
// everybody out. Empty: they get one.
func (p *Postgres) Crowd(ctx context.Context) (full, holder string, err error) {
	if full, holder, err = p.locked(ctx); full != "" || err != nil {
		return full, holder, err
	}
	out, err := p.ask(ctx, forLooking, crowdSQL)
	if err != nil {
		return "", "", fmt.Errorf("count connections: %w", err)
	}
	if len(out[0]) == 0 || number(out[0][0][0]) < number(out[0][0][1]) {
		return "", "", nil
	}
	r := out[0][0]
	way := fmt.Sprintf("`pgquorum psql` still gets in. To see them: SELECT pid, client_addr, state, state_change, query FROM pg_stat_activity WHERE %s; "+
		"to end the idle ones: SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE %[1]s AND state LIKE 'idle%%'; then give their pool a limit", r[7])
	if number(r[0]) >= number(r[8]) {
		way = "Superusers have also taken those that are kept for you, so nobody gets in. Restart that application, with a smaller pool and a role that is no superuser"
	}
	full = fmt.Sprintf("all %s connections that max_connections leaves to ordinary users are taken", r[1])
	if r[2] == "" {
		return full, fmt.Sprintf("most connections, %s, come from %s and have not logged in. If that is no application of yours, close the port to it", r[4], r[3]), nil
	}
	return full, fmt.Sprintf("most connections, %s, are those of %s from %s with application_name %q, and %s of them are idle. %s", r[4], r[2], r[3], r[6], r[5], way), nil
}

// Fate says what has become of a transaction (PROTOCOL 17). It counts only if this primary still serves afterwards.
func (p *Postgres) Fate(ctx context.Context, id cluster.TransactionID) (cluster.Fate, error) {
	ask := func(ctx context.Context, sql string) ([][]string, error) {
		out, err := p.ask(ctx, forLooking, sql)
		return last(out), err
	}
	barrier := func(ctx context.Context) error {
		p.mu.Lock()
		commit := p.applied.commit()
		p.mu.Unlock()
		_, err := p.barrier(ctx, "fate", commit)
		return err
	}
	find := func(t cluster.Timeline, end cluster.LSN, text string) (wal.Found, error) {
		return wal.Message(p.opt.DataDir, t, end, cluster.MessagePrefix, text)
	}
	return xactstatus.Of(ctx, xactstatus.Params{Ask: ask, Find: find, Barrier: barrier}, id)
}

// compareLimit bounds the look at versions. Checking indexes may take much longer.
const compareLimit = 10 * time.Minute

// Compare compares the data with this node's image, and looks for indexes that standbys do not have. If collations differ, it checks the
// indexes on texts. It opens a short session for each question, one after the other.
func (p *Postgres) Compare(ctx context.Context, job indexcheck.Job, tell func(string)) (versions.Findings, indexcheck.Result, error) {
	first, cancel := context.WithTimeout(ctx, compareLimit)
	defer cancel()
	found, err := versions.Compare(first, p.askIn)
	if err != nil {
		return found, indexcheck.Result{}, err
	}
	p.mu.Lock()
	if p.applied.commit() != "on" { // in async mode nobody waits
		found.Lowered = nil
	}
	p.mu.Unlock()
	texts, err := indexcheck.Check(ctx, indexcheck.Params{
		Ask: p.askIn, File: filepath.Join(p.opt.StateDir, "sorted.json"), Role: conf.SQLName(p.opt.ReplUser), Tell: tell, Job: job,
	}, &found)
	return found, texts, err
}

// answers reports whether Postgres answers a client before it looks at his database.
func (p *Postgres) answers(ctx context.Context) bool {
	g, _, err := p.gateOf()
	return err == nil && g.Answers(ctx)
}

func readStatus(out [][]row) Status {
	f := out[0][0]
	s := Status{
		InRecovery: f[0] == "t", Timeline: timeline(f[1]), Flush: lsn(f[2]), Replay: lsn(f[3]), Receive: lsn(f[4]),
		SyncWaiting: int(number(f[5])), Paused: f[6] == "t", Starved: f[9] == "t",
	}
	if s.InRecovery && s.Receive > s.Replay {
		s.Backlog = uint64(s.Receive - s.Replay)
	}
	for _, r := range out[1] {
		s.Receiver = readReceiver(r)
	}
	for _, r := range out[2] {
		s.Senders = append(s.Senders, Sender{
			Pid: int(number(r[0])), App: r[1], State: r[2], SyncState: r[3], Addr: r[4], User: r[5], Flush: lsn(r[6]), Replay: lsn(r[7]),
		})
	}
	return s
}

// pids reads the first ones of a list. Where many wait for a disk that hangs, all of them hang.
func pids(list string) (out []int) {
	for _, f := range strings.Fields(list) {
		if out = append(out, int(number(f))); len(out) == 16 {
			break
		}
	}
	return out
}

func readReceiver(r row) Receiver {
	return Receiver{State: r[0], Timeline: timeline(r[1]), Flushed: lsn(r[2])}
}

// Received reads only the row that admission depends on (PROTOCOL 5.7.c), because it is called every 2 ms. Timeline
// and position in it belong together.
func (p *Postgres) Received(ctx context.Context) (Receiver, error) {
	out, err := p.ask(ctx, forActing, receiverSQL)
	if err != nil {
		return Receiver{}, fmt.Errorf("observe wal receiver: %w", err)
	}
	if len(out[0]) == 0 {
		return Receiver{}, nil
	}
	return readReceiver(out[0][0]), nil
}

// How much is kept of what Postgres wrote last.
const (
	tailLines    = 20
	tailLineSize = 2048
)

// tail passes Postgres' stderr on unchanged and keeps its last lines. It counts the waits for standbys that were cancelled: nothing else
// tells of them (PROTOCOL 3.7.a).
type tail struct {
	out     io.Writer
	cancels []string // the words that say so

	mu          sync.Mutex
	kept        []string
	part        []byte
	cancelled   int
	cancelledBy string // the process of the last one, if the log tells it
}

func (t *tail) Write(b []byte) (int, error) {
	_, _ = t.out.Write(b) // after an error nobody would read the pipe any more, and Postgres would hang
	t.mu.Lock()
	defer t.mu.Unlock()
	for rest := b; len(rest) > 0; {
		line, after, whole := bytes.Cut(rest, []byte{'\n'})
		if room := tailLineSize - len(t.part); room > 0 {
			t.part = append(t.part, line[:min(room, len(line))]...)
		}
		rest = after
		if !whole {
			break
		}
		text := string(t.part)
		if !refusal(text) {
			t.kept = append(t.kept, text)
		}
		for _, words := range t.cancels {
			if before, found := strings.CutSuffix(text, words); found && strings.Index(before, ":  ") == len(before)-3 { // and no text of a client's
				t.cancelled++
				t.cancelledBy = ""
				if m := processID.FindStringSubmatch(before); m != nil {
					t.cancelledBy = m[1]
				}
			}
		}
		t.part = t.part[:0]
		if len(t.kept) > tailLines {
			t.kept = t.kept[1:]
		}
	}
	return len(b), nil
}

// processID finds it in the prefix of a line, where Postgres has it unless the user wants another prefix.
var processID = regexp.MustCompile(`\[(\d+)`)

func (t *tail) lines() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return append([]string{}, t.kept...)
}

// refusal reports that a line only tells a client that it was rejected. Hundreds of such lines may follow the one
// that says why Postgres ended, and strangers choose the names in them.
func refusal(line string) bool {
	return strings.Contains(line, "FATAL:  ") && refused.MatchString(line)
}

var refused = regexp.MustCompile(`FATAL:  (the database system is |\w+ authentication failed for user |canceling authentication |no pg_hba\.conf entry |` +
	`pg_hba\.conf rejects |(role|database) ".*" (does not exist|is not )|sorry, too many clients|remaining connection slots )`)

func (e Exit) Error() string {
	text, said := fmt.Sprintf("postgres ended (%v)", e.Status), lastSaid(e.Tail)
	if e.OutOfMemory {
		return text + ": " + cluster.OutOfMemory + "; raise the container's memory limit, or lower work_mem, shared_buffers or max_connections"
	}
	if _, record, found := strings.Cut(said, redoAt); found { // "0/3033A78 for Tablespace/CREATE: ..."
		_, manager, _ := strings.Cut(record, " for ")
		manager, _, _ = strings.Cut(manager, "/")
		if strings.Contains(said, "No space left on device") {
			said += "; a DROP on the primary does not reach this node: enlarge its volume, or, if the data are small enough now, have it copy them anew with `pgquorum make-room` there (docs/runbook.md)"
		}
		return "postgres cannot replay a record of " + manager + ": " + said
	}
	if e.Status.Signal != 0 && !strings.HasPrefix(said, "FATAL:") && !strings.HasPrefix(said, "PANIC:") {
		return text // a killed server does not say why, and its last line may quote a client's statement, which must not become public
	}
	return text + ": " + said
}

// lastSaid picks the line that most likely says why Postgres ended: the last error that ends a process, together with
// the WAL record that was being replayed. Lines that only end a session or a WAL receiver count when there is nothing
// else.
func lastSaid(lines []string) string {
	if len(lines) == 0 {
		return "no output"
	}
	said := lines[len(lines)-1]
	for i, l := range slices.Backward(lines) {
		at := max(strings.Index(l, "FATAL:"), strings.Index(l, "PANIC:"))
		if at < 0 {
			continue
		}
		if record := redo(lines[i+1:]); record != "" {
			return l[at:] + redoAt + record + ")"
		}
		if i > 0 && strings.HasSuffix(l, " contains errors") { // of the file that includes the user's, which the line before names
			if _, cause, found := strings.Cut(lines[i-1], "LOG:  "); found {
				return "FATAL:  " + cause
			}
		}
		if !strings.Contains(l, "FATAL:  terminating ") {
			return l[at:] + detail(l, lines[i+1:])
		}
		said = l[at:]
	}
	return said
}

// detail is what the same process says next about its error; empty: nothing.
func detail(said string, after []string) string {
	if len(after) == 0 {
		return ""
	}
	of, next := processID.FindStringSubmatch(said), processID.FindStringSubmatch(after[0])
	if _, text, found := strings.Cut(after[0], "DETAIL:  "); found && of != nil && next != nil && of[1] == next[1] {
		return " (" + strings.TrimSuffix(text, ".") + ")"
	}
	return ""
}

const redoAt = " (replaying the WAL record at "

// redo finds, in the lines that belong to an error, the WAL record that was being replayed.
func redo(lines []string) string {
	for _, l := range lines {
		if _, record, found := strings.Cut(l, "CONTEXT:  WAL redo at "); found {
			return record
		}
		if !strings.Contains(l, "DETAIL:") && !strings.Contains(l, "HINT:") && !strings.HasPrefix(l, "\t") {
			return ""
		}
	}
	return ""
}
