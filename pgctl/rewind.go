// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/data/tablespace"
	"github.com/pgquorum/pgquorum/pgctl/replication/discarded"
	"github.com/pgquorum/pgquorum/pgctl/replication/rewindrelay"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A rewind lets a node follow the new primary although it has WAL that the cluster went on without. pg_rewind copies
// only the blocks that changed since the timelines forked, which is much faster than a clone.
//
// But pg_rewind writes in place, and a data directory on which it was interrupted is garbage. So the steps are:
//
//  1. Check whatever can be checked beforehand, since a failure up to here costs nothing.
//  2. Run crash recovery, because pg_rewind needs a cleanly shut down target. Save what will be discarded.
//  3. Record in the plan, which survives a crash, that the directory is garbage.
//  4. Run pg_rewind, and verify the result. Only then is the plan cleared.

// rewindApp and the incarnation are the application_name of a rewind.
const rewindApp = "pgq_rewind_"

// RewindTarget is what the data directory must be after a rewind.
type RewindTarget struct {
	SystemID cluster.SystemID
	Timeline cluster.Timeline // the source's
}

// Rewind removes what this node wrote after the timelines diverged (PROTOCOL 8.3). The source must be a primary that
// has completed a checkpoint on its timeline; otherwise pg_rewind finds nothing to do. After an error, call Disk: if it
// reports Interrupted, only a clone helps.
func (p *Postgres) Rewind(ctx context.Context, src Source, want RewindTarget) error {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	if err := p.rewind(ctx, src, want); err != nil {
		return fmt.Errorf("rewind from %s: %w", src.Host, err)
	}
	return nil
}

func (p *Postgres) rewind(ctx context.Context, src Source, want RewindTarget) error {
	if err := p.checkRewindable(want.SystemID); err != nil {
		return err
	}
	if err := p.dir.CheckRewind(); err != nil {
		return err
	}
	app := rewindApp + p.opt.Incarnation.String()
	login := p.sourceLogin(src, app)
	env, err := p.sourceEnv(src, app)
	if err != nil {
		return err
	}
	p.awaitGrants(ctx, env)
	if err := checkCopy(ctx, p, env, datadir.RewindData); err != nil {
		return err
	}

	// Recovery leaves a former primary's data usable, so a rewind that then changes nothing can be tried again. It
	// spoils a standby's: see recoveryTaintsWAL.
	duringRecovery := datadir.Plan{Kind: datadir.PlanRewind, Step: datadir.StepRecover}
	ifUnchanged := datadir.Plan{}
	if p.recoveryTaintsWAL(src.Fork.LSN) {
		duringRecovery, ifUnchanged = garbagePlan(), garbagePlan()
	}
	if err := p.dir.SetPlan(duringRecovery); err != nil {
		return err
	}
	if err := p.recoverPast(ctx, src.Fork.LSN); err != nil {
		return err
	}
	p.saveDiverged(ctx, src.Fork)
	if err := p.recoverCrash(ctx); err != nil { // an export that timed out has left a crashed server
		return err
	}
	if err := p.checkRewindTablespaces(ctx, env); err != nil {
		return errors.Join(wrapUnreachable(err, ""), p.dir.SetPlan(ifUnchanged))
	}

	// From here on, a crash leaves a directory that only a clone can replace.
	if err := p.dir.SetPlan(garbagePlan()); err != nil {
		return err
	}
	// pg_rewind may delete segments that replay will need, so hard links hold them until verifyRewind. BeginRewind
	// moves the database into a directory of its own, where pg_rewind cannot touch the node's other files.
	p.dir.HoldWAL()
	defer func() { _ = p.dir.DropHeldWAL() }() // otherwise the next start removes the links
	shared := p.dir.SharedWAL(src.Fork.LSN)
	target, err := p.dir.BeginRewind()
	if err != nil {
		if moveErr := p.dir.EndRewind(false); moveErr != nil {
			return errors.Join(err, moveErr)
		}
		return errors.Join(err, p.dir.SetPlan(ifUnchanged))
	}
	stderr, err := p.runRewindInAnyDatabase(ctx, rewindRun{target: target, env: env, login: login, omit: shared.Omit})
	if moveErr := p.dir.EndRewind(err == nil); moveErr != nil {
		return errors.Join(err, moveErr)
	}
	if err == nil {
		return p.verifyRewind(want, shared, stderr)
	}
	// Most failures mean that the source cannot be reached. They must not make a clone necessary.
	if isUnchanged(ctx, stderr) {
		return errors.Join(wrapUnreachable(err, stderr), p.dir.SetPlan(ifUnchanged))
	}
	return err
}

