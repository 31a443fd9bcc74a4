// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"io"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/node/gauge"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/data/tablespace"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
	"github.com/pgquorum/pgquorum/pgctl/replication/discarded"
	"github.com/pgquorum/pgquorum/pgctl/replication/promote"
	"github.com/pgquorum/pgquorum/pgctl/replication/walarchive"
	"github.com/pgquorum/pgquorum/pgctl/replication/xactstatus"
	"github.com/pgquorum/pgquorum/pgctl/server/warmup"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/indexcheck"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/versions"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// This file lists what a node needs of its local Postgres, as one small interface for each job. *pgctl.Postgres
// implements and documents them all. A witness is a node that only votes, and has no Postgres. The names use these
// words:
//
//   - A task is a piece of work that the agent, the node's state machine, orders.
//   - To fence a server is to stop it from acknowledging the old primary's WAL, before an election.
//   - The gate is a pg_hba.conf that rejects every role but pgquorum's own.
//   - Stubs are placeholder history files, which force a promotion onto the timeline that the election has assigned.
//   - The ballast is a file that reserves disk space for a promotion.
//   - The alternate data directory lies beside the one in use, with upgraded or restored data, or that for a rollback.

// postgres is what any part of a node may ask of Postgres. On a witness, noPostgres answers. The methods are documented
// in package pgctl.
type postgres interface {
	pgProcess
	pgFacts
	pgConfig
	pgBootstrap
	pgAuth
	pgUpgradeSource
}

// localServer runs the tasks and components that need a real Postgres. A witness has none.
type localServer struct {
	n             *node
	pg            pgInstance
	files         *pgctl.FileCheck
	subscriptions pgSubscriptions

	commitDefaults pgCommitDefaults
	cache          warmup.Cache
	counters       warmup.Counters
	histories      walarchive.Histories
	pages          *pageWatch
	restoreSite    pgctl.RestoreSite
	copyUpgrade    pgctl.CopyUpgrade
	gauge          gauge.Gauge
	unlogged       *unloggedCopies

	comparePasswordDue atomic.Bool // clients were admitted since the last comparison
}

// pgInstance can do every job: *pgctl.Postgres, or a test's fake.
type pgInstance interface {
	pgLifecycle
	pgFencing
	pgInspector
	pgStandby
	pgPromotion
	pgGate
	pgSettings
	pgMaintenance
	pgRejoin
	pgUpgrade
	pgMonitor
	pgBackup
	pgKeys
	postgres
}

// pgProcess is what PID 1 needs at its start, on a signal and at its exit (node.go, task_lifecycle.go).
type pgProcess interface {
	Recover(ctx context.Context) error
	Disk(ctx context.Context) (pgctl.Disk, error)
	Running() bool
	UnloggedID() uint64
	Exits() <-chan pgctl.Exit
	Reload() error
	Kill() error
}

// pgFacts answers an operator's questions (facts.go).
type pgFacts interface {
	Discarded() []discarded.Summary
	Args() []string
}

// pgUpgradeSource sends upgraded data to a peer that asks for it (task_upgrade.go).
type pgUpgradeSource interface {
	PackUpgraded(w io.Writer) error
}

// pgLifecycle initializes and stops the server (task_lifecycle.go, tasks.go).
type pgLifecycle interface {
	Init(ctx context.Context) error
	Restore(ctx context.Context, fill pgctl.FetchBackup) error
	EndRecovery(ctx context.Context) error
	Prepare(ctx context.Context) error
	Stop(ctx context.Context, spec pgctl.StopSpec) (pgctl.Stopped, error)
	Pid() int
	Port() int
	HighestTimeline() (cluster.Timeline, error)
}

// pgFencing fences and kills the server (task_fence.go).
type pgFencing interface {
	Kill() error
	Gone(ctx context.Context) error
	Fence(ctx context.Context) (pgctl.Fenced, error)
}

// pgInspector reports on the data directory, the end of WAL and past transactions (task_inspect.go).
type pgInspector interface {
	Disk(ctx context.Context) (pgctl.Disk, error)
	Gone(ctx context.Context) error
	Running() bool
	Position(ctx context.Context) pgctl.Fenced
	XactStatus(ctx context.Context, id cluster.TransactionID) (cluster.XactStatus, error)
	AlternateDataDir() (cluster.Upgraded, error)
	ResumeInstall() error
}

