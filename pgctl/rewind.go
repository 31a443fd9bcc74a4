// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/datadir"
	"github.com/pgquorum/pgquorum/pgctl/discarded"
	"github.com/pgquorum/pgquorum/pgctl/tablespace"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Source is the node to copy from.
type Source struct {
	Host string // a name, for messages and TLS; may be an address
	Addr string // its IP address
	Port int
	Keep bool // the data that a clone replaces stay beside it (PROTOCOL 20.7)

	GivenUp bool // a clone may delete the old data first, if it does not fit beside them (PROTOCOL 8.5.a)

	Fork discarded.Fork // what this node has behind it is set aside for people
}

// Expect is what the data directory must be after a rewind.
type Expect struct {
	SystemID cluster.SystemID
	Timeline cluster.Timeline // the source's
}

// nudgeLimit limits a question to the source that is not necessary.
const nudgeLimit = 5 * time.Second

const sourceService = "pgquorum_source"

// Rewind removes what this node wrote after the histories parted (PROTOCOL 8.3). The source must be a primary that
// has completed a checkpoint on its timeline; otherwise pg_rewind finds nothing to do. After an error,
// ask Disk: if it says Interrupted, only a clone can help.
func (p *Postgres) Rewind(ctx context.Context, src Source, want Expect) error {
	p.work.Lock()
	defer p.work.Unlock()
	if err := p.rewind(ctx, src, want); err != nil {
		return fmt.Errorf("rewind from %s: %w", src.Host, err)
	}
	return nil
}

func (p *Postgres) rewind(ctx context.Context, src Source, want Expect) error {
	if err := p.mayReplace(want.SystemID); err != nil {
		return err
	}
	if err := p.dir.MayRewind(); err != nil {
		return err
	}
	env, err := p.sourceEnv(src, "pgq_rewind_"+p.opt.Incarnation.String())
	if err != nil {
		return err
	}
	// ifFails is the plan that is left if pg_rewind changes nothing.
	first, ifFails := datadir.Plan{Kind: datadir.PlanRewind, Step: datadir.StepRecover}, datadir.Plan{}
	garbage := datadir.Plan{Kind: datadir.PlanRewind, Step: datadir.StepRewind, Garbage: true, Intact: true}
	if p.recoverySpoils(src.Fork.LSN) {
		if _, err := p.askEither(ctx, env, "SELECT 1"); err != nil { // a source that is busy for a moment must not cost a clone
			return away(err, "")
		}
		first, ifFails = garbage, garbage
	}
	if err := p.dir.SetPlan(first); err != nil {
		return err
	}
	if err := p.recoverPast(ctx, src.Fork.LSN); err != nil {
		return err
	}
	p.setAside(ctx, src.Fork)
	if err := p.recoverOld(ctx); err != nil { // a look that was cut short has left a crash
		return err
	}
	if err := p.mayRewindTablespaces(ctx, env); err != nil {
		return errors.Join(away(err, ""), p.dir.SetPlan(ifFails))
	}
	p.awaitGrants(ctx, env)
	if err := p.dir.SetPlan(garbage); err != nil {
		return err
	}
	p.dir.HoldWAL()
	defer func() { _ = p.dir.DropHeldWAL() }() // or the next start does
	target, err := p.dir.BeginRewind()
	if err != nil {
		if stuck := p.dir.EndRewind(false); stuck != nil {
			return errors.Join(err, stuck)
		}
		return errors.Join(err, p.dir.SetPlan(ifFails))
	}
	said, err := p.runRewind(ctx, target, mainDB, env)
	if err != nil && ctx.Err() == nil && !touched(said) && !brokeOff(said) { // the source may have no database postgres
		if again, other := p.runRewind(ctx, target, templateDB, env); touched(again) || !strings.Contains(again, unreached) {
			said, err = again, other
		}
	}
	if stuck := p.dir.EndRewind(err == nil); stuck != nil {
		return errors.Join(err, stuck)
	}
	if err != nil {
		// Most failures mean that the source cannot be reached. They must not make a clone necessary.
		if ctx.Err() == nil && !touched(said) {
			err = errors.Join(away(err, said), p.dir.SetPlan(ifFails))
		}
		return err
	}
	return p.verifyRewind(want, said)
}

