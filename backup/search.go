// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/progress"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// PostgreSQL finds out that a recovery target cannot be reached only after the base backup is downloaded and all WAL is
// replayed, and for a time it may stop too late (see stopFinder). So a search reads the archived WAL beforehand,
// without a server. It turns a time, an LSN or a restore point into the exact record at which recovery stops, finds
// gaps and damage on the way, and measures the disk space that the restore needs (PROTOCOL 19.9).
//
// A repository is one cluster's folder in the bucket, and an inventory is what a listing of it offers for a restore.

// Search reads the archived WAL, to find a target or the drops. It writes nothing to the bucket.
type Search struct {
	Bucket bucket.Bucket
	Spool  string         // a directory for a few segments, which it creates and removes
	Steps  progress.Steps // may be nil

	// KeepWAL leaves the segments that lead to the target in Spool, as far as there is space. Spool must then be
	// pgquorum_restore in the directory that is restored.
	KeepWAL bool
	// DataDir is that of the local node, or empty. ListDrops reads the names of schemas and databases there.
	DataDir string
	// ReadCatalog, if set, is asked where DataDir does not help. It returns a file of that system's data directory, or nil.
	ReadCatalog func(ctx context.Context, system uint64, path string) []byte
	// ToUTF8, if set, converts a name from the encoding of its database (see wal.Drop), or else returns it as it is.
	ToUTF8 func(ctx context.Context, name string, encoding int) string

	// Patience is how long a target that the archive does not reach yet is waited for.
	Patience time.Duration
	// Cluster is the ID of the running cluster that asks, or empty. Archived then waits until all that it has committed is
	// in the bucket, and reports whether it is.
	Cluster  string
	Archived func(context.Context) bool
}

// Found is the plan for a target, and what the WAL says about it.
type Found struct {
	*RestorePlan
	LastCommit time.Time // that is restored; zero: unknown, or within the base backup
	WALBytes   int64     // to replay

	// These include what the WAL adds to the base backup, unless the target is the end.
	DataBytes int64 // the size of the restored data
	PeakBytes int64 // the most disk space that the restore takes
}

// foundAt describes a recovery that ends where stop has found.
func (p *RestorePlan) foundAt(stop stopFinder) Found {
	return Found{
		RestorePlan: p, LastCommit: stop.lastCommit, WALBytes: int64(stop.end - p.Base.Start.LSN),
		DataBytes: p.Base.Bytes + stop.grown, PeakBytes: p.Base.Bytes + stop.mostGrown + p.walSpace(),
	}
}

// errBeyondArchive means that more WAL could bring the target.
var errBeyondArchive = errors.New("the target is not reached")

// Find plans a restore. The WAL that leads to the target is read and checked, unless the target is the end.
func (q Search) Find(ctx context.Context, m RecoveryTarget) (Found, error) {
	if now := time.Now(); m.Time.After(now) {
		return Found{}, fmt.Errorf("%s is in the future: it is %s now", m, now.UTC().Format(time.RFC3339))
	}
	if m.Month != "" {
		return q.findMonthly(ctx, m)
	}
	repo, err := chooseRepository(ctx, q.Bucket, m, q.Cluster)
	if err != nil {
		return Found{}, err
	}
	found, err := q.awaitTarget(ctx, repo, m)
	if err != nil {
		return found, fmt.Errorf("%w%s", err, unsearchedFolders(ctx, repo, m))
	}
	if warning := found.Warning(); warning != "" {
		q.Steps.Begin(warning)
	}
	if q.KeepWAL && freeBytes(q.Spool) < found.PeakBytes { // the data may grow faster than replay frees that WAL
		found.spooled = nil
		return found, os.RemoveAll(q.Spool)
	}
	return found, nil
}

// Warning says what is wrong with the base backup, if anything.
func (f Found) Warning() string {
	if len(f.Base.Damage) == 0 {
		return ""
	}
	return fmt.Sprintf("warning: only the base backup %s leads to this target, and it has damaged pages, first %s", f.Base.ID, f.Base.Damage[0])
}

// awaitTarget repeats the search, for as long as Patience allows, while the archive ends before the target.
func (q Search) awaitTarget(ctx context.Context, repo *Repository, m RecoveryTarget) (Found, error) {
	if m.isEnd() && q.Cluster != "" && !q.awaitArchive(ctx, repo) {
		q.Steps.Begin("the backups may lack the cluster's newest commits")
	}
	// A time is normally reached by a later commit. An idle cluster has none, so its word that the archive is complete
	// counts instead (PROTOCOL 25.8).
	complete := false
	for deadline := time.Now().Add(q.Patience); ; wait(ctx, nil, time.Second) {
		last := !time.Now().Before(deadline)
		found, err := q.findIn(ctx, repo, m, complete)
		if !errors.Is(err, errBeyondArchive) || last {
			return found, err
		}
		complete = complete || q.awaitArchive(ctx, repo)
		q.Steps = nil
	}
}