// pgStandby starts a standby, sets its upstream, and lets other standbys attach (task_standby.go).
type pgStandby interface {
	Start(ctx context.Context, spec pgctl.StartSpec) error
	Stop(ctx context.Context, spec pgctl.StopSpec) (pgctl.Stopped, error)
	Running() bool
	OldestWAL() (cluster.Position, error)
	MoveForeignWAL(t cluster.Timeline, h cluster.History) (int, error)
	HasPartialRecord(fork cluster.HistoryEntry) (bool, error)
	TruncatePartialRecord(t cluster.Timeline, h cluster.History) (bool, error)
	AddStubs(own, next cluster.Timeline) error
	SetUpstream(addr string, port int, app string) error
	TerminateSender(ctx context.Context, slot string) (flush cluster.LSN, err error)
	ResumeReplay(ctx context.Context) (ended int, err error)
	ReceiverStatus(ctx context.Context) (pgctl.Receiver, error)
	FlushedInFiles() (cluster.Position, error)
	SkipWALInitZero(on bool) error
	AdmitMembers() error
	EnsureSlots(ctx context.Context, members []cluster.SlotTarget) ([]cluster.RetainedWAL, error)
}

// pgPromotion makes the server a primary, with the gate still closed (task_promote.go).
type pgPromotion interface {
	Start(ctx context.Context, spec pgctl.StartSpec) error
	AddStubs(own, next cluster.Timeline) error
	CloseGateFor(ctx context.Context, s pgctl.Settings) error
	Promote(ctx context.Context, t cluster.Timeline, elected cluster.Position) (promote.Result, error)
	AwaitSettings(ctx context.Context) error
	Observe(ctx context.Context) (pgctl.Status, error)
	EnsureRoles(ctx context.Context) (changed bool, err error)
	EnsureSlots(ctx context.Context, members []cluster.SlotTarget) ([]cluster.RetainedWAL, error)
}

// pgGate keeps clients out and admits them (task_gate.go).
type pgGate interface {
	CloseGateFor(ctx context.Context, s pgctl.Settings) error
	OpenGateFor(ctx context.Context, s pgctl.Settings) error
	AwaitGateDrained(ctx context.Context) error
	OpenGate(ctx context.Context) error
	CheckSettings(ctx context.Context) error
	GuardLostSlots(ctx context.Context, heard []string) error
	GiveUpSlots(ctx context.Context) error
}

// pgSettings changes synchronous replication and read-only mode (task_settings.go).
type pgSettings interface {
	Apply(ctx context.Context, s pgctl.Settings) error
	Settle(ctx context.Context, spec pgctl.SettleSpec, show func(string)) (cluster.LSN, error)
	ProbeCommits(ctx context.Context, k int) (forged bool, err error)
	RefuseWrites(ctx context.Context, refuse bool) error
	TerminateSessions(ctx context.Context, which cluster.Sessions, since time.Duration) (int, error)
}

// pgConfig replicates the user's configuration files (config.go).
type pgConfig interface {
	SetClusterConfig(c confsync.Cluster) (changed bool)
	SyncConfig(ctx context.Context) (*cluster.ConfigStatus, *cluster.ChangeConfig)
	CheckConfig(ctx context.Context, edits cluster.ConfigEdits) error
	DropOwnConfig(ctx context.Context, names []string) error
	ReloadConfig(ctx context.Context) error
	CheckHBA(ctx context.Context) (string, error)
	DescribeConfig() cluster.NodeConfig
}

// pgMaintenance is the periodic upkeep of slots, roles, settings and the ballast (task_maintenance.go).
type pgMaintenance interface {
	ReceiverStatus(ctx context.Context) (pgctl.Receiver, error)
	SkipWALInitZero(on bool) error
	ReturnBorrowedRole(ctx context.Context) error
	RefreshHBA() (changed bool, err error)
	CheckLogins(ctx context.Context) (why string, admitsNobody bool, err error)
	BlockingSetting() (why string)
	UndoOverrides(ctx context.Context) ([]guc.Setting, error)
	CompareVersions(ctx context.Context, job indexcheck.Job, progress func(string)) (versions.Findings, indexcheck.Result, error)
	WithdrawStaleIndexes(ctx context.Context) (withdrawn string, err error)
	StaleIndexes(ctx context.Context) (indexcheck.StaleReport, error)
	ReplicationBlocker(ctx context.Context, members []cluster.SlotTarget) (why string, err error)
	Problems(ctx context.Context, primary bool) (cluster.Problems, error)
	EnsureRoles(ctx context.Context) (changed bool, err error)
	SuperuserMismatch(ctx context.Context) (why string, err error)
	EnsureSlots(ctx context.Context, members []cluster.SlotTarget) ([]cluster.RetainedWAL, error)
	DropLeftSlots(ctx context.Context, fedElsewhere []string) error
	MaintainLogicalSlots(ctx context.Context, c pgctl.LogicalSlotSpec) (pgctl.LogicalSlotStatus, error)
	Checkpoint(ctx context.Context) error
	MakeBallast(ctx context.Context) error
	DropBallast() error
}

// pgSubscriptions keeps subscriptions from losing rows (task_maintenance.go).
type pgSubscriptions interface {
	RaiseSyncCommit(ctx context.Context) (changed bool, err error)
}

