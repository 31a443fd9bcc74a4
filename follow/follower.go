// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/progress"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/replication/pgremote"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A standby cluster is a copy of a source at another site: its servers, or its backups in a bucket. None of its nodes
// may write, so they run no raft, and each follows by itself. About once a second, a node takes a step:
//
//  1. It clones the source if it has no copy.
//  2. It asks the source's servers, chooses one, and checks that its own WAL fits that one's timeline history. After a
//     fork, where the source has gone on without some of that WAL, it clones again, or keeps the copy and reports why.
//  3. It arranges for WAL to arrive. With a delay, that waits in the spool, a directory which Postgres does not read.
//  4. It takes over the source's configuration, starts Postgres if necessary, and publishes its status.
//
// The record is what a node stores about all this. A node is demoted from the end of its own cluster until it has
// followed a primary. It is outrun if the source has gone on where the copy cannot follow, as after a restore.

const (
	stepInterval  = time.Second
	checkInterval = 2 * time.Second
	// maxBackoff is the longest wait after a failed clone or start. Each clone forces a checkpoint on the source.
	maxBackoff = time.Minute
	// maxRetained is how much WAL the slot may hold on the source before that is reported.
	maxRetained = 1 << 30
	// streamPatience is how long the WAL receiver may be absent, although the source answers, before that is reported.
	streamPatience = 10 * time.Second
	// startPatience is how long a step waits for Postgres, which may need the WAL that the next steps bring.
	startPatience = 30 * time.Second
)

// Options configure a Follower.
type Options struct {
	Address     string // PGQUORUM_FOLLOW; it may be empty on a volume that has followed
	Credentials bucket.Credentials
	Delay       time.Duration
	NoRewind    bool
	Slot        string // unique to this node of this cluster
	Postgres    *pgctl.Postgres
	DataDir     string
	StateDir    string
	Log         *slog.Logger

	// PeersRejoin reports whether this site may have no other whole copy, but can expect one. It may be nil.
	PeersRejoin func() bool
}

// Follower keeps this node's data directory a copy of the source.
type Follower struct {
	opt  Options
	turn chan struct{} // held while the source is used; it guards what follows

	source    source
	config    importer
	collation collationCheck
	chosen    int             // the server that is followed; -1: none yet
	following pgctl.Following // where Postgres streams from; zero: it only reads pg_wal
	limits    map[string]int  // of the control file, when Postgres was started
	backoff   time.Duration
	retryAt   time.Time
	failure   error     // of the last check, clone or start
	caughtUp  time.Time // when replay last had all of the source's WAL
	streamed  time.Time // when it last streamed, or could not be expected to

	reinit  *reinit // nil: none is requested
	reinits int     // that have finished; guarded by mu

	spool atomic.Pointer[spool] // nil: no WAL is held back

	mu     sync.Mutex
	record record
	status cluster.FollowStatus
}

// SlotName is the same for every volume of a node, and differs between clusters, whose seeds differ.
func SlotName(seed string, node cluster.NodeName) string {
	sum := sha256.Sum256([]byte(seed + " " + string(node)))
	return fmt.Sprintf("%s%.32s_%x", cluster.FollowSlotPrefix, strings.NewReplacer("-", "_", ".", "_").Replace(strings.ToLower(string(node))), sum[:4])
}

// Open returns nil for a node that neither follows nor has followed.
func Open(opt Options) (*Follower, error) {
	r, found, err := loadRecord(opt.StateDir)
	if err != nil || (!found && opt.Address == "") {
		return nil, err
	}
	opt.Slot = cmp.Or(r.Slot, opt.Slot)
	f := &Follower{opt: opt, turn: make(chan struct{}, 1), source: unset{}, config: importer{opt: opt, cluster: openConfig(opt)}, chosen: -1, record: r}
	if opt.Address != "" {
		if f.source, err = openSource(opt, r.Line); err != nil {
			return nil, fmt.Errorf("PGQUORUM_FOLLOW %w", err)
		}
	}
	f.status = cluster.FollowStatus{State: cluster.FollowWaiting, Source: f.source.String()}
	return f, nil
}