// ErrSourceAway means that a rewind did not reach its source.
var ErrSourceAway = errors.New("the source cannot be reached")

// unreached is in what libpq says of a server that lets nobody in, or none that is there.
const unreached = "connection to server"

var lostConnection = regexp.MustCompile(`could not receive data from server|server closed the connection|terminating connection|SSL (SYSCALL error|error|connection has been closed)`)

// brokeOff reports whether libpq says that it had a connection, and has lost it.
func brokeOff(said string) bool {
	return !strings.Contains(said, unreached) && lostConnection.MatchString(said)
}

func away(err error, said string) error {
	if said += err.Error(); strings.Contains(said, unreached) || brokeOff(said) {
		return fmt.Errorf("%w: %w", ErrSourceAway, err)
	}
	return err
}

// recoverOld ends what a crash has left in the data that are to be replaced. It ends with a checkpoint on their own timeline. While there is a
// server, it also says which databases there are: see nameDiscarded.
func (p *Postgres) recoverOld(ctx context.Context) error { return p.recoverPast(ctx, 0) }

// recoverPast also recovers a standby that was shut down before its replay had passed a fork. pg_rewind does not see WAL that was only received.
func (p *Postgres) recoverPast(ctx context.Context, fork cluster.LSN) error {
	discarded.ForgetDatabases(p.opt.StateDir)
	c, err := wal.ReadControl(p.opt.DataDir)
	if err != nil || recovered(c, fork) {
		return err
	}
	// Single-user mode does not work with a standby.signal.
	if err := durable.Remove(p.dataFile("standby.signal"), p.dataFile("recovery.signal")); err != nil {
		return err
	}
	if _, err := p.single(ctx, discarded.Databases(p.opt.StateDir), "exit_on_error=off"); err != nil {
		return fmt.Errorf("recover before it: %w", err)
	}
	return nil
}

func recovered(c wal.Control, fork cluster.LSN) bool {
	return c.State == wal.StateShutDown || c.State == wal.StateShutDownInRecovery && (fork == 0 || c.MinRecoveryPoint > fork)
}

// recoverySpoils reports whether recoverPast would write into the WAL of a standby. Its primary may have written something else at that place, and
// may be elected again. So such data must never follow or win, unless a rewind has taken that WAL away (PROTOCOL 8.3.a).
func (p *Postgres) recoverySpoils(fork cluster.LSN) bool {
	c, err := wal.ReadControl(p.opt.DataDir)
	return err == nil && !recovered(c, fork) && (c.State == wal.StateShutDownInRecovery || c.State == wal.StateInArchiveRecovery)
}

// How long it may take to find out what is discarded. Until then, this node is missing.
const (
	countLimit = 2 * time.Second
	rowsLimit  = 2 * time.Second  // after that, no other table is begun
	namesLimit = 10 * time.Second // then the server that reads names and rows is killed
)

// setAside saves what this node has behind a fork, for people who want to see what was lost, or to have it back (PROTOCOL 8.8). Nothing
// depends on it, so it returns no error. Only recovered data tell names and rows.
func (p *Postgres) setAside(ctx context.Context, fork discarded.Fork) {
	c, err := wal.ReadControl(p.opt.DataDir)
	if err != nil || fork.LSN == 0 {
		return
	}
	s := discarded.Summary{At: time.Now().UnixMilli(), Epoch: fork.Epoch, Acked: fork.Acked, Dir: p.dir.DivergedAt(c, fork.LSN)}
	if s.Saved() { // by an earlier attempt
		return
	}
	if s.Left, err = p.dir.SaveDiverged(c, fork.LSN); err != nil {
		p.opt.Log.Warn("what is discarded here cannot be kept", "err", err)
		return
	}
	if end := max(c.Checkpoint, c.MinRecoveryPoint); end > fork.LSN {
		s.Bytes = int64(end - fork.LSN)
	}
	count := discarded.NewCount(fork.LSN)
	err = p.countDiscarded(ctx, c, count, &s)
	if err = errors.Join(err, p.nameDiscarded(ctx, c, count, &s)); err != nil {
		s.Why = err.Error()
	}
	if err := s.Save(); err != nil {
		p.opt.Log.Warn("what is discarded here is not described", "err", err)
	}
	told := "no client that waited for the standbys should have been told that they are committed"
	if s.Acked {
		told = "clients may have been told that they are committed"
	}
	p.opt.Log.Warn("transactions are discarded, because the cluster went on without them: see pgquorum discarded", "count", s.Transactions, "meaning", told, "path", s.Dir)
}