// garbagePlan marks the database as unusable: it is never started, and the next clone replaces it. The node's own files
// beside it, such as its configuration, are still intact. Whatever has spoilt the database, plan.json calls this state
// an unfinished rewind, which every release understands.
func garbagePlan() datadir.Plan {
	return datadir.Plan{Kind: datadir.PlanRewind, Step: datadir.StepRewind, Garbage: true, Intact: true}
}

// isUnchanged reports whether a failed pg_rewind has certainly changed no file. The messages of one that was cancelled
// may be incomplete, and prove nothing.
func isUnchanged(ctx context.Context, stderr string) bool {
	return ctx.Err() == nil && !mayHaveModified(stderr)
}

// rewindRun is what pg_rewind works on, and how it reaches its source.
type rewindRun struct {
	target string
	env    []string    // names the service file of the source
	login  [][2]string // the same options, for the relay
	omit   rewindrelay.Omit
}

// runRewindInAnyDatabase runs pg_rewind through the source's database postgres, or else template1: users may drop the former.
func (p *Postgres) runRewindInAnyDatabase(ctx context.Context, r rewindRun) (stderr string, err error) {
	stderr, err = p.runRewind(ctx, r, mainDB)
	if err == nil || !isUnchanged(ctx, stderr) || connectionLost(stderr) {
		return stderr, err
	}
	secondStderr, secondErr := p.runRewind(ctx, r, templateDB)
	couldNotConnect := !mayHaveModified(secondStderr) && strings.Contains(secondStderr, libpqConnectFailure)
	if couldNotConnect { // the first error says more
		return stderr, err
	}
	return secondStderr, secondErr
}

// checkRewindable checks that the data directory has this system identifier, and that no server runs on it.
func (p *Postgres) checkRewindable(id cluster.SystemID) error {
	if p.Running() {
		return errors.New("postgres is running")
	}
	plan, err := p.dir.Plan()
	if err != nil {
		return err
	}
	if plan.Garbage {
		return fmt.Errorf("the directory holds an interrupted %s", plan.Kind)
	}
	// A clone has been swapped in, and the data that it has replaced is kept until it streams.
	if plan.Step == datadir.StepSwapped {
		return errors.New("the last clone has not streamed yet: clone again instead")
	}
	c, err := wal.ReadControl(p.opt.DataDir)
	if err == nil && c.SystemID != id {
		err = fmt.Errorf("the directory has system identifier %d, not %d", c.SystemID, id)
	}
	return err
}

// checkRewindTablespaces refuses a rewind if the source has a tablespace that this node does not have. pg_rewind would
// write to the path that it has on the source, whatever is there (PROTOCOL 8.7).
func (p *Postgres) checkRewindTablespaces(ctx context.Context, env []string) error {
	if err := p.prepareTablespaces(true); err != nil {
		return err
	}
	theirs, err := p.sourceTablespaces(ctx, env)
	if err != nil || len(theirs) == 0 {
		return err
	}
	ours, err := tablespace.Links(p.opt.DataDir)
	if err != nil {
		return err
	}
	for _, l := range theirs {
		if !slices.ContainsFunc(ours, func(o tablespace.Link) bool { return o.OID == l.OID }) {
			return fmt.Errorf("tablespace %d was created after the timelines diverged: only a clone can bring it", l.OID)
		}
	}
	return nil
}

