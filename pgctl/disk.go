// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/guc"
	"github.com/pgquorum/pgquorum/internal/pgctl/hacleanup"
	"github.com/pgquorum/pgquorum/pgctl/collate"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/datadir"
	"github.com/pgquorum/pgquorum/pgctl/kit"
	"github.com/pgquorum/pgquorum/pgctl/proc"
	"github.com/pgquorum/pgquorum/pgctl/slots"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// DiskKind says what a data directory holds.
type DiskKind int

// The kinds.
const (
	Empty       DiskKind = iota
	Present              // a data directory that may be started
	Interrupted          // left by an init, rewind or clone that did not end; it must not be started
	Foreign              // files, but no data directory of this version of Postgres; see Disk.Why
	Incomplete           // a data directory that lacks the files of a tablespace
)

func (k DiskKind) String() string {
	return [...]string{"empty", "present", "interrupted", "foreign", "incomplete"}[k]
}

// Disk describes the data directory while Postgres is down.
type Disk struct {
	Kind    DiskKind
	Why     string       // for Foreign, Interrupted and Incomplete
	Plan    datadir.Plan // also while a clone waits for ConfirmStreaming
	Version int          // major version of the data
	Control wal.Control
	Standby bool             // standby.signal is there
	Outside bool             // a server that we did not start has run on the data last, and could write
	Highest cluster.Timeline // highest timeline seen in pg_wal and pg_control
}

// Disk looks at the data directory and changes nothing.
func (p *Postgres) Disk(_ context.Context) (Disk, error) {
	plan, err := p.dir.Plan()
	if err != nil {
		return Disk{}, err
	}
	d := Disk{Plan: plan}
	if plan.Garbage {
		d.Kind, d.Why = Interrupted, "a "+string(plan.Kind)+" did not end"
		return d, nil
	}
	empty, err := p.dir.Vacant()
	if err != nil || empty {
		return d, err
	}
	if unfinished, err := p.dir.InitUnfinished(); err != nil {
		return d, err
	} else if unfinished {
		d.Kind, d.Why = Interrupted, "the first initialisation did not end"
		return d, nil
	}
	text, err := os.ReadFile(p.dataFile("PG_VERSION"))
	if errors.Is(err, fs.ErrNotExist) {
		d.Kind, d.Why = Foreign, "there are files, but no PG_VERSION"
		return d, nil
	} else if err != nil {
		return d, fmt.Errorf("read data directory: %w", err)
	}
	d.Version, _ = strconv.Atoi(strings.TrimSpace(string(text)))
	if _, err := p.programsFor(d.Version); err != nil {
		d.Kind, d.Why = Foreign, err.Error()
		return d, nil //nolint:nilerr // what lacks is told in Why
	}
	if d.Control, err = wal.ReadControl(p.opt.DataDir); err != nil {
		if errors.Is(err, fs.ErrNotExist) { // left by a pg_basebackup that was interrupted
			d.Kind, d.Why = Foreign, "there is no global/pg_control"
			return d, nil
		}
		return d, err
	}
	d.Kind, d.Standby = Present, exists(p.dataFile("standby.signal"))
	if d.Highest, err = p.dir.HighestTimeline(); err != nil {
		return d, err
	}
	if d.Outside, err = p.ranOutside(); err != nil {
		return d, err
	}
	d.Outside = d.Outside && !d.Standby || exists(p.dataFile(usurpedNote))
	if d.Why, err = p.missingTablespace(); d.Why != "" {
		d.Kind = Incomplete
	}
	return d, err
}

// ours is in the command line of every server that a member starts: see fileArgs.
var ours = regexp.MustCompile(`"config_file=[^"]*/pg/postgresql\.conf" "-c" "hba_file=[^"]*/pg/pg_hba\.conf"`)