// countDiscarded counts what the WAL holds that was set aside.
func (p *Postgres) countDiscarded(ctx context.Context, c wal.Control, count *discarded.Count, s *discarded.Summary) error {
	ctx, cancel := context.WithTimeout(ctx, countLimit)
	defer cancel()
	_, err := p.tool(ctx, toolSpec{name: "pg_waldump", env: append([]string{"LC_ALL=C", "TZ=UTC"}, p.env...), stdout: count.Line, args: []string{
		"--path=" + s.Dir, fmt.Sprintf("--timeline=%d", c.Timeline()), "--start=" + count.Start(c.WALSegmentSize).String(),
	}})
	late := ctx.Err() != nil
	s.More = late || s.Left > 0
	count.Sum(s)
	if _, ended := errors.AsType[*toolError](err); ended && count.Lines > 0 || late { // it ends with an error wherever WAL ends
		return nil
	}
	return err
}

// roomForRows must be free before rows are set aside: the rejoin needs it more.
const roomForRows = 1 << 30

// nameDiscarded has the old data say which tables these were, and what is in their rows. Only a server that need not end the recovery
// of a standby first can do that.
func (p *Postgres) nameDiscarded(ctx context.Context, c wal.Control, count *discarded.Count, s *discarded.Summary) (err error) {
	databases := count.Databases()
	if len(databases) == 0 {
		return nil
	}
	if space, err := p.Space(); err == nil && space.Known && space.Free < roomForRows {
		return errors.New("the disk had too little room for the rows")
	}
	until := time.Now().Add(p.rowsLimit)
	ctx, cancel := context.WithTimeout(ctx, namesLimit)
	defer cancel()
	names, unknown := discarded.DatabaseNames(p.opt.StateDir)
	if unknown != nil && c.State == wal.StateShutDown {
		if _, err = p.single(ctx, discarded.Databases(p.opt.StateDir)); err == nil {
			names, err = discarded.DatabaseNames(p.opt.StateDir)
		}
	}
	for _, db := range databases {
		name := names[db]
		if name != "" && time.Now().After(until) {
			name = ""
		}
		if name != "" {
			_, e := p.singleIn(ctx, name, count.Script(db, s.Dir, until), "exit_on_error=off")
			err = errors.Join(err, e)
		}
		err = errors.Join(err, count.Names(db, name, s.Dir, s))
	}
	return err
}

// Discarded is what rewinds and clones have taken away here, as far as it is kept, the newest first.
func (p *Postgres) Discarded() []discarded.Summary { return discarded.Load(p.dir.Diverged()) }

// touched reports whether a pg_rewind that failed may have changed files. Before it does, it says from where it rewinds, and fetches the
// list of files. Another version may word that otherwise, so every message counts that is not known to come earlier or to be an error.
func touched(said string) bool {
	if strings.Contains(said, "could not fetch file list") {
		return false
	}
	for line := range strings.Lines(said) {
		_, text, ours := strings.Cut(line, "pg_rewind: ")
		if ours && !slices.ContainsFunc(harmless, func(start string) bool { return strings.HasPrefix(text, start) }) {
			return true
		}
	}
	return false
}

// harmless are the beginnings of those messages of pg_rewind that do not announce a change.
var harmless = []string{"servers diverged at ", "source and target cluster are on the same timeline", "error: ", "detail: ", "hint: ", "warning: "}

func (p *Postgres) runRewind(ctx context.Context, target, db string, env []string) (said string, err error) {
	var b strings.Builder
	_, err = p.tool(ctx, toolSpec{name: "pg_rewind", env: env, stderr: func(l string) { b.WriteString(l + "\n") }, args: []string{
		"--target-pgdata=" + target, "--no-ensure-shutdown",
		"--source-server=service=" + sourceService + " dbname=" + db,
	}})
	if err == nil {
		p.nudge(ctx, db, env)
	}
	return b.String(), err
}

