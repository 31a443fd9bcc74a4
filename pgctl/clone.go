// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/basebackup"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/datadir"
	"github.com/pgquorum/pgquorum/pgctl/discarded"
	"github.com/pgquorum/pgquorum/pgctl/kit"
	"github.com/pgquorum/pgquorum/pgctl/proc"
	"github.com/pgquorum/pgquorum/pgctl/tablespace"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// ErrNoSpace means that the volume is too small for a clone (PROTOCOL 8.5).
var ErrNoSpace = errors.New("no space for a clone")

// ErrOldDataKept means that the clone would fit if the old data directory were deleted (PROTOCOL 8.5.a).
var ErrOldDataKept = errors.New("this node's old data are in the way")

// How much must stay free beside a clone: when it begins, for the WAL that arrives meanwhile too; and at all times, for the node itself.
const (
	cloneReserve = 256 << 20
	cloneLeast   = 64 << 20
)

// lack is the room that the last clone needed and did not have. Each attempt makes the source write a checkpoint, so the next one waits
// until there is that much, or until the source may have become smaller.
type lack struct {
	bytes int64
	at    time.Time
	dirs  []string // where it was to go
}

// needed is the room for the next attempt, after a copy of so many bytes has not fitted into what was free.
func needed(data, free int64) int64 {
	if data+cloneReserve > free {
		return data + cloneReserve
	}
	return free + cloneReserve // the WAL that came meanwhile has taken the rest
}

const lackKept = 10 * time.Minute

// recoverLimit bounds the recovery of data that a clone replaces. It only helps to say what is in them.
const recoverLimit = 30 * time.Second

// Clone copies the data directory of the source, and replaces our database once the copy is complete. The old directory is
// kept until ConfirmStreaming. The connections of the copy have a name that is in no list of standbys (PROTOCOL
// 3.1.d).
func (p *Postgres) Clone(ctx context.Context, src Source, id cluster.SystemID, progress func(done, total int64)) error {
	p.work.Lock()
	defer p.work.Unlock()
	defer p.dir.MakeSpare()
	if err := p.dir.DropSpare(); err != nil {
		return err
	}
	if src.GivenUp { // the source may have grown since it was measured
		p.lacked = lack{}
	}
	began := time.Now()
	err := p.clone(ctx, src, id, progress)
	if p.lacked.at.After(began) { // now it is known how much it needs. What is discarded has been set aside
		src.Fork.LSN, src.GivenUp = 0, src.GivenUp && time.Since(began) < lackKept
		err = p.clone(ctx, src, id, progress)
	}
	if err != nil {
		return fmt.Errorf("clone from %s: %w", src.Host, err)
	}
	p.lacked = lack{}
	return nil
}

func (p *Postgres) clone(ctx context.Context, src Source, id cluster.SystemID, progress func(done, total int64)) error {
	if p.Running() {
		return errors.New("postgres is running")
	}
	plan, err := p.dir.FinishSwap()
	if err != nil {
		return err
	}
	if src.Fork.LSN != 0 && plan.Kind == "" {
		limited, cancel := context.WithTimeout(ctx, recoverLimit)
		if p.recoverySpoils(0) { // and the clone may fail
			discarded.ForgetDatabases(p.opt.StateDir)
			p.setAside(ctx, src.Fork)
		} else if err := p.recoverOld(limited); err != nil {
			p.opt.Log.Warn("what is discarded here cannot be kept", "err", err)
		} else {
			p.setAside(ctx, src.Fork)
		}
		cancel()
	}
	// Old directories that would go once this clone streams are removed now, to make room for it.
	if err := p.dir.MakeRoom(); err != nil {
		return err
	}
	older := plan.Older
	if plan.Old != "" { // the clone before this one never streamed, so what it has replaced may be the better copy
		older = append(older, plan.Old)
	}
	plan = datadir.Plan{
		Kind: datadir.PlanClone, Step: datadir.StepBackup, Garbage: plan.Garbage, Clone: p.dir.FreeName("clone"),
		Old: p.dir.FreeName("old"), Older: older, Intact: plan.Intact || !plan.Garbage,
	}
	env, err := p.sourceEnv(src, "pg_basebackup")
	if err != nil {
		return err
	}
	if err := p.matchSource(ctx, env); err != nil {
		return err
	}
	if err := p.endLack(&plan, src.GivenUp, freeIn); err != nil {
		return err
	}
	if err := p.dir.SetPlan(plan); err != nil {
		return err
	}
	mapping, err := p.placeTablespaces(ctx, env, &plan)
	if err == nil {
		err = p.backup(ctx, env, id, plan, mapping, progress)
	}
	if err != nil {
		return errors.Join(err, p.dir.DropClone(plan))
	}
	p.mu.Lock()
	p.created = nil // they belonged to the WAL of the old directory
	p.mu.Unlock()
	if src.Keep {
		was, err := p.replaced(true)
		if err != nil {
			return errors.Join(err, p.dir.DropClone(plan))
		}
		return p.dir.SwapFor(plan, was)
	}
	plan.Step = datadir.StepSwap
	if err := p.dir.SetPlan(plan); err != nil {
		return err
	}
	return p.dir.Swap(plan)
}

