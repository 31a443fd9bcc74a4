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
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgctl/data/tablespace"
	"github.com/pgquorum/pgquorum/pgctl/replication/discarded"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A clone replaces this node's data with a base backup of another node, the source.
//
// The old data may be the last copy of something, and the source may fail at any moment. So the copy is made beside the
// data directory, and takes its place only when it is complete. The old data is kept at least until the copy streams.
// Only if both do not fit, and the old data has been given up, is that deleted first. Each step is first recorded in a
// plan, from which package datadir resumes after a crash.

// ErrNoSpace means that the volume is too small for a clone (PROTOCOL 8.5).
var ErrNoSpace = errors.New("no space for a clone")

// ErrOldDataKept means that the clone would fit if the old data directory were deleted (PROTOCOL 8.5.a).
var ErrOldDataKept = errors.New("this node's old data occupies the space")

// Free space to leave beside a clone: when it begins, including the WAL that arrives meanwhile; and at all times, for
// the node itself.
const (
	cloneReserve = cluster.CloneReserve
	cloneMinFree = 64 << 20
)

// spaceShortfall is the disk space that the last clone needed and did not have. Each attempt forces a checkpoint on the
// source, so the next one waits until that much is free, or until the source may have shrunk.
type spaceShortfall struct {
	bytes int64
	at    time.Time
	dirs  []string // the target directories
}

const shortfallTTL = 10 * time.Minute

// spaceNeeded is the free space that the next attempt needs, after a clone of data bytes did not fit into free.
func spaceNeeded(data, free int64) int64 {
	if data+cloneReserve > free {
		return data + cloneReserve
	}
	return free + cloneReserve // the WAL streamed meanwhile used the rest
}

// recoverLimit bounds crash recovery of the data that a clone replaces. It only serves to report what is discarded.
const recoverLimit = 30 * time.Second

// Clone takes a base backup of the source, and replaces our data directory once it is complete. The old directory is
// kept until ConfirmStreaming. The backup's application_name is in no list of synchronous standbys (PROTOCOL 3.1.d).
func (p *Postgres) Clone(ctx context.Context, src Source, id cluster.SystemID, progress func(done, total int64)) error {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	// The spare file reserves the few blocks that the plan needs on a full disk.
	defer p.dir.MakeSpare()
	if err := p.dir.DropSpare(); err != nil {
		return err
	}
	if src.GivenUp { // the source may have grown since it was measured
		p.shortfall = spaceShortfall{}
	}
	began := time.Now()
	err := p.clone(ctx, src, id, progress)
	ranOutOfSpace := p.shortfall.at.After(began)
	if ranOutOfSpace {
		// The size is known now. So the second attempt can delete the old data if that helps, or tell how much is missing.
		src.Fork.LSN = 0 // the diverged WAL is saved already
		src.GivenUp = src.GivenUp && time.Since(began) < shortfallTTL
		err = p.clone(ctx, src, id, progress)
	}
	if err != nil {
		return fmt.Errorf("clone from %s: %w", src.Host, err)
	}
	p.shortfall = spaceShortfall{}
	if src.External == nil { // a member's data has our own role, so none has to be borrowed any more
		return p.returnRole()
	}
	return nil
}