// Status is what the node tells its peers and operators, and the system identifier of its source.
func (f *Follower) Status() (cluster.FollowStatus, cluster.SystemID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.status
	f.config.cluster.describe(&s)
	if f.record.Promoted {
		s.Promoted, s.State, s.Failure = true, cluster.FollowPromoting, ""
	}
	return s, f.record.System
}

// Config is the configuration of the standby cluster.
func (f *Follower) Config() *Config { return f.config.cluster }

// Begun reports whether the data directory may hold a copy of a source.
func (f *Follower) Begun() bool { r := f.recorded(); return r.System != 0 || r.Promoted }

// publish replaces the status, and logs a change that an operator should see.
func (f *Follower) publish(s cluster.FollowStatus) {
	f.mu.Lock()
	before := f.status
	s.DataCopy = f.reinits + 1
	f.status = s
	f.mu.Unlock()
	switch {
	case s.Failure != "" && kindOf(s.Failure) != kindOf(before.Failure):
		f.opt.Log.Warn("standby cluster", "trouble", s.Failure)
	case s.State == cluster.FollowStreaming && (before.State != s.State || before.Source != s.Source):
		f.opt.Log.Info("following", "from", s.Source)
	}
}

// kindOf drops the numbers of a message, so that a growing one is not logged every second.
func kindOf(text string) string {
	return strings.Map(func(r rune) rune {
		if r >= '0' && r <= '9' {
			return -1
		}
		return r
	}, text)
}

// Run follows the source until ctx ends, and leaves Postgres running. A node makes its first clone only once mayBegin
// reports that no peer belongs to a cluster (PROTOCOL 23.1).
func (f *Follower) Run(ctx context.Context, mayBegin func() error) {
	var syncing sync.WaitGroup
	defer syncing.Wait()
	syncing.Go(func() { f.config.cluster.run(ctx) })
	for ctx.Err() == nil {
		f.turn <- struct{}{}
		s := cluster.FollowStatus{State: cluster.FollowWaiting, Source: f.source.String()}
		var err error
		if !f.Begun() {
			err = mayBegin()
		}
		if err != nil {
			s.Note = err.Error()
		} else if err := errors.Join(f.stepReinit(ctx, &s), f.step(ctx, &s)); err != nil {
			s.Failure = strings.ReplaceAll(err.Error(), "\n", "; ")
		}
		if ctx.Err() == nil {
			f.publish(s)
		}
		<-f.turn
		poll.Sleep(ctx, stepInterval)
	}
}

// inspect describes the data directory, after it has completed a demotion or a reinit.
func (f *Follower) inspect(ctx context.Context) (pgctl.Disk, error) {
	if err := f.becomeStandby(ctx); err != nil {
		return pgctl.Disk{}, err
	}
	disk, err := f.opt.Postgres.Disk(ctx)
	// Next is the system identifier of a clone that was begun. It replaces System once that data is in place.
	if r := f.recorded(); err == nil && r.Next != 0 && r.Next == disk.Control.SystemID {
		err = f.update(func(r *record) { r.System, r.Next = r.Next, 0 })
	}
	return disk, err
}

// step does what is due, and describes the result in s.
func (f *Follower) step(ctx context.Context, s *cluster.FollowStatus) error {
	disk, err := f.inspect(ctx)
	r := f.recorded()
	switch {
	case err != nil:
		return err
	case disk.Kind == pgctl.Empty || (disk.Kind == pgctl.Interrupted && f.Begun()):
		return f.withBackoff(func() error { return f.clone(ctx, s, f.source, r.System, 0) })
	case disk.Kind != pgctl.Present || !f.Begun() || disk.Control.SystemID != r.System || !disk.Standby:
		return fmt.Errorf("%s holds something else than a standby of the source, and is left as it is: for PGQUORUM_FOLLOW, move this volume aside", f.opt.DataDir)
	}
	s.State = cluster.FollowStarting
	if err := f.config.prepare(r.Demoted != nil); err != nil {
		return err
	}
	unreleased := f.releaseWAL(disk.Control, f.opt.Delay)
	return errors.Join(unreleased, f.follow(ctx, s, disk.Control))
}