// endLack returns an error if the room that the last clone lacked is still missing. But if an operator has given the old data up, and the clone fits
// without them, it deletes them (PROTOCOL 8.5.a).
func (p *Postgres) endLack(plan *datadir.Plan, givenUp bool, freeIn func([]string) (int64, error)) error {
	if time.Since(p.lacked.at) >= lackKept {
		return nil
	}
	free, err := freeIn(p.lacked.dirs)
	if err != nil || free >= p.lacked.bytes {
		return err
	}
	lacks := fmt.Errorf("%w: it needs %d MB, some of that for the WAL that is written meanwhile; %d MB are free in %s",
		ErrNoSpace, p.lacked.bytes>>20, free>>20, strings.Join(p.lacked.dirs, ", "))
	old, err := p.dir.Size()
	links, noLinks := tablespace.Links(p.opt.DataDir)
	switch err := errors.Join(err, noLinks); {
	case err != nil:
		return errors.Join(lacks, err)
	case len(links) > 0 || len(p.lacked.dirs) > 1: // nobody knows which volume lacks the room
		return fmt.Errorf("%w: enlarge the volumes, or make room on them", lacks)
	case free+old < p.lacked.bytes:
		return fmt.Errorf("%w, and this node's old data take only %d MB: enlarge the volume, or make room on it", lacks, old>>20)
	case !givenUp:
		return fmt.Errorf("%w; %w", lacks, ErrOldDataKept)
	}
	p.opt.Log.Warn("the old data are deleted to make room for the copy", "mb", old>>20)
	plan.Garbage = true
	return p.dir.Discard(*plan)
}

var progressLine = regexp.MustCompile(`^\s*(\d+)/(\d+) kB`)

// onProgress reads the lines of pg_basebackup, and tells f how many bytes are copied.
func onProgress(f func(done, total int64)) func(line string) {
	return func(line string) {
		if m := progressLine.FindStringSubmatch(line); m != nil {
			done, _ := strconv.ParseInt(m[1], 10, 64)
			total, _ := strconv.ParseInt(m[2], 10, 64)
			f(done*1024, total*1024)
		}
	}
}

// askSource runs a statement on the source.
func (p *Postgres) askSource(ctx context.Context, db string, env []string, sql string) (string, error) {
	return p.tool(ctx, toolSpec{name: "psql", env: env, args: []string{
		"--no-psqlrc", "--no-password", "--quiet", "--tuples-only", "--no-align", "--dbname=service=" + sourceService + " dbname=" + db, "--command=" + sql,
	}})
}

// askEither is askSource in a database that every source has.
func (p *Postgres) askEither(ctx context.Context, env []string, sql string) (string, error) {
	out, err := p.askSource(ctx, mainDB, env, sql)
	if err != nil && ctx.Err() == nil { // the source may have no database postgres
		if other, e := p.askSource(ctx, templateDB, env, sql); e == nil {
			out, err = other, nil
		}
	}
	return out, err
}

// matchSource makes sure that this node can run a copy of the source: if its data are of an older version than this image, the kit
// comes from there too (PROTOCOL 20.2).
func (p *Postgres) matchSource(ctx context.Context, env []string) error {
	out, err := p.askEither(ctx, env, "SHOW server_version_num")
	if err != nil {
		return fmt.Errorf("ask for the version: %w", err)
	}
	number, err := strconv.Atoi(strings.TrimSpace(out))
	if err != nil {
		return fmt.Errorf("ask for the version: %w", err)
	}
	major := number / 10000
	if _, err = p.programsFor(major); err == nil || major > p.image {
		return err
	}
	path := p.stateFile("kit.copy")
	defer func() { _ = os.Remove(path) }()
	if _, err := p.askEither(ctx, env, `\copy (`+kit.Query(major)+`) to `+conf.SQLText(path)+` (format binary)`); err != nil {
		return fmt.Errorf("ask for postgres %d: %w", major, err)
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := kit.Receive(ctx, p.opt.StateDir, major, f); err != nil && !errors.Is(err, kit.ErrNone) {
		return err
	}
	_, err = p.programsFor(major)
	return err
}

// sourceTablespaces lists the tablespaces of the source that are outside its data directory.
func (p *Postgres) sourceTablespaces(ctx context.Context, env []string) ([]tablespace.Link, error) {
	out, err := p.askEither(ctx, env, "SELECT oid, pg_catalog.pg_tablespace_location(oid) FROM pg_catalog.pg_tablespace")
	if err != nil {
		return nil, fmt.Errorf("ask for tablespaces: %w", err)
	}
	var links []tablespace.Link
	for line := range strings.Lines(out) {
		number, path, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "|")
		if oid, err := strconv.ParseUint(number, 10, 32); err == nil && filepath.IsAbs(path) {
			links = append(links, tablespace.Link{OID: uint32(oid), Path: path})
		}
	}
	return links, nil
}