// awaitArchive reports whether the repository has all commits up to the call.
func (q Search) awaitArchive(ctx context.Context, repo *Repository) bool {
	q.Steps.Begin("waiting for the newest WAL")
	if q.Cluster == "" {
		return false
	}
	current, err := chooseRepository(ctx, q.Bucket, RecoveryTarget{}, q.Cluster)
	return err == nil && current.ID == repo.ID && q.Archived(ctx)
}

// findIn takes a base backup with damaged pages only if no other leads to the target (PROTOCOL 24.7).
func (q Search) findIn(ctx context.Context, repo *Repository, m RecoveryTarget, complete bool) (Found, error) {
	s, err := repo.settledInventory(ctx)
	if err != nil {
		return Found{}, err
	}
	found, failure := q.findAmong(ctx, s, m, complete)
	if failure == nil || errors.Is(failure, errBeyondArchive) || len(s.folder(damagedFolder)) == 0 {
		return found, failure
	}
	all, err := s.addDamaged(ctx, s.bases)
	if err != nil {
		return Found{}, errors.Join(failure, err)
	}
	return q.findAmong(ctx, s.inventory(s.lineage, all), m, complete)
}

// findAmong searches from the base backups in s. complete means that the archive has all of the cluster's commits.
func (q Search) findAmong(ctx context.Context, s inventory, m RecoveryTarget, complete bool) (Found, error) {
	p, err := s.plan(ctx, m)
	if err != nil {
		return Found{}, err
	}
	if m.isEnd() {
		return p.foundAt(stopFinder{end: max(p.end, p.Base.Start.LSN)}), nil
	}
	stop := stopFinder{target: m, consistent: p.Base.End.LSN}
	if m.Point != "" {
		p.Base, stop, err = q.findPoint(ctx, s, m)
	} else {
		stop.growth = s.repo.growthAfter(ctx, p.Base)
		err = q.scan(ctx, p, p.Base.Start.LSN, stop.read)
	}
	// Commit times come from the primaries' clocks, and a wrong one would put the stop in the wrong place.
	if err == nil && stop.next != 0 {
		err = q.checkClocks(ctx, s, p, stop)
	}
	switch {
	case err != nil:
		return Found{}, err
	case !stop.reached && (!complete || m.Time.IsZero()):
		return Found{}, stop.notReached(s.repo)
	case stop.end < p.Base.End.LSN: // the clocks of its node and the primary differed
		return Found{}, fmt.Errorf("%s is within the base backup %s: name a time before %s, or a later one", m, p.Base.ID, p.Base.Began.UTC().Format(time.RFC3339))
	}
	p.lastRecord, p.Time = stop.start, cmp.Or(m.Time, stop.pointAt, later(stop.lastCommit, p.Base.Ended))
	return p.foundAt(stop), nil
}

// findPoint searches the WAL after each base backup, the newest first.
func (q Search) findPoint(ctx context.Context, s inventory, m RecoveryTarget) (base BaseBackup, stop stopFinder, err error) {
	q.KeepWAL = false        // most of what it reads is not replayed
	until := ^cluster.LSN(0) // the WAL from here on has been searched, from a later base backup
	for _, base = range slices.Backward(s.consistentBases()) {
		stop = stopFinder{target: m, consistent: base.End.LSN, growth: s.repo.growthAfter(ctx, base)}
		err = q.scan(ctx, s.wholeWAL(), base.Start.LSN, func(r wal.Record) bool { return r.Start < until && stop.read(r) })
		until = base.End.LSN
		if err != nil || stop.reached {
			break
		}
	}
	return base, stop, err
}

// wholeWAL is a plan that only serves to read the WAL.
func (s inventory) wholeWAL() *RestorePlan {
	return &RestorePlan{Line: s.repo, lineage: s.lineage, end: s.end()}
}

// stopFinder finds the last record to replay for a target.
//
// With recovery_target_time, Postgres replays everything up to the first commit after that time. But DROP DATABASE deletes
// its files before it commits. So recovery stops right after the last transaction that had ended by then.
type stopFinder struct {
	target     RecoveryTarget
	consistent cluster.LSN // the end of the base backup

	reached             bool
	start, end          cluster.LSN // of that record
	lastCommit, pointAt time.Time   // of the last commit that is replayed, and of the restore point
	seenCommit          time.Time   // of the last commit that was read

	next   cluster.LSN // the first transaction that ended after a target time; zero: none
	nextAt time.Time

	growth           *wal.Growth // nil: it is not measured
	grown, mostGrown int64       // up to the last record to replay
}