// follow is the step of a node that has a copy.
func (f *Follower) follow(ctx context.Context, s *cluster.FollowStatus, c wal.Control) error {
	before, _ := f.observe(ctx) // zero while Postgres is down
	a, given, trouble := f.attach(ctx, s, c, cmp.Or(before.Replay, c.Redo))
	if errors.Is(trouble, errRecloned) {
		return f.failure
	}
	if trouble != nil {
		// The source's configuration is then read again at the next opportunity.
		f.config.due = time.Time{} // a source that comes back may have been demoted
	} else if f.takesConfig(a) {
		f.config.refresh(ctx, f.source, f.chosen, false)
	}
	if before.Paused && !maps.Equal(c.Limits, f.limits) { // replay pauses at a limit above its own (PROTOCOL 12.3)
		f.opt.Log.Info("restarting Postgres: the source has raised a limit such as max_connections")
		return f.stopPostgres(ctx)
	}
	if err := f.runPostgres(ctx, s, c); err != nil {
		return errors.Join(trouble, err)
	}
	// Starved means that replay waits for more WAL.
	if trouble == nil && before.Starved && a.End.Timeline != c.Timeline() { // replay may have passed the fork
		_ = f.opt.Postgres.Checkpoint(ctx) // it updates the control file, or is tried again
	}
	trouble = cmp.Or(trouble, f.describe(ctx, s, a, given, trouble == nil))
	return errors.Join(cmp.Or(trouble, f.config.failure), f.completeDemotion(ctx, *s, a), f.checkCopy(ctx, s))
}

// takesConfig is false while two sites follow each other, and the other one has only an older copy of this one's.
func (f *Follower) takesConfig(a answer) bool { return !a.Standby || !f.Demoted() }

// releaseWAL gives Postgres the WAL that has waited for the delay, and what it needs to be consistent.
func (f *Follower) releaseWAL(c wal.Control, delay time.Duration) (err error) {
	held := f.spool.Load()
	if held == nil {
		if held, err = openSpool(f.opt.DataDir, c.WALSegmentSize, delay); err != nil || held.snapshot().End == 0 {
			return err
		}
	}
	if delay == 0 {
		f.spool.Store(nil)
		return held.drain()
	}
	f.spool.Store(held)
	return held.release(max(held.snapshot().due(time.Now().Add(-delay)), c.MinRecoveryPoint))
}

// beginDelay creates the spool. A demoted node first catches up, because it may have to be rewound.
func (f *Follower) beginDelay(ctx context.Context, c wal.Control, a answer, from cluster.LSN) error {
	if f.opt.Delay == 0 || f.spool.Load() != nil || f.Demoted() {
		return nil
	}
	held, err := openSpool(f.opt.DataDir, c.WALSegmentSize, f.opt.Delay)
	if err == nil {
		err = held.begin(min(a.End.LSN, max(from, f.opt.Postgres.Position(ctx).Position.LSN)), a)
	}
	if err == nil {
		f.spool.Store(held)
	}
	return err
}

// checkCopy returns why clients cannot rely on this node's data, and corrects its state.
func (f *Follower) checkCopy(ctx context.Context, s *cluster.FollowStatus) error {
	if !s.Reads() {
		return nil
	}
	// Indexes that the source has built may be out of order under this image's collations.
	if err := f.collation.admit(ctx, f.config.copy()); err != nil {
		s.State = cluster.FollowStarting
		return err
	}
	if how := f.recorded().Outrun; how != "" {
		s.State, s.LagKnown = cluster.FollowDetached, false
		return errors.New(how)
	}
	return f.config.unusable()
}

func (f *Follower) observe(ctx context.Context) (pgctl.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	return f.opt.Postgres.Observe(ctx)
}

// errRecloned ends a step that has found the copy diverged. Follower.failure has the result of the rewind or clone.
var errRecloned = errors.New("the data was replaced")

// walEnd is the control file's position. That lags behind replay, but alone tells on which timeline that is. The WAL of a
// demoted node is read instead, since it did not come from the source.
func (f *Follower) walEnd(ctx context.Context, c wal.Control) (own walEnd) {
	own.Position = cluster.Position{Timeline: c.Timeline(), LSN: max(c.MinRecoveryPoint, c.Checkpoint)}
	if f.Demoted() {
		if at := f.opt.Postgres.Position(ctx); at.Known {
			own.Position = at.Position
		}
	}
	own.history, _ = wal.ReadHistory(filepath.Join(f.opt.DataDir, "pg_wal"), own.Timeline) // see fork
	return own
}