// clone is one attempt.
func (p *Postgres) clone(ctx context.Context, src Source, id cluster.SystemID, progress func(done, total int64)) error {
	if p.Running() {
		return errors.New("postgres is running")
	}
	plan, err := p.dir.FinishSwap()
	if err != nil {
		return err
	}
	// The fork is where this node's WAL left the cluster's history. What follows it is saved for the operator.
	hasDiverged := src.Fork.LSN != 0
	isUntouched := plan.Kind == "" // by an earlier rewind or clone
	if hasDiverged && isUntouched {
		p.saveDivergedBeforeClone(ctx, src.Fork)
	}
	// Old directories that would be deleted once this clone streams are removed now, to free space for it.
	if err := p.dir.PruneReplaced(); err != nil {
		return err
	}

	plan = p.planClone(plan)
	env, err := p.sourceEnv(src, "pg_basebackup")
	if err != nil {
		return err
	}
	if err := p.ensureSourcePrograms(ctx, env); err != nil {
		return err
	}
	if src.GivenUp { // the old data must not be deleted for a clone that could not read the source's files
		if err := checkCopy(ctx, p, env, datadir.DeleteData); err != nil {
			return err
		}
	}
	if err := p.resolveShortfall(&plan, src.GivenUp, freeSpace); err != nil {
		return err
	}
	if err := p.dir.SetPlan(plan); err != nil {
		return err
	}

	args, err := p.mapTablespaces(ctx, env, &plan)
	if err != nil {
		return errors.Join(err, p.dir.DropClone(plan))
	}
	if src.External != nil && src.External.Slot != "" {
		args = append(args, "--slot="+src.External.Slot)
	}
	// The source has had its pages checked and any damage is known, so a wrong checksum must not end the clone.
	if src.Scrubbed {
		args = append(args, "--no-verify-checksums")
	}
	sourceIsMember := src.External == nil
	if err := p.runBaseBackup(ctx, env, id, plan, args, sourceIsMember, progress); err != nil {
		return errors.Join(err, p.dir.DropClone(plan))
	}
	return p.installClone(plan, src.Keep)
}

// saveDivergedBeforeClone saves what the old data has after the fork. Its rows can be exported only after crash recovery.
// That would spoil a standby's data, which must stay usable in case the clone fails, so there only the WAL is saved.
func (p *Postgres) saveDivergedBeforeClone(ctx context.Context, fork discarded.Fork) {
	if p.recoveryTaintsWAL(0) {
		discarded.RemoveDatabaseNames(p.opt.StateDir)
		p.saveDiverged(ctx, fork)
		return
	}
	limited, cancel := context.WithTimeout(ctx, recoverLimit)
	defer cancel()
	if err := p.recoverCrash(limited); err != nil {
		p.opt.Log.Warn("cannot save the discarded transactions", "err", err)
		return
	}
	p.saveDiverged(ctx, fork)
}

// installClone puts the complete copy in the place of the old data. With keep, that becomes the rollback copy of an
// upgrade or a restore.
func (p *Postgres) installClone(plan datadir.Plan, keep bool) error {
	// pending has the tablespaces that the next start would create during replay.
	p.pending.set(nil) // they belonged to the WAL of the old directory
	if keep {
		was, err := p.describeIfKept(true)
		if err != nil {
			return errors.Join(err, p.dir.DropClone(plan))
		}
		return p.dir.SwapFor(plan, was)
	}
	plan.Step = datadir.StepSwap
	if err := p.dir.SetPlan(plan); err != nil { // from here on, a restart finishes the swap
		return err
	}
	return p.dir.Swap(plan)
}

// planClone returns the plan of a new clone, given the last one.
func (p *Postgres) planClone(last datadir.Plan) datadir.Plan {
	older := last.Older
	if last.Old != "" { // the clone before this one never streamed, so what it has replaced may be the better copy
		older = append(older, last.Old)
	}
	// Garbage marks data that an interrupted step has left unusable. Intact says that the node's own files, such as its
	// configuration, are undamaged.
	return datadir.Plan{
		Kind:    datadir.PlanClone,
		Step:    datadir.StepBackup,
		Garbage: last.Garbage,
		Clone:   p.dir.UnusedSiblingPath("clone"),
		Old:     p.dir.UnusedSiblingPath("old"),
		Older:   older,
		Intact:  last.Intact || !last.Garbage,
	}
}

// ConfirmStreaming records that the current data directory streams. If a clone put it there, the replaced ones may be
// deleted.
func (p *Postgres) ConfirmStreaming() error {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	return p.dir.ConfirmStreaming()
}