func (f *stopFinder) read(r wal.Record) (more bool) {
	// keep means that recovery replays at least up to this record. It cannot stop before the data is consistent.
	keep := r.Start < f.consistent
	switch m := f.target; {
	case m.Point != "":
		if name, at := r.RestorePoint(); name == m.Point && r.End >= f.consistent {
			keep, f.reached, f.pointAt = true, true, at
		}
	case m.LSN != 0:
		keep, f.reached = r.Start < m.LSN, r.End >= m.LSN
	default:
		at, ends := r.TransactionEnd()
		f.reached = ends && at.After(m.Time)
		if f.reached {
			f.next, f.nextAt = r.Start, at
		}
		keep = !f.reached && (keep || ends || r.PreparedBy(m.Time))
	}
	if at, commits := r.Commit(); commits {
		f.seenCommit = at
	}
	if keep {
		f.start, f.end, f.lastCommit = r.Start, r.End, f.seenCommit
	}
	f.measure(r, keep)
	return !f.reached || f.target.Point != "" // a later restore point of the same name wins
}

func (f *stopFinder) measure(r wal.Record, replayed bool) {
	if f.growth == nil {
		return
	}
	f.growth.Read(r)
	if replayed {
		f.grown, f.mostGrown = f.growth.Bytes, f.growth.Peak
	}
}

func (f *stopFinder) notReached(repo *Repository) error {
	why := "has no commit after " + f.target.Time.UTC().Format(time.RFC3339)
	switch {
	case f.target.Point != "":
		return fmt.Errorf("%w: %s has no restore point %q after a base backup: check the name, or give a time", errBeyondArchive, repo.ID, f.target.Point)
	case f.target.LSN != 0:
		why = "ends at " + f.end.String()
	}
	return fmt.Errorf("%w: %s %s: name an earlier target, or set PGQUORUM_RESTORE=%[2]s@latest", errBeyondArchive, repo.ID, why)
}

// maxCounted bounds the WAL that is read only to count its commits.
const maxCounted = 256 << 20

// CommitsAfter counts archived commits that a restore leaves out. There may be more.
func (q Search) CommitsAfter(ctx context.Context, f Found) (n int) {
	q.Steps = nil
	if f.lastRecord == 0 {
		return 0
	}
	_ = q.scan(ctx, f.RestorePlan, f.lastRecord, func(r wal.Record) bool { // damage after the target is no obstacle
		if _, commits := r.Commit(); commits && r.Start > f.lastRecord {
			n++
		}
		return r.Start < f.lastRecord+maxCounted
	})
	return n
}

// scan visits the records from an LSN on, until visit returns false or the archive ends. A gap or damage before that is an
// error.
func (q Search) scan(ctx context.Context, p *RestorePlan, from cluster.LSN, visit func(wal.Record) bool) (err error) {
	if err := os.MkdirAll(q.Spool, 0o700); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	f := newFetcher(p.Line, p.lineage, q.Spool)
	f.from = from
	if q.KeepWAL {
		f.keepBytes = (freeBytes(q.Spool) - p.Base.Bytes) / 2 // replay needs the rest
	}
	defer func() {
		cancel()
		for _, d := range f.downloads {
			<-d.done
		}
		if q.KeepWAL && err == nil {
			p.spooled = f.downloads
			maps.DeleteFunc(p.spooled, func(_ string, d *download) bool { return !d.kept })
		} else {
			err = cmp.Or(err, os.RemoveAll(q.Spool))
		}
	}()
	scanned, first, more := q.Steps.Begin("searching the WAL"), p.lineage.segmentNo(from), true
	for n := first; ; n++ {
		scanned(int64((n-first)*p.lineage.segmentSize), 0)
		whole, err := f.readSegment(ctx, n, func(r wal.Record) bool {
			more = r.Start < from || visit(r)
			return more
		})
		switch {
		case !more:
			return nil
		case err != nil && !errors.Is(err, errAbsent):
			return err
		// Only the archive's last segment may be unfinished, and only one after that may be absent.
		case !whole && p.lineage.segmentStart(n+1) < p.end, err != nil && p.lineage.segmentStart(n) < p.end:
			return p.Line.newDamageError(p.Line.walKey(p.lineage.segmentName(n)), "it is missing")
		case !whole:
			return nil
		}
	}
}

// readSegment visits the records that begin in segment n, and reports whether it is complete.
func (f *fetcher) readSegment(ctx context.Context, n uint64, visit func(wal.Record) bool) (whole bool, err error) {
	name := f.lineage.segmentName(n)
	got, err := f.await(ctx, name, n)
	if err != nil {
		return false, err
	}
	if got.err != nil {
		return false, got.err
	}
	file, err := f.searchParams(ctx, n)
	if err != nil {
		return false, err
	}
	if err := cmp.Or(wal.Records(file, visit), f.checkRecords(file, got.key, name)); err != nil {
		return false, err
	}
	return got.key == f.repo.walKey(name), f.keepOrRemove(name, got)
}

// keepOrRemove leaves a searched segment in the spool for recovery, as long as keepBytes lasts.
func (f *fetcher) keepOrRemove(name string, got *download) error {
	f.keepBytes -= int64(f.lineage.segmentSize)
	if f.keepBytes < 0 {
		return os.Remove(filepath.Join(f.spool, name))
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.downloads[name], got.kept = got, true
	return nil
}