// withAbandoned replaces walEnd's result by the true end of the WAL, if a server has abandoned too much of that. The control
// file may be any distance behind, and even before the fork (PROTOCOL 23.4).
func (f *Follower) withAbandoned(ctx context.Context, own walEnd, answers []answer) walEnd {
	i, err := choose(answers, f.recorded().System, f.chosen)
	if err != nil || answers[i].End.Timeline <= own.Timeline {
		return own
	}
	at := f.opt.Postgres.Position(ctx)
	if !at.Known || answers[i].End.Timeline <= at.Position.Timeline {
		return own
	}
	whole := walEnd{Position: at.Position}
	whole.history, _ = wal.ReadHistory(filepath.Join(f.opt.DataDir, "pg_wal"), whole.Timeline) // see fork
	if _, err := fit(whole, answers[i], false); err != nil {
		return whole
	}
	return own
}

// fit is the function fit, with what this node knows besides. It also protects delayed WAL. If a failover has abandoned
// a little of that, it is just never released.
func (f *Follower) fit(own walEnd, a answer) (fork cluster.LSN, err error) {
	if held := f.spool.Load(); held != nil {
		if at, history := held.snapshot().position(); at.Timeline != a.End.Timeline {
			if _, err := fit(walEnd{at, history}, a, false); err != nil {
				return 0, err
			}
		}
	}
	if _, isBucket := f.source.(*archive); isBucket && a.End.Timeline == own.Timeline {
		own.LSN = min(own.LSN, a.End.LSN) // its end is only estimated
	}
	was := f.recorded().Demoted
	if was != nil && a.Standby && (own.fork(a) != 0 || own.Compare(a.End) > 0) {
		return 0, fmt.Errorf("%s lacks some WAL of this demoted node: if that lasts, see pgquorum status there", a.name)
	}
	return fit(own, a, was != nil && was.MayLose)
}

// attach chooses the server to follow, and arranges for its WAL.
func (f *Follower) attach(ctx context.Context, s *cluster.FollowStatus, c wal.Control, from cluster.LSN) (a answer, given supply, err error) {
	own := f.walEnd(ctx, c)
	answers, r := f.source.ask(ctx, false), f.recorded()
	own = f.withAbandoned(ctx, own, answers)
	if how := outrun(answers, r.System, own.Position, r.Outrun); how != r.Outrun {
		if err := f.update(func(r *record) { r.Outrun = how }); err != nil {
			return a, given, err
		}
	}
	i, err := choose(answers, r.System, f.chosen)
	if err != nil && r.Demoted != nil {
		err = fmt.Errorf("%w. If the other site is lost, pgquorum promote takes the demotion back", err)
	}
	if err != nil {
		return a, given, err
	}
	a, f.chosen, s.Source = answers[i], i, answers[i].name
	switch fork, err := f.fit(own, a); {
	case err != nil:
		return a, given, err
	case fork != 0:
		_ = f.withBackoff(func() error { return f.rejoin(ctx, s, a, fork) })
		return a, given, errRecloned
	}
	if err := cmp.Or(f.recordSlot(), f.beginDelay(ctx, c, a, from)); err != nil {
		return a, given, err
	}
	if given, err = f.source.supply(ctx, i, from, f.spool.Load()); err != nil {
		return a, given, err
	}
	f.following = given.Following
	if given.ConnInfo != "" && a.End.Timeline != own.Timeline {
		// The WAL receiver would ask for the history of every number on the way, which a clone lacks.
		err = wal.WriteLineage(filepath.Join(f.opt.DataDir, "pg_wal"), a.End.Timeline, a.History)
	}
	return a, given, err
}

// recordSlot stores the slot's name before the slot is created, so that it can be dropped after any crash.
func (f *Follower) recordSlot() error {
	if _, isServer := f.source.(*servers); !isServer || f.recorded().Slot != "" {
		return nil
	}
	return f.update(func(r *record) { r.Slot = f.opt.Slot })
}