// resolveShortfall returns an error if the space that the last clone lacked is still missing. If an operator has given
// up the old data and the clone fits without it, it deletes that instead (PROTOCOL 8.5.a).
func (p *Postgres) resolveShortfall(plan *datadir.Plan, givenUp bool, freeIn func([]string) (int64, error)) error {
	if time.Since(p.shortfall.at) >= shortfallTTL {
		return nil
	}
	free, err := freeIn(p.shortfall.dirs)
	if err != nil || free >= p.shortfall.bytes {
		return err
	}
	noSpace := fmt.Errorf("%w: it needs %s, some of that for the WAL that is written meanwhile; %s are free in %s",
		ErrNoSpace, bytesize.Format(p.shortfall.bytes), bytesize.Format(free), strings.Join(p.shortfall.dirs, ", "))
	old, err := p.dir.Size()
	links, linksErr := tablespace.Links(p.opt.DataDir)
	err = errors.Join(err, linksErr)
	switch {
	case err != nil:
		return errors.Join(noSpace, err)
	case len(links) > 0 || len(p.shortfall.dirs) > 1: // it is unknown which volume is short of space
		return fmt.Errorf("%w: enlarge the volumes, or free space on them", noSpace)
	case free+old < p.shortfall.bytes:
		return fmt.Errorf("%w, and this node's old data takes only %s: enlarge the volume, or free space on it", noSpace, bytesize.Format(old))
	case !givenUp:
		return fmt.Errorf("%w; %w", noSpace, ErrOldDataKept)
	}
	p.opt.Log.Warn("deleting the old data to free space for the clone", "size", bytesize.Format(old))
	plan.Garbage = true
	return p.dir.Discard(*plan)
}