// placeTablespaces creates a new directory for each tablespace of the source, and returns the arguments that tell
// pg_basebackup about them. The path on the source cannot be used: here it may hold other files, or the source itself
// may use it (PROTOCOL 8.7).
func (p *Postgres) placeTablespaces(ctx context.Context, env []string, plan *datadir.Plan) (args []string, err error) {
	links, err := p.sourceTablespaces(ctx, env)
	if err != nil {
		return nil, err
	}
	escape := strings.NewReplacer("=", `\=`)
	for _, l := range links {
		dir, err := p.spaces.Place(l.OID, l.Path)
		if err != nil {
			return nil, err
		}
		plan.Tablespaces = append(plan.Tablespaces, dir)
		args = append(args, "--tablespace-mapping="+escape.Replace(l.Path)+"="+escape.Replace(dir))
	}
	return args, p.dir.SetPlan(*plan)
}

// measure is the size of a copy of the source; zero: it is not known. It writes nothing here, so it works on a full disk.
func (p *Postgres) measure(ctx context.Context, env []string) int64 {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var size atomic.Int64
	_, _ = p.tool(ctx, toolSpec{
		name: "pg_basebackup", env: env, args: []string{
			"--target=blackhole", "--dbname=service=" + sourceService, "--wal-method=none", "--checkpoint=fast", "--progress", "--no-password", "--no-manifest",
		},
		stderr: onProgress(func(_, total int64) {
			size.Store(total)
			cancel()
		}),
	})
	return size.Load()
}

func (p *Postgres) backup(ctx context.Context, env []string, id cluster.SystemID, plan datadir.Plan, mapping []string, progress func(done, total int64)) error {
	dir := plan.Clone
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	reserve, dirs := int64(cloneReserve), []string{filepath.Dir(dir)}
	for _, d := range plan.Tablespaces {
		dirs = append(dirs, filepath.Dir(d))
	}
	atFirst, err := freeIn(dirs)
	if err != nil {
		return err
	}
	var whole atomic.Int64
	_, err = p.tool(ctx, toolSpec{
		name: "pg_basebackup", env: env, args: append(mapping,
			"--pgdata="+dir, "--dbname=service="+sourceService, "--wal-method=stream", "--checkpoint=fast",
			"--progress", "--no-password", "--label=pgquorum", "--no-manifest",
		),
		stderr: onProgress(func(done, total int64) {
			whole.Store(total)
			if free, err := freeIn(dirs); err != nil || free < total-done+reserve {
				cancel(cmp.Or(err, ErrNoSpace))
			}
			reserve = cloneLeast
			if progress != nil {
				progress(done, total)
			}
		}),
	})
	if strings.Contains(fmt.Sprint(err), "No space left on device") && ctx.Err() == nil { // before a line of progress; or it is the source's disk
		if whole.Store(p.measure(ctx, env)); whole.Load() > 0 && whole.Load()+cloneReserve > atFirst {
			cancel(ErrNoSpace)
		}
	}
	if cause := context.Cause(ctx); cause != nil {
		if errors.Is(cause, ErrNoSpace) {
			p.lacked = lack{needed(whole.Load(), atFirst), time.Now(), dirs}
		}
		return cause
	}
	if strings.Contains(fmt.Sprint(err), "checksum") {
		return fmt.Errorf("the data of the node that is copied are damaged, and its log names the file (docs/runbook.md): %w", err)
	}
	if err != nil {
		return err
	}
	return p.finishCopy(dir, id)
}

// finishCopy makes a standby of a complete copy.
func (p *Postgres) finishCopy(dir string, id cluster.SystemID) error {
	c, err := wal.ReadControl(dir)
	if err != nil {
		return err
	}
	if id != 0 && c.SystemID != id {
		return fmt.Errorf("the source is of system %d, not %d", c.SystemID, id)
	}
	for _, f := range []string{"postmaster.pid", "recovery.signal", "promote"} {
		if err := durable.Remove(filepath.Join(dir, f)); err != nil {
			return err
		}
	}
	return p.save(filepath.Join(dir, "standby.signal"), nil)
}