// Usurped ends Postgres at once if somebody else has started a server on the same data, and reports whether he has. Official images do not see a server
// in another container. Postgres itself looks for this only once a minute, and both write meanwhile.
func (p *Postgres) Usurped() bool {
	p.mu.Lock()
	s := p.server
	started := s != nil && s.started && !s.asked
	p.mu.Unlock()
	if !started {
		return false
	}
	text, _ := os.ReadFile(p.dataFile("postmaster.pid"))
	if owner, _, whole := strings.Cut(string(text), "\n"); !whole || owner == strconv.Itoa(s.child.Pid()) {
		return false
	}
	if err := p.save(p.dataFile(usurpedNote), nil); err != nil {
		p.opt.Log.Error("this volume must not be used any more: another server has written to it", "err", err)
	}
	_ = p.opt.Children.KillAll() // a postmaster that can still do something would remove the other one's pid file
	return true
}

// unaskedLimit is how long a shutdown may take that somebody else has begun. Meanwhile nobody gets in, and nobody takes over.
const unaskedLimit = 3 * time.Second

// hurryUnasked ends such a shutdown. After kill, Postgres would wait for our own sessions for ever. After pg_ctl stop, it may do so for a
// consumer of a logical slot (PROTOCOL 5.1.b).
func (p *Postgres) hurryUnasked() {
	p.mu.Lock()
	s := p.server
	started := s != nil && s.started
	p.mu.Unlock()
	if !started || !datadir.Stopping(p.opt.DataDir, s.child.Pid()) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.stopping.IsZero() {
		s.stopping = time.Now()
	}
	signal := syscall.SIGINT
	if time.Since(s.stopping) > unaskedLimit {
		signal = syscall.SIGQUIT
	}
	if !s.asked {
		_ = s.child.Signal(signal) // it may have ended meanwhile
	}
}

// usurpedNote says that two servers have written to the data at a time. It lies among them, and goes with them. Only a node with the only copy
// starts on such data, and takes the note away: else its clones would have it.
const usurpedNote = "pgquorum.usurped"

// alone returns an error if somebody else has started a server on the data, and that has not shut down. It may still run in another container.
func (p *Postgres) alone() error {
	path := p.dataFile("postmaster.pid")
	pid, err := os.ReadFile(path)
	if err != nil || bytes.HasPrefix(pid, []byte("-")) { // a single-user server, as we start them, writes its id with a minus
		return nil //nolint:nilerr // without that file no server runs
	}
	outside, err := p.ranOutside()
	if outside || exists(p.dataFile(usurpedNote)) {
		return fmt.Errorf("another server runs on this volume: stop its container. If it was killed, delete %s", path)
	}
	return err
}

// ranOutside reports whether somebody else has started a server on the data since our last one: Postgres notes the command line of
// each start. Copies and new data directories have no note. One that is cut short says nothing: the machine has lost power.
func (p *Postgres) ranOutside() (bool, error) {
	line, err := os.ReadFile(p.dataFile(startNote))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, fmt.Errorf("read data directory: %w", err)
	}
	return bytes.HasSuffix(line, []byte("\n")) && !ours.Match(line), nil
}

const startNote = "postmaster.opts"

// Collations names the databases of a stopped data directory that were sorted by other rules than this image has;
// empty: none.
func (p *Postgres) Collations(ctx context.Context, dir string) (string, error) {
	return collate.Differ(dir, p.stateFile("compare"), func(args []string, input string) (string, error) {
		return p.tool(ctx, toolSpec{name: "postgres", args: args, env: p.named(), input: input})
	})
}

// MissingLibraries says which libraries a server on these data would load at its start, and does not find in this image; empty: none.
func (p *Postgres) MissingLibraries(dir string) string {
	_, programs, err := p.program("postgres")
	if err != nil {
		return ""
	}
	lib, set := kit.LibDir(programs.Bin), p.settingsIn(dir)
	if lib == "" || set["dynamic_library_path"] != "" { // Postgres itself will say it
		return ""
	}
	return hacleanup.Missing(set["shared_preload_libraries"], func(name string) bool { return exists(filepath.Join(lib, name+".so")) })
}

