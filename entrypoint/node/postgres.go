// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"io"
	"net/netip"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/guc"
	"github.com/pgquorum/pgquorum/internal/pgctl/indexcheck"
	"github.com/pgquorum/pgquorum/internal/pgctl/walarchive"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/basebackup"
	"github.com/pgquorum/pgquorum/pgctl/datadir"
	"github.com/pgquorum/pgquorum/pgctl/discarded"
	"github.com/pgquorum/pgquorum/pgctl/promote"
	"github.com/pgquorum/pgquorum/pgctl/tablespace"
	"github.com/pgquorum/pgquorum/pgctl/versions"
)

// postgres is the part of *pgctl.Postgres that a node uses; the methods are documented there. Tests replace it to check the order
// in which a task calls them.
type postgres interface {
	SetCredentials(c pgctl.Credentials)
	Init(ctx context.Context) error
	Restore(ctx context.Context, fill pgctl.Fill) error
	Local() basebackup.Server
	Majors() (image, data int)
	Prepare(ctx context.Context) error
	Recover(ctx context.Context) error
	Disk(ctx context.Context) (pgctl.Disk, error)
	Collations(ctx context.Context, dir string) (string, error)
	MissingLibraries(dir string) string
	Space() (cluster.Space, error)
	WatchTablespaces(ctx context.Context, tell func(tablespace.Seen, error))

	Start(ctx context.Context, spec pgctl.StartSpec) error
	Stop(ctx context.Context, spec pgctl.StopSpec) (pgctl.Stopped, error)
	Kill() error
	Gone(ctx context.Context) error
	Running() bool
	Port() int
	Exits() <-chan pgctl.Exit
	Usurped() bool

	Fence(ctx context.Context) (pgctl.Fenced, error)
	Position(ctx context.Context) pgctl.Fenced
	HighestTimeline() (cluster.Timeline, error)
	OldestWAL() (cluster.Position, error)
	MoveForeign(t cluster.Timeline, h cluster.History) (int, error)
	HalfRecord(fork cluster.HistoryEntry) (bool, error)
	CutHalfRecord(t cluster.Timeline, h cluster.History) (bool, error)
	AddStubs(own, next cluster.Timeline) error
	Order(addr string, port int, app string) error
	EndSender(ctx context.Context, slot string) (flush cluster.LSN, err error)
	ResumeReplay(ctx context.Context) (ended int, err error)
	Received(ctx context.Context) (pgctl.Receiver, error)
	FlushedInFiles() (cluster.Position, error)

	CloseGateFor(ctx context.Context, s pgctl.Settings) error
	OpenGateFor(ctx context.Context, s pgctl.Settings) error
	GateGone(ctx context.Context) error
	OpenGate(ctx context.Context) error
	Promote(ctx context.Context, t cluster.Timeline, elected cluster.Position) (promote.Result, error)

	Reload() error
	Apply(ctx context.Context, s pgctl.Settings) error
	Settle(ctx context.Context, spec pgctl.SettleSpec) (cluster.LSN, error)
	AwaitSettings(ctx context.Context) error
	CheckSettings(ctx context.Context) error
	QuickWAL(on bool) error
	RefreshHBA() (changed bool, err error)
	CheckRules(ctx context.Context) (string, error)
	Altered() []string
	Barred() (why string)
	AdmitMembers() error
	Trusted(ctx context.Context, from netip.Addr) string
	Verifier(ctx context.Context, user string) (string, error)
	UndoOverrides(ctx context.Context) ([]guc.Setting, error)

	Observe(ctx context.Context) (pgctl.Status, error)
	EndPretenders(ctx context.Context) error
	RefuseWrites(ctx context.Context, refuse bool) error
	EndSessions(ctx context.Context, which cluster.Sessions, since time.Duration) (int, error)
	Compare(ctx context.Context, job indexcheck.Job, tell func(string)) (versions.Findings, indexcheck.Result, error)
	Obstacle(ctx context.Context, members []cluster.Place) (why string, err error)
	ArchiveKeeper() *walarchive.Keeper
	Hoard(ctx context.Context) (why string, err error)
	Crowd(ctx context.Context) (full, holder string, err error)
	Fate(ctx context.Context, id cluster.TransactionID) (cluster.Fate, error)
	EnsureRole(ctx context.Context) (changed bool, err error)
	OtherPassword(ctx context.Context) (why string, err error)
	EnsureSlots(ctx context.Context, members []cluster.Place) ([]cluster.Kept, error)
	KeepLogical(ctx context.Context, c pgctl.Consumers) (pgctl.Logical, error)
	Checkpoint(ctx context.Context) error

	Rewind(ctx context.Context, src pgctl.Source, want pgctl.Expect) error
	Clone(ctx context.Context, src pgctl.Source, id cluster.SystemID, progress func(done, total int64)) error
	Discarded() []discarded.Summary
	Args() []string
	ConfirmStreaming() error
	Rehearse(ctx context.Context) (note string, err error)
	MakeNew(ctx context.Context) error
	Upgrade(ctx context.Context, t cluster.Timeline) (cluster.Upgraded, error)
	PackUpgraded(w io.Writer) error
	AwaitReplay(ctx context.Context) error
	TakeOver(ctx context.Context, r io.Reader) (cluster.Upgraded, error)
	Other() (cluster.Upgraded, error)
	DropOther() error
	Analyze(ctx context.Context) error
	Install(ctx context.Context, keep bool) error
	MakeBallast(ctx context.Context) error
	DropBallast() error
}

// errWitness is the answer to what only a node with Postgres can do.
var errWitness = errors.New("a witness has no Postgres")

// noPostgres is in the place of Postgres on a witness. It has the methods that are called without a task. The others are missing:
// shell.Work refuses the tasks that would call them.
type noPostgres struct{ postgres }

func (noPostgres) SetCredentials(pgctl.Credentials) {}
func (noPostgres) Recover(context.Context) error    { return nil }
func (noPostgres) Disk(context.Context) (pgctl.Disk, error) {
	return pgctl.Disk{Kind: pgctl.Empty}, nil
}
func (noPostgres) PackUpgraded(io.Writer) error                     { return errWitness }
func (noPostgres) Discarded() []discarded.Summary                   { return nil }
func (noPostgres) Args() []string                                   { return nil }
func (noPostgres) Running() bool                                    { return false }
func (noPostgres) Port() int                                        { return 0 }
func (noPostgres) Exits() <-chan pgctl.Exit                         { return nil }
func (noPostgres) Usurped() bool                                    { return false }
func (noPostgres) Reload() error                                    { return errWitness }
func (noPostgres) AdmitMembers() error                              { return nil }
func (noPostgres) Trusted(context.Context, netip.Addr) string       { return "" }
func (noPostgres) Verifier(context.Context, string) (string, error) { return "", errWitness }

// inactivePostgres is in the place of Postgres on a node that stands aside. It tells what is known without a server.
type inactivePostgres struct {
	noPostgres
	opt pgctl.Options
}

func (inactivePostgres) Reload() error    { return errors.New("this node runs no Postgres") }
func (u inactivePostgres) Args() []string { return u.opt.ServerArgs }
func (u inactivePostgres) Discarded() []discarded.Summary {
	return discarded.Load(datadir.New(datadir.Options{Path: u.opt.DataDir, State: u.opt.StateDir}).Diverged())
}