// ensureSourcePrograms ensures that this node can run a clone of the source: if that has an older major version than
// this image, it fetches the binaries of that version, the "kit", from there too (PROTOCOL 20.2).
func (p *Postgres) ensureSourcePrograms(ctx context.Context, env []string) error {
	out, err := p.querySourceAnyDB(ctx, env, "SHOW server_version_num")
	if err != nil {
		return fmt.Errorf("query the source's version: %w", err)
	}
	number, err := strconv.Atoi(strings.TrimSpace(out))
	if err != nil {
		return fmt.Errorf("query the source's version: %w", err)
	}
	major := number / 10000
	_, err = p.programsFor(major)
	if err == nil || major > p.imageMajor { // it has them, or no kit would help
		return err
	}
	path := p.stateFile("kit.copy")
	defer func() { _ = os.Remove(path) }()
	if _, err := p.querySourceAnyDB(ctx, env, `\copy (`+kit.Query(major)+`) to `+conf.QuoteLiteral(path)+` (format binary)`); err != nil {
		return fmt.Errorf("fetch the binaries of postgres %d: %w", major, err)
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

// mapTablespaces creates a new directory for each tablespace of the source, and returns the --tablespace-mapping
// arguments. The source's path cannot be used: here it may hold other files, or be the very directory that the source
// uses (PROTOCOL 8.7).
func (p *Postgres) mapTablespaces(ctx context.Context, env []string, plan *datadir.Plan) (args []string, err error) {
	links, err := p.sourceTablespaces(ctx, env)
	if err != nil {
		return nil, err
	}
	escape := strings.NewReplacer("=", `\=`)
	for _, l := range links {
		dir, err := p.tablespaces.CreateCloneDir(l.OID, l.Path)
		if err != nil {
			return nil, err
		}
		plan.Tablespaces = append(plan.Tablespaces, dir)
		args = append(args, "--tablespace-mapping="+escape.Replace(l.Path)+"="+escape.Replace(dir))
	}
	return args, p.dir.SetPlan(*plan)
}

// runBaseBackup copies the source. With trim, the primary retains the WAL that does not fit here.
func (p *Postgres) runBaseBackup(ctx context.Context, env []string, id cluster.SystemID, plan datadir.Plan, mapping []string, trim bool, progress func(done, total int64)) error {
	dir := plan.Clone
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	dirs := []string{filepath.Dir(dir)}
	for _, d := range plan.Tablespaces {
		dirs = append(dirs, filepath.Dir(d))
	}
	freeAtStart, err := freeSpace(dirs)
	if err != nil {
		return err
	}
	var totalSize atomic.Int64
	streamed := &cloneWAL{dir: dir, free: func() (int64, error) { return freeSpace(dirs) }}
	if trim {
		go streamed.watch(ctx)
	}
	report := onProgress(func(done, total int64) {
		isFirstReport := totalSize.Swap(total) == 0
		tooLarge := isFirstReport && total+cloneReserve > freeAtStart
		if trim {
			streamed.makeRoom(total - done)
		}
		// The clone ends before it fills the disk, which the node itself needs.
		free, err := freeSpace(dirs)
		if err != nil || tooLarge || free < total-done+cloneMinFree {
			cancel(cmp.Or(err, ErrNoSpace))
		}
		if progress != nil {
			progress(done, total)
		}
	})
	_, err = p.runTool(ctx, toolSpec{
		name: "pg_basebackup", env: env, args: append(mapping,
			"--pgdata="+dir, "--dbname=service="+sourceService, "--wal-method=stream", "--checkpoint=fast",
			"--progress", "--verbose", "--no-password", "--label=pgquorum", "--no-manifest", "--no-sync",
		),
		stderr: func(line string) { streamed.readLine(line); report(line) },
	})
	// A disk may have been full before any progress report, and it may be the source's. The size tells which.
	if strings.Contains(fmt.Sprint(err), "No space left on device") && ctx.Err() == nil {
		totalSize.Store(p.measureSource(ctx, env))
		if totalSize.Load() > 0 && totalSize.Load()+cloneReserve > freeAtStart {
			cancel(ErrNoSpace)
		}
	}
	if cause := context.Cause(ctx); cause != nil {
		if errors.Is(cause, ErrNoSpace) {
			p.shortfall = spaceShortfall{spaceNeeded(totalSize.Load(), freeAtStart), time.Now(), dirs}
		}
		return cause
	}
	if strings.Contains(fmt.Sprint(err), "checksum") {
		return fmt.Errorf("the data of the source node is corrupt, and its log names the file (docs/guides/troubleshooting.md#a-page-is-damaged): %w", err)
	}
	if err != nil {
		return err
	}
	trimmed, err := streamed.finish()
	if err != nil {
		return err
	}
	if trimmed {
		p.opt.Log.Info("the wal of the copy does not fit: its rest will be streamed from the primary")
	}
	if err := syncClone(plan); err != nil {
		return err
	}
	return p.finishClone(dir, id)
}

// syncClone makes a copy durable. pg_basebackup would sync each file on its own.
func syncClone(plan datadir.Plan) error {
	for _, dir := range append([]string{plan.Clone}, plan.Tablespaces...) {
		if err := durable.SyncVolume(dir); err != nil {
			return err
		}
	}
	return nil
}

// measureSource returns the size of a base backup of the source, or 0 if it is unknown. It writes nothing here, so it
// works on a full disk.
func (p *Postgres) measureSource(ctx context.Context, env []string) int64 {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	target := []string{"--target=blackhole"}
	if !pgmajors.BackupTargets.In(p.major()) {
		target = []string{"--format=tar", "--pgdata=-"} // which fails if the source has tablespaces
	}
	var size atomic.Int64
	_, _ = p.runTool(ctx, toolSpec{
		name: "pg_basebackup", env: env,
		args: append(target, "--dbname=service="+sourceService, "--wal-method=none", "--checkpoint=fast", "--progress", "--no-password", "--no-manifest"),
		stderr: onProgress(func(_, total int64) {
			size.Store(total)
			cancel()
		}),
	})
	return size.Load()
}

var progressLine = regexp.MustCompile(`^\s*(\d+)/(\d+) kB`)

// onProgress parses the progress reports of pg_basebackup and passes them to f, in bytes.
func onProgress(f func(done, total int64)) func(line string) {
	return func(line string) {
		if m := progressLine.FindStringSubmatch(line); m != nil {
			done, _ := strconv.ParseInt(m[1], 10, 64)
			total, _ := strconv.ParseInt(m[2], 10, 64)
			f(done*1024, total*1024)
		}
	}
}

// finishClone turns a complete base backup into a standby.
func (p *Postgres) finishClone(dir string, id cluster.SystemID) error {
	c, err := wal.ReadControl(dir)
	if err != nil {
		return err
	}
	if id != 0 && c.SystemID != id {
		return fmt.Errorf("the source has system identifier %d, not %d", c.SystemID, id)
	}
	for _, f := range []string{"postmaster.pid", "recovery.signal", "promote"} {
		if err := durable.Remove(filepath.Join(dir, f)); err != nil {
			return err
		}
	}
	return p.writer.save(filepath.Join(dir, "standby.signal"), nil)
}