// runPostgres starts Postgres if it is down, and points it at the chosen server.
func (f *Follower) runPostgres(ctx context.Context, s *cluster.FollowStatus, c wal.Control) error {
	pg := f.opt.Postgres
	if pg.Running() {
		return pg.Follow(f.following)
	}
	f.drainExits()
	f.limits, f.collation = c.Limits, collationCheck{}
	// A node that replays no commit must still report a lag.
	f.caughtUp = cmp.Or(f.caughtUp, c.CheckpointTime)
	if f.Demoted() { // it has served this data until now, and the other site's promotion waits for it
		f.collation.due = time.Now().Add(time.Minute)
	}
	return f.withBackoff(func() error {
		f.publish(*s)
		f.streamed = time.Now()
		limited, cancel := context.WithTimeout(ctx, startPatience)
		defer cancel()
		err := f.config.copy().Start(limited, f.following)
		if limited.Err() == nil || !pg.Running() { // a start that is merely slow is no failure
			return err
		}
		return nil
	})
}

// drainExits takes the reports of exits, which the node's agent must not get later.
func (f *Follower) drainExits() {
	for {
		select {
		case x := <-f.opt.Postgres.Exits():
			f.opt.Log.Warn("postgres has exited", "reason", x.Error())
		default:
			return
		}
	}
}

// withBackoff runs work, unless it has failed a short while ago. It returns the last failure.
func (f *Follower) withBackoff(work func() error) error {
	if time.Now().Before(f.retryAt) {
		return f.failure
	}
	f.failure = work()
	switch {
	case f.failure == nil:
		f.backoff = 0
	case errors.As(f.failure, new(obstacle)):
		f.backoff = checkInterval
	default:
		f.backoff = min(max(2*f.backoff, stepInterval), maxBackoff)
	}
	f.retryAt = time.Now().Add(f.backoff)
	return f.failure
}

// obstacle is why a clone has not begun. Looking again costs the source little.
type obstacle struct{ error }

// clone checks the source and copies it. Data that it replaces is kept (PROTOCOL 8.5).
func (f *Follower) clone(ctx context.Context, s *cluster.FollowStatus, from source, system cluster.SystemID, fork cluster.LSN) error {
	answers := from.ask(ctx, false)
	i, err := choose(answers, system, f.chosen)
	if all, ok := from.(*servers); ok && errors.Is(err, pgremote.ErrNoSender) {
		_, cause := all.survey(ctx, all.hosts[0].Host)
		err = cmp.Or(cause, err)
	}
	if err != nil {
		return obstacle{err}
	}
	f.chosen, s.State, s.Source, s.Note = i, cluster.FollowWaiting, answers[i].name, ""
	if err := from.check(ctx, i); err != nil {
		return obstacle{err}
	}
	if err := f.begin(from, answers[i]); err != nil {
		return err
	}
	if err := f.stopPostgres(ctx); err != nil {
		return err
	}
	if err := f.config.beforeClone(ctx, from, i); err != nil {
		return obstacle{err}
	}
	cloning := cluster.FollowStatus{State: cluster.FollowCloning, Source: s.Source}
	f.publish(cloning)
	count := progress.Report(time.Now, func(note string) { cloning.Note = note; f.publish(cloning) }, f.opt.Log).Begin("copying")
	if err := from.clone(ctx, i, answers[i].System, fork, count); err != nil {
		return err
	}
	s.State, f.following = cluster.FollowStarting, pgctl.Following{}
	f.spool.Store(nil)
	return f.update(func(r *record) { r.Line, r.Outrun = lineOf(from), "" })
}

// begin records the source before anything is created there or here.
func (f *Follower) begin(from source, a answer) error {
	if line := lineOf(from); line != "" {
		f.opt.Log.Info("restoring the newest base backup", "from", a.name, "cluster", line)
	} else {
		f.opt.Log.Info("cloning the source; the only thing created there is a replication slot, which retains WAL while this node is down",
			"from", a.name, "slot", f.opt.Slot)
	}
	return cmp.Or(f.update(func(r *record) {
		r.System, r.Next, r.Line = cmp.Or(r.System, a.System), a.System, cmp.Or(r.Line, lineOf(from))
	}), f.recordSlot())
}