// Recover continues a rewind or clone that was interrupted; see datadir. Call it at the start, before anything else.
func (p *Postgres) Recover(_ context.Context) error {
	p.work.Lock()
	defer p.work.Unlock()
	if err := p.dir.Recover(); err != nil {
		return err
	}
	// What an upgrade that was cut off has left shares its files with the old data, which could not be let go.
	o, err := p.dir.Other()
	if err != nil || o.Path == p.newDir() {
		return err
	}
	return errors.Join(os.RemoveAll(p.newDir()), p.dropRehearsal())
}

// ConfirmStreaming says that the data directory in place streams. If a clone has put it there, replaced ones may go now.
func (p *Postgres) ConfirmStreaming() error {
	p.work.Lock()
	defer p.work.Unlock()
	return p.dir.ConfirmStreaming()
}

// HighestTimeline is the highest timeline that any file names.
func (p *Postgres) HighestTimeline() (cluster.Timeline, error) { return p.dir.HighestTimeline() }

// OldestWAL is how far back a standby may be that follows this node; see datadir.
func (p *Postgres) OldestWAL() (cluster.Position, error) { return p.dir.OldestWAL() }

// MoveForeign moves aside the WAL of all timelines except the given ones; see datadir.
func (p *Postgres) MoveForeign(t cluster.Timeline, h cluster.History) (int, error) {
	return p.dir.MoveForeign(t, h)
}

// HalfRecord reports whether half a record lies behind a fork; see datadir.
func (p *Postgres) HalfRecord(fork cluster.HistoryEntry) (bool, error) { return p.dir.HalfRecord(fork) }

// CutHalfRecord cuts it off; see datadir.
func (p *Postgres) CutHalfRecord(t cluster.Timeline, h cluster.History) (bool, error) {
	return p.dir.CutHalfRecord(t, h)
}

// Space says how much room the WAL has.
func (p *Postgres) Space() (cluster.Space, error) { return p.dir.Space() }

// MakeBallast creates the file that a promotion on a full disk deletes.
func (p *Postgres) MakeBallast(ctx context.Context) error { return p.dir.MakeBallast(ctx) }

// DropBallast deletes that file.
func (p *Postgres) DropBallast() error { return p.dir.DropBallast() }

// version asks a postgres program for its major version.
func (p *Postgres) version(of kit.Programs) (int, error) {
	out, err := p.tool(context.Background(), toolSpec{name: filepath.Join(of.Bin, "postgres"), args: []string{"--version"}, env: of.In(p.env)})
	if err != nil {
		return 0, err
	}
	return kit.Major(out)
}

// toolSpec describes a program that runs for a while and ends.
type toolSpec struct {
	name   string // of Postgres' programs, unless it has a slash or path is set
	path   bool   // looked up in PATH
	dir    string // in which it runs; empty: /
	args   []string
	env    []string // nil: the server's
	input  string
	stdout func(line string) // each line, as it comes
	stderr func(line string) // each line or \r-ended progress report, as it comes
	passOn bool              // show its output as Postgres' own
}

// tool runs a program and returns what it wrote to stdout, unless somebody takes its lines. The error has the end of what it wrote to stderr.
func (p *Postgres) tool(ctx context.Context, t toolSpec) (string, error) {
	if t.env == nil {
		t.env = p.env
	}
	path := t.name
	if !t.path && !strings.Contains(path, "/") {
		program, of, err := p.program(path)
		if err != nil {
			return "", fmt.Errorf("run %s: %w", path, err)
		}
		path, t.env = program, of.In(t.env)
	}
	out, errs := &capture{max: 1 << 20}, &capture{max: 1 << 14, line: t.stderr}
	if t.stdout != nil { // who takes the lines needs nothing else
		out = &capture{line: t.stdout}
	}
	spec := proc.Spec{Path: path, Args: t.args, Env: t.env, Dir: cmp.Or(t.dir, "/"), Stdout: out, Stderr: errs, Setpgid: true}
	if t.input != "" {
		spec.Stdin = strings.NewReader(t.input)
	}
	if t.passOn {
		out.also, errs.also = p.opt.Stdout, p.opt.Stderr
	}
	name := filepath.Base(path)
	child, err := p.opt.Children.Start(spec)
	if err != nil {
		return "", fmt.Errorf("run %s: %w", name, err)
	}
	exit, err := child.Finish(ctx)
	if err != nil {
		return out.String(), fmt.Errorf("run %s: %w", name, err)
	}
	if !exit.OK() {
		return out.String(), &toolError{name: name, exit: exit, said: lastLines(errs.String())}
	}
	return out.String(), nil
}