// pgCommitDefaults keeps roles and databases from losing commits (task_maintenance.go).
type pgCommitDefaults interface {
	Raise(ctx context.Context) (changed bool, err error)
	Restore(ctx context.Context) error
}

// pgRejoin rewinds or clones a diverged node (task_rejoin.go).
type pgRejoin interface {
	Rewind(ctx context.Context, src pgctl.Source, want pgctl.RewindTarget) error
	Clone(ctx context.Context, src pgctl.Source, id cluster.SystemID, progress func(done, total int64)) error
	Discarded() []discarded.Summary
	ConfirmStreaming() error
}

// pgUpgrade upgrades to another major version (task_upgrade.go).
type pgUpgrade interface {
	Stop(ctx context.Context, spec pgctl.StopSpec) (pgctl.Stopped, error)
	Running() bool
	ResumeReplay(ctx context.Context) (ended int, err error)
	DryRunUpgrade(ctx context.Context) (note string, err error)
	CheckUpgradeSettings(ctx context.Context) error
	PrepareUpgrade(ctx context.Context) error
	Upgrade(ctx context.Context, t cluster.Timeline) (cluster.Upgraded, error)
	AwaitReplay(ctx context.Context) error
	ReceiveUpgrade(ctx context.Context, r io.Reader) (cluster.Upgraded, error)
	DropAlternateDataDir() error
	CollectStatistics(ctx context.Context, upgraded bool) error
	InstallAlternateDataDir(ctx context.Context, keep bool) error
}

// pgMonitor polls the running server and its disks (observe.go).
type pgMonitor interface {
	Majors() (image, data int)
	Space() (cluster.Space, error)
	WatchTablespaces(ctx context.Context, tell func(tablespace.Inspection, error))
	KillIfForeignPostmaster() bool
	DiskWait() time.Duration
	Observe(ctx context.Context) (pgctl.Status, error)
	TerminateRogueSenders(ctx context.Context) error
}

// pgBootstrap checks the data with which a cluster may begin (bootstrap.go, adopt.go).
type pgBootstrap interface {
	Disk(ctx context.Context) (pgctl.Disk, error)
	CollationMismatch(ctx context.Context, dir string) (string, error)
	MissingLibraries(dir string) string
}

// pgAuth handles credentials and pg_hba.conf (credentials.go, gateway.go, state.go).
type pgAuth interface {
	SetCredentials(c pgctl.Credentials)
	AdmitMembers() error
	TrustRule(ctx context.Context, from netip.Addr) string
	OwnCertificates() string
	LoginSecret(ctx context.Context, user string) (verifier, salt string, err error)
	Replication() xactstatus.Replication
}

// pgBackup gives backups and WAL archiving access to the server (backups.go, walarchive.go).
type pgBackup interface {
	Local() basebackup.Server
	Majors() (image, data int)
	ArchiveKeeper() *walarchive.Reconciler
}

// openPostgres sets n.pg and, except on a witness, all that depends on a real server. It does not start Postgres.
func (n *node) openPostgres() error {
	if n.opt.Agent.Witness {
		n.pg = noPostgres{}
		return nil
	}
	o := n.opt.Postgres
	n.perimeter = n.newPerimeter()
	o.Reached, o.Spares, o.Perimeter = n.links.reachedAddrs, n.gateways, n.perimeter
	o.Linked, o.Doubt, o.Pulse, o.Planned = n.links.memberSourceAddrs, n.currentDoubt, &n.pulse, &n.planned
	p, err := pgctl.New(o)
	if err != nil {
		return err
	}
	n.demotion.postgres, n.adoption = p, &adoption{n: n, pg: pgctl.StandaloneOf(p)}
	n.pg, n.clients = p, pgctl.NewGatewayClients(p)
	n.server = &localServer{n: n, pg: p, files: pgctl.FileCheckOf(p), subscriptions: pgctl.SubscriptionsOf(p), pages: newPageWatch(n, pgctl.PageServerOf(p))}
	n.server.unlogged = &unloggedCopies{n: n, stage: p.UnloggedStage()}
	n.server.commitDefaults = pgctl.CommitDefaultsOf(p)
	n.server.cache, n.server.counters = pgctl.WarmupOf(p)
	n.server.histories = pgctl.HistoriesOf(p)
	n.server.restoreSite = pgctl.RestoreSiteOf(p)
	n.server.copyUpgrade = pgctl.CopyUpgradeOf(p)
	n.idAges = pgctl.IDAgesOf(p)
	if o.InPlace != nil {
		n.inPlace = &inPlace{pg: pgctl.InPlaceOf(p), fail: n.fail}
		n.pg, n.server.pg = n.inPlace.pg, n.inPlace.pg
	}
	n.grantLeases(p)
	if err := n.openTunnels(p); err != nil {
		return err
	}
	return n.openFollower(p)
}