func lineOf(from source) string {
	if backups, isBucket := from.(*archive); isBucket {
		return backups.line
	}
	return ""
}

// describe fills in the status of a running Postgres, and returns what is wrong with it. attached means that a and given are
// valid.
func (f *Follower) describe(ctx context.Context, s *cluster.FollowStatus, a answer, given supply, attached bool) error {
	o, err := f.observe(ctx)
	if err != nil {
		s.Note = "Postgres accepts no connections yet"
		return nil //nolint:nilerr // it is still replaying, or has exited and is started next
	}
	now := time.Now()
	s.State, s.Replayed, s.Received = cluster.FollowDetached, o.Replay, max(o.Replay, o.Receive)
	held := f.spool.Load()
	if held != nil {
		s.Received = max(s.Received, held.snapshot().End)
	}
	if !attached {
		f.streamed = now
		return nil
	}
	if o.Replay >= a.End.LSN {
		f.caughtUp = now
	}
	lastCommit, _ := f.opt.Postgres.LastReplayedCommit(ctx)
	bytes, age := lag(a.End.LSN, o.Replay, lastCommit, f.caughtUp, now)
	if !a.asOf.IsZero() { // an idle source looks like one whose backups have stopped
		age = max(age, now.Sub(a.asOf))
	}
	s.LagKnown, s.LagBytes, s.LagMS = true, bytes, age.Milliseconds()
	// oldest is the replication slot that holds back the most WAL on the source.
	if from := given.oldest.From; from != 0 && from < a.End.LSN {
		s.Retained = uint64(a.End.LSN - from)
	}
	// flows means that WAL arrives without Postgres' WAL receiver, as from a bucket.
	if o.Receiver.State == "streaming" || given.flows {
		s.State, f.streamed = cluster.FollowStreaming, now
		err = f.opt.Postgres.ConfirmStreaming()
	}
	switch {
	case now.Sub(f.streamed) > streamPatience && (o.Starved || held != nil):
		if all, ok := f.source.(*servers); ok {
			all.renewSession(f.chosen)
		}
		return f.whyNoStream(ctx, a, s.Received, given.failure)
	case s.Retained > maxRetained:
		return fmt.Errorf("the replication slot %s holds %s of WAL on %s, whose disk may fill: "+
			"let its node catch up, or drop the slot there", given.oldest.Name, bytesize.Format(s.Retained), a.name)
	}
	return err
}

// whyNoStream explains why Postgres gets no WAL from a server that answers.
func (f *Follower) whyNoStream(ctx context.Context, a answer, needs cluster.LSN, cause error) error {
	if all, ok := f.source.(*servers); ok && all.hasRemoved(ctx, f.chosen, needs) {
		if f.Demoted() && !a.Standby && f.reinit == nil {
			f.reinit = &reinit{from: all, system: a.System}
		}
		return fmt.Errorf("%s has removed the WAL from %s on, which this node needs. This copy is kept, and falls behind: "+
			"to clone the source again, run pgquorum reinit", a.name, needs)
	}
	if cause != nil {
		return fmt.Errorf("%s answers, but its WAL does not arrive: %w", a.name, cause)
	}
	return fmt.Errorf("%s answers, but sends no WAL: this node's log has the error of the WAL receiver", a.name)
}

// stopPostgres shuts Postgres down, if it runs.
func (f *Follower) stopPostgres(ctx context.Context) error {
	defer f.drainExits()
	if !f.opt.Postgres.Running() {
		return nil
	}
	_, err := f.opt.Postgres.Stop(ctx, pgctl.StopSpec{Timeout: 5 * time.Second, Idle: 5 * time.Second, Longest: time.Minute})
	return err
}

// Stop ends following. Run has returned.
func (f *Follower) Stop(ctx context.Context) error {
	f.turn <- struct{}{}
	defer func() { <-f.turn }()
	f.source.close()
	return errors.Join(f.stopPostgres(ctx), f.opt.Postgres.ForgetSource())
}