// toolError means that a program ended with an error. It has the last lines of its output.
type toolError struct {
	name string
	exit proc.Exit
	said string
}

func (e *toolError) Error() string { return fmt.Sprintf("run %s: %v: %s", e.name, e.exit, e.said) }

// lastLines is the end of what a program said.
func lastLines(s string) string {
	l := strings.Split(strings.TrimSpace(s), "\n")
	return strings.Join(l[max(0, len(l)-3):], "; ")
}

// stoppedState says how the last server ended.
func (p *Postgres) stoppedState(asked bool) (Stopped, error) {
	c, err := wal.ReadControl(p.opt.DataDir)
	if err != nil {
		return Stopped{}, fmt.Errorf("look at a stopped server: %w", err)
	}
	s := Stopped{Clean: asked && (c.State == wal.StateShutDown || c.State == wal.StateShutDownInRecovery)}
	if s.Clean && c.State == wal.StateShutDown {
		if s.ShutdownEnd, err = p.recordEnd(c, c.Checkpoint); err != nil {
			return s, fmt.Errorf("look at a stopped server: %w", err)
		}
		s.Timeline = c.CheckpointTimeline
	}
	return s, nil
}

// recordEnd is the end of the record at lsn: its length, rounded up, and the headers of the pages it runs into.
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

// RefuseWrites has the transactions that begin from now on be read-only, unless they ask for something else, or takes that back (PROTOCOL
// 12.11).
func (p *Postgres) RefuseWrites(ctx context.Context, refuse bool) error {
	set := func(refuse bool) (changed bool) {
		p.mu.Lock()
		defer p.mu.Unlock()
		changed, p.refuses = p.refuses != refuse, refuse
		return changed
	}
	if !set(refuse) {
		return nil
	}
	var err error
	if said := p.userSettings()[guc.ReadOnly]; refuse && said != "" && !guc.On(said) { // by ALTER SYSTEM, which would win
		_, err = p.run(ctx, "writes", "ALTER SYSTEM RESET "+guc.ReadOnly)
	}
	if err == nil {
		err = p.remakeManaged()
	}
	if err != nil {
		set(!refuse)
		return fmt.Errorf("refuse writes: %w", err)
	}
	return p.reload()
}

// EndSessions ends clients' sessions, and returns how many. Those that wait for an acknowledgement are never cancelled: Postgres would
// report success (PROTOCOL 3.6.b). Of those that write, it ends the ones whose transaction or statement is older than since (PROTOCOL 12.11.d): a
// procedure that commits as it goes never learns that writes are refused.
func (p *Postgres) EndSessions(ctx context.Context, which cluster.Sessions, since time.Duration) (int, error) {
	where := "wait_event = 'SyncRep'"
	if which == cluster.SessionsWriting {
		where = fmt.Sprintf(`state = 'active' AND wait_event IS DISTINCT FROM 'SyncRep'
			AND (backend_xid IS NOT NULL OR pid IN (SELECT pid FROM pg_stat_progress_create_index))
			AND least(xact_start, query_start) < clock_timestamp() - interval '%d ms'`, since.Milliseconds())
	}
	out, err := p.ask(ctx, forLooking, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND usename <> '"+
		conf.LocalRole+"' AND "+where)
	if err != nil {
		return 0, fmt.Errorf("end sessions: %w", err)
	}
	return len(out[0]), nil
}