// recoverCrash runs crash recovery on the data that is to be replaced, which ends with a checkpoint on its own
// timeline. It also records its databases for exportDiscardedRows.
func (p *Postgres) recoverCrash(ctx context.Context) error { return p.recoverPast(ctx, 0) }

// recoverPast is recoverCrash that also recovers a standby which was shut down before its replay passed the fork.
// pg_rewind does not see WAL that was only received.
func (p *Postgres) recoverPast(ctx context.Context, fork cluster.LSN) error {
	discarded.RemoveDatabaseNames(p.opt.StateDir)
	c, err := wal.ReadControl(p.opt.DataDir)
	if err != nil || isRecovered(c, fork) {
		return err
	}
	// Single-user mode does not work with a standby.signal.
	if err := durable.Remove(p.dataFile("standby.signal"), p.dataFile("recovery.signal")); err != nil {
		return err
	}
	if _, err := p.runSingleUser(ctx, discarded.DatabaseNamesSQL(p.opt.StateDir), "exit_on_error=off"); err != nil {
		return fmt.Errorf("recover before it: %w", err)
	}
	return nil
}

// isRecovered reports whether the data was shut down cleanly, and as a standby only after it had replayed past the fork.
func isRecovered(c wal.Control, fork cluster.LSN) bool {
	if c.State == wal.StateShutDown {
		return true
	}
	replayedPastFork := fork == 0 || c.MinRecoveryPoint > fork
	return c.State == wal.StateShutDownInRecovery && replayedPastFork
}

// recoveryTaintsWAL reports whether recoverPast would write into the WAL of a standby. Its primary may have written
// something else at that LSN, and may be elected again. Such data must never follow or win until a rewind has removed
// that WAL (PROTOCOL 8.3.a).
func (p *Postgres) recoveryTaintsWAL(fork cluster.LSN) bool {
	c, err := wal.ReadControl(p.opt.DataDir)
	if err != nil {
		return false
	}
	wasStandby := c.State == wal.StateShutDownInRecovery || c.State == wal.StateInArchiveRecovery
	return wasStandby && !isRecovered(c, fork)
}

// grantsWait is how long a rewind waits for its privileges on the source, which grants them within seconds in a
// recreated database postgres.
const grantsWait = 15 * time.Second

// awaitGrants waits until pg_rewind has its privileges in a database of the source, because a failed rewind forces a
// clone. If they do not come, or the source does not respond, the next steps report that.
func (p *Postgres) awaitGrants(ctx context.Context, env []string) {
	ctx, cancel := context.WithTimeout(ctx, grantsWait)
	defer cancel()
	_ = poll.Until(ctx, 250*time.Millisecond, func() (done bool, err error) {
		answered := false
		for _, db := range []string{mainDB, templateDB} {
			out, err := p.querySource(ctx, db, env, "SELECT bool_and(has_function_privilege(f, 'EXECUTE')) FROM "+rewindFunctions)
			if err == nil && strings.TrimSpace(out) == "t" {
				return true, nil
			}
			answered = answered || err == nil
		}
		return !answered, nil
	})
}

// runRewind runs pg_rewind through a local relay, which leaves out the WAL that this node has, and needs no slot of
// max_connections (PROTOCOL 8.12). If that fails before it has changed anything, as when all WAL senders are taken,
// pg_rewind connects by itself.
func (p *Postgres) runRewind(ctx context.Context, r rewindRun, db string) (stderr string, err error) {
	stderr, err = p.runRelayedRewind(ctx, r, db)
	if err != nil && isUnchanged(ctx, stderr) {
		p.opt.Log.Info("rewinding without a wal sender", "reason", err.Error())
		stderr, err = p.runPgRewind(ctx, r.target, "service="+sourceService+" dbname="+db, r.env)
	}
	if err == nil {
		p.forceWALRecord(ctx, db, r.env)
	}
	return stderr, err
}