// freeIn is the free space of the volumes that hold some directories. How much of a copy goes into which volume is not known before, so only
// the sum counts.
func freeIn(dirs []string) (free int64, err error) {
	seen := map[uint64]bool{}
	for _, dir := range dirs {
		var st syscall.Statfs_t
		info, err := os.Stat(dir)
		if err = errors.Join(err, syscall.Statfs(dir, &st)); err != nil {
			return 0, fmt.Errorf("ask for free space: %w", err)
		}
		if dev := info.Sys().(*syscall.Stat_t).Dev; !seen[dev] {
			seen[dev] = true
			free += int64(st.Bavail) * st.Bsize
		}
	}
	return free, nil
}

// Fill puts the files of a backup into a directory without a database; see datadir.Unpack. place makes the directory of a tablespace that was at source. It returns the
// settings with which recovery gets the WAL, and what ends that.
type Fill func(ctx context.Context, dir string, place func(oid uint32, source string) (string, error)) (settings []string, done func() error, err error)

// Restore makes the data directory of a new cluster from a backup, and recovers it up to the end that the settings name. What a failed
// attempt has left is deleted: it is only a copy.
func (p *Postgres) Restore(ctx context.Context, fill Fill) error {
	p.work.Lock()
	defer p.work.Unlock()
	if err := p.dir.BeginRestore(); err != nil {
		return fmt.Errorf("restore a backup: %w", err)
	}
	settings, done, err := fill(ctx, p.opt.DataDir, func(oid uint32, source string) (string, error) {
		dir, err := p.spaces.Place(oid, source)
		if err != nil {
			return "", err
		}
		link := p.dataFile("pg_tblspc/" + strconv.FormatUint(uint64(oid), 10)) // DropRestore goes by it
		return dir, errors.Join(os.MkdirAll(filepath.Dir(link), 0o700), os.Symlink(dir, link))
	})
	var said string
	if err == nil {
		if err = p.moveWAL(); err == nil {
			said, err = p.single(ctx, stopSubscriptions, settings...)
		}
		err = errors.Join(err, done())
	}
	var c wal.Control
	if err == nil {
		c, err = wal.ReadControl(p.opt.DataDir)
	}
	if err == nil && c.State != wal.StateShutDown {
		err = fmt.Errorf("its recovery left the server %s", c.State)
	}
	if err == nil {
		err = p.spaces.MoveOut()
	}
	if err != nil {
		return fmt.Errorf("restore a backup: %w", errors.Join(err, p.dir.DropRestore()))
	}
	if strings.Contains(said, `subname = "`) {
		p.opt.Log.Warn("the subscriptions of the restored data are switched off: ALTER SUBSCRIPTION ... ENABLE switches one on (docs/backups.md)")
	}
	return p.dir.EndInit(c.SystemID)
}

// stopSubscriptions keeps a restored copy from taking the changes that are meant for the original.
const stopSubscriptions = "UPDATE pg_subscription SET subenabled = false WHERE subenabled RETURNING subname\n"

// moveWAL puts pg_wal where the user wants it, as initdb does.
func (p *Postgres) moveWAL() error {
	to := proc.Variable(p.opt.Env, "POSTGRES_INITDB_WALDIR")
	if to == "" {
		return nil
	}
	from := p.dataFile("pg_wal")
	if entries, err := os.ReadDir(to); err == nil && len(entries) > 0 {
		return fmt.Errorf("%s (POSTGRES_INITDB_WALDIR) is not empty: it has %s", to, entries[0].Name())
	}
	for _, dir := range []string{"archive_status", "summaries"} {
		if exists(filepath.Join(from, dir)) {
			if err := os.MkdirAll(filepath.Join(to, dir), 0o700); err != nil {
				return err
			}
		}
	}
	if err := os.RemoveAll(from); err != nil {
		return err
	}
	return errors.Join(os.Symlink(strings.TrimSuffix(to, "/"), from), durable.SyncDir(p.opt.DataDir))
}

// Local is how a program beside us reaches this Postgres; empty: it does not run, or has only begun to start.
func (p *Postgres) Local() basebackup.Server {
	p.mu.Lock()
	s := p.server
	p.mu.Unlock()
	if s == nil {
		return basebackup.Server{}
	}
	dir, port, err := s.address()
	if err != nil {
		return basebackup.Server{}
	}
	return basebackup.Server{Dir: dir, Port: port, Password: string(p.creds().Local)}
}