// mayRewindTablespaces refuses a rewind if the source has a tablespace that this node does not have. pg_rewind would
// write to the path that it has on the source, whatever is there (PROTOCOL 8.7).
func (p *Postgres) mayRewindTablespaces(ctx context.Context, env []string) error {
	if err := p.fitTablespaces(true); err != nil {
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
			return fmt.Errorf("tablespace %d was made after the histories parted: only a clone can bring it", l.OID)
		}
	}
	return nil
}

// nudge makes the source write a WAL record. After a rewind the data are consistent only once replay has passed the
// point where the next record of the source was to begin. An idle source may write none for 15 s.
func (p *Postgres) nudge(ctx context.Context, db string, env []string) {
	ctx, cancel := context.WithTimeout(ctx, nudgeLimit)
	defer cancel()
	if _, err := p.askSource(ctx, db, env, "SELECT pg_logical_emit_message(false, 'pgquorum', 'rewound')"); err != nil {
		p.opt.Log.Info("the rewound copy waits for the source's next record", "reason", err.Error())
	}
}

// mayReplace checks that the data directory belongs to the system with this id, and that no server runs on it.
func (p *Postgres) mayReplace(id cluster.SystemID) error {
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
	if plan.Step == datadir.StepSwapped {
		return errors.New("the last clone has not streamed yet: clone again instead")
	}
	c, err := wal.ReadControl(p.opt.DataDir)
	if err == nil && c.SystemID != id {
		err = fmt.Errorf("the directory is of system %d, not %d", c.SystemID, id)
	}
	return err
}

func (p *Postgres) verifyRewind(want Expect, said string) error {
	c, err := wal.ReadControl(p.opt.DataDir)
	if err != nil {
		return err
	}
	if strings.Contains(said, "no rewind required") {
		// The recovery before it may have written a checkpoint that the source does not have. So these data must not follow.
		return errors.New("pg_rewind finds nothing to do, although the histories have parted")
	}
	if c.SystemID != want.SystemID || c.CheckpointTimeline != want.Timeline {
		return fmt.Errorf("verify: system %d timeline %d, not %d and %d", c.SystemID, c.CheckpointTimeline, want.SystemID, want.Timeline)
	}
	if err := p.dir.CompleteWAL(c); err != nil {
		return fmt.Errorf("verify: %w", err)
	}
	if err := p.spaces.Rewound(); err != nil {
		return err
	}
	// pg_rewind deletes files that the source does not have, such as this one.
	if err := p.save(p.dataFile("standby.signal"), nil); err != nil {
		return err
	}
	return p.dir.SetPlan(datadir.Plan{})
}

// sourceEnv writes a service file for a program that connects to the source, and returns the environment that names
// it. A password on the command line could be read by everybody.
func (p *Postgres) sourceEnv(src Source, app string) ([]string, error) {
	mode, binding := "require", "require"
	if !p.opt.ReplTLS {
		mode, binding = "prefer", "prefer"
	}
	addr := src.Addr
	if addr == "" {
		addr = src.Host
	}
	text, err := conf.ServiceGroup(sourceService, p.confFile("none"), [][2]string{
		{"host", src.Host},
		{"hostaddr", addr},
		{"port", strconv.Itoa(src.Port)},
		{"user", p.opt.ReplUser},
		{"password", string(p.creds().Replication)},
		{"application_name", app},
		{"options", conf.PeerOptions},
		{"sslmode", mode},
		{"channel_binding", binding},
		{"connect_timeout", "5"},
		// A machine without power closes no connection. The program would wait for its answer for hours (PROTOCOL 8.3.f).
		{"keepalives_idle", "10"},
		{"keepalives_interval", "5"},
		{"keepalives_count", "4"},
		{"tcp_user_timeout", "30000"},
	})
	if err == nil {
		err = p.save(p.confFile("source.conf"), []byte(text))
	}
	if err != nil {
		return nil, fmt.Errorf("write service file: %w", err)
	}
	var env []string
	for _, kv := range p.env {
		if !strings.HasPrefix(kv, "PGSERVICEFILE=") && !strings.HasPrefix(kv, "LC_") && !strings.HasPrefix(kv, "LANG") {
			env = append(env, kv)
		}
	}
	return append(env, "PGSERVICEFILE="+p.confFile("source.conf"), "LC_ALL=C"), nil
}