func (p *Postgres) runRelayedRewind(ctx context.Context, r rewindRun, db string) (stderr string, err error) {
	relay, err := rewindrelay.Open(ctx, filepath.Join(p.opt.RunDir, "rewind"), db, r.login, r.omit)
	if err != nil {
		return "", err
	}
	// The user's libpq variables may demand a password or encryption, which the relay's socket lacks.
	plainEnv := slices.DeleteFunc(slices.Clone(r.env), func(kv string) bool { return strings.HasPrefix(kv, "PG") })
	stderr, err = p.runPgRewind(ctx, r.target, relay.ConnInfo(), plainEnv)
	relayErr := relay.Close()
	if err != nil && relayErr != nil {
		err = fmt.Errorf("%w; %w", err, relayErr)
	}
	return stderr, err
}

func (p *Postgres) runPgRewind(ctx context.Context, target, source string, env []string) (stderr string, err error) {
	var messages strings.Builder
	_, err = p.runTool(ctx, toolSpec{
		name:   "pg_rewind",
		env:    env,
		args:   []string{"--target-pgdata=" + target, "--no-ensure-shutdown", "--source-server=" + source},
		stderr: func(line string) { messages.WriteString(line + "\n") },
	})
	return messages.String(), err
}

// mayHaveModified reports whether a failed pg_rewind may have changed files. Before it does, it prints where it rewinds
// from and fetches the file list. Another version may word that differently, so every message counts that is not known
// to come earlier or to be an error.
func mayHaveModified(stderr string) bool {
	if strings.Contains(stderr, "could not fetch file list") {
		return false
	}
	for line := range strings.Lines(stderr) {
		_, text, ours := strings.Cut(line, "pg_rewind: ")
		if ours && !slices.ContainsFunc(harmlessPrefixes, func(start string) bool { return strings.HasPrefix(text, start) }) {
			return true
		}
	}
	return false
}

// harmlessPrefixes are the beginnings of those messages of pg_rewind that do not announce a change. Postgres 14
// calls its last error fatal.
var harmlessPrefixes = []string{
	"servers diverged at ", "source and target cluster are on the same timeline", "error: ", "fatal: ", "detail: ", "hint: ", "warning: ",
}

// forceRecordLimit bounds forceWALRecord, which is only an optimisation.
const forceRecordLimit = 5 * time.Second

// forceWALRecord makes the source write a WAL record. After a rewind the data is consistent only once replay has passed
// the point where the next record of the source was to begin. An idle source may write none for 15 s.
func (p *Postgres) forceWALRecord(ctx context.Context, db string, env []string) {
	ctx, cancel := context.WithTimeout(ctx, forceRecordLimit)
	defer cancel()
	if _, err := p.querySource(ctx, db, env, "SELECT pg_logical_emit_message(false, 'pgquorum', 'rewound')"); err != nil {
		p.opt.Log.Info("the rewound copy waits for the source's next record", "reason", err.Error())
	}
}

// verifyRewind checks that the data is now the source's and can start as its standby, and only then clears the plan.
func (p *Postgres) verifyRewind(want RewindTarget, shared datadir.SharedWAL, stderr string) error {
	c, err := wal.ReadControl(p.opt.DataDir)
	if err != nil {
		return err
	}
	if strings.Contains(stderr, "no rewind required") {
		// The recovery before it may have written a checkpoint that the source does not have. So this data must not
		// follow.
		return errors.New("pg_rewind finds nothing to do, although the timelines have diverged")
	}
	if c.SystemID != want.SystemID || c.CheckpointTimeline != want.Timeline {
		return fmt.Errorf("verify: system %d timeline %d, not %d and %d", c.SystemID, c.CheckpointTimeline, want.SystemID, want.Timeline)
	}
	if err := shared.Restore(); err != nil {
		return err
	}
	if err := p.dir.RestoreHeldWAL(c); err != nil {
		return fmt.Errorf("verify: %w", err)
	}
	// pg_rewind has copied the files that name the source as the owner of each tablespace directory.
	if err := p.tablespaces.ReclaimAfterRewind(); err != nil {
		return err
	}
	// pg_rewind deletes files that the source does not have, such as this one.
	if err := p.writer.save(p.dataFile("standby.signal"), nil); err != nil {
		return err
	}
	return p.dir.SetPlan(datadir.Plan{})
}