// obstacleSQL lists the slots if there is no place for another one, and a mistake in the files of settings. Postgres also calls it an error if a
// setting needs a restart, or names something that is only in another database.
const obstacleSQL = `SELECT slot_name FROM pg_replication_slots WHERE (SELECT count(*) FROM pg_replication_slots) >= current_setting('max_replication_slots')::int;
WITH s AS (SELECT * FROM pg_file_settings) SELECT sourcefile, sourceline, error FROM s WHERE error IS NOT NULL AND (NOT EXISTS (SELECT FROM s WHERE applied)
	OR lower(name) IN (SELECT lower(name) FROM pg_settings WHERE vartype <> 'string' AND NOT pending_restart)) LIMIT 1`

// Obstacle says why a member could not follow this Postgres if it were the primary (PROTOCOL 12.2.d); empty: each could.
func (p *Postgres) Obstacle(ctx context.Context, members []cluster.Place) (string, error) {
	out, err := p.ask(ctx, forLooking, obstacleSQL)
	if err != nil {
		return "", fmt.Errorf("look at slots and settings: %w", err)
	}
	if mistakes := out[1]; len(mistakes) > 0 {
		r := mistakes[0]
		return fmt.Sprintf("there is a mistake in line %s of %s: %s. Correct it now: until then, Postgres cannot start again on this node, and may be unable to take over",
			r[1], r[0], r[2]), nil
	}
	for _, m := range members {
		if all := out[0]; len(all) > 0 && !m.Archive && !slices.ContainsFunc(all, func(r row) bool { return r[0] == m.Slot() }) {
			return fmt.Sprintf("all %d replication slots are in use, and none is left for a node that has to follow this one: drop a slot of yours here "+
				"(docs/runbook.md), or raise max_replication_slots", len(all)), nil
		}
	}
	return "", nil
}

const hoardSQL = `SELECT slot_name, (CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END - restart_lsn)::bigint
	FROM pg_replication_slots s WHERE NOT active AND NOT temporary AND wal_status <> 'lost'
	AND NOT (pg_is_in_recovery() AND to_jsonb(s)->>'synced' IS NOT DISTINCT FROM 'true') ORDER BY restart_lsn;
SELECT count(*) * pg_size_bytes(current_setting('wal_segment_size')) FROM pg_ls_archive_statusdir(), pg_stat_archiver
	WHERE name LIKE '%.ready' AND NOT pg_is_in_recovery() AND current_setting('archive_mode') <> 'off' AND coalesce(last_archived_time, '-infinity') < now() - interval '30 s'
	HAVING min(modification) < now() - interval '30 s'`

// Hoard says for whom a node keeps much WAL although nobody takes it: a slot without a reader, or an archive that does not work.
// Such WAL ends with a full disk. Empty: for nobody. The members' own slots are no matter of it (see EnsureSlots), and neither are
// copies of the primary's: it says so itself.
func (p *Postgres) Hoard(ctx context.Context) (string, error) {
	out, err := p.ask(ctx, forLooking, hoardSQL)
	if err != nil {
		return "", fmt.Errorf("look for wal that is kept for nobody: %w", err)
	}
	free := uint64(math.MaxUint64)
	if space, err := p.Space(); err == nil && space.Known {
		free = space.Free
	}
	return hoard(out, free), nil
}

func hoard(out [][]row, free uint64) string {
	much := func(bytes uint64) bool {
		return bytes >= slots.MuchWAL || bytes >= slots.SomeWAL && bytes > free/10
	}
	for _, r := range out[0] {
		if kept := number(r[1]); !cluster.IsSlotName(r[0]) && much(kept) {
			return fmt.Sprintf("%d MB of WAL are kept for the replication slot %s, and nobody reads from it: start its reader, or SELECT pg_catalog.pg_drop_replication_slot(%s)",
				kept>>20, r[0], conf.SQLText(r[0]))
		}
	}
	for _, r := range out[1] {
		if kept := number(r[0]); kept >= slots.SomeWAL {
			return fmt.Sprintf("%d MB of WAL wait for the archive, which does not take them: mend archive_command, or set it to /bin/true if nobody needs an archive",
				kept>>20)
		}
	}
	return ""
}
