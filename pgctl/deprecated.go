// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package pgctl

import (
	"context"
	"io"
	"net/netip"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/indexcheck"
	"github.com/pgquorum/pgquorum/pgctl/internal/health"
	"github.com/pgquorum/pgquorum/pgctl/versions"
)

// Deprecated: Use [LogicalSlotSpec].
type Consumers = LogicalSlotSpec

// Deprecated: Use [ErrSourceUnreachable].
var ErrSourceAway = ErrSourceUnreachable

// Deprecated: Use [RewindTarget].
type Expect = RewindTarget

// Deprecated: Use [FetchBackup].
type Fill = FetchBackup

// Deprecated: Use [LogicalSlotStatus].
type Logical = LogicalSlotStatus

// Deprecated: Use [StandbySettings].
func Nobody() Settings { return StandbySettings() }

// Deprecated: Use [IsOutOfMemory].
func OutOfMemory(err error) bool { return IsOutOfMemory(err) }

// Deprecated: Use [Postgres.AlterSystemDigest].
func (p *Postgres) Altered() []string { return p.AlterSystemDigest() }

// Deprecated: Use [Postgres.BlockingSetting].
func (p *Postgres) Barred() string { return p.BlockingSetting() }

// Deprecated: Use [Postgres.CheckHBA].
func (p *Postgres) CheckRules(ctx context.Context) (string, error) { return p.CheckHBA(ctx) }

// Deprecated: Use [Postgres.CollationMismatch].
func (p *Postgres) Collations(ctx context.Context, dir string) (string, error) {
	return p.CollationMismatch(ctx, dir)
}

// Deprecated: Use [Postgres.CompareVersions].
func (p *Postgres) Compare(ctx context.Context, job indexcheck.Job, tell func(string)) (versions.Findings, indexcheck.Result, error) {
	return p.CompareVersions(ctx, job, tell)
}

// Deprecated: Use [Postgres.Problems].
func (p *Postgres) Crowd(ctx context.Context) (string, string, error) {
	return p.ConnectionExhaustion(ctx)
}

// Deprecated: Use [Postgres.TruncatePartialRecord].
func (p *Postgres) CutHalfRecord(t cluster.Timeline, h cluster.History) (bool, error) {
	return p.TruncatePartialRecord(t, h)
}

// Deprecated: Use [Postgres.DropAlternateDataDir].
func (p *Postgres) DropOther() error { return p.DropAlternateDataDir() }

// Deprecated: Use [Postgres.TerminateRogueSenders].
func (p *Postgres) EndPretenders(ctx context.Context) error { return p.TerminateRogueSenders(ctx) }

// Deprecated: Use [Postgres.TerminateSender].
func (p *Postgres) EndSender(ctx context.Context, slot string) (cluster.LSN, error) {
	return p.TerminateSender(ctx, slot)
}

// Deprecated: Use [Postgres.TerminateSessions].
func (p *Postgres) EndSessions(ctx context.Context, which cluster.Sessions, since time.Duration) (int, error) {
	return p.TerminateSessions(ctx, which, since)
}

// Deprecated: Use [Postgres.EnsureRoles].
func (p *Postgres) EnsureRole(ctx context.Context) (bool, error) { return p.EnsureRoles(ctx) }

// Deprecated: Use [Postgres.XactStatus].
func (p *Postgres) Fate(ctx context.Context, id cluster.TransactionID) (cluster.XactStatus, error) {
	return p.XactStatus(ctx, id)
}

// Deprecated: Use [Postgres.AwaitGateDrained].
func (p *Postgres) GateGone(ctx context.Context) error { return p.AwaitGateDrained(ctx) }

// Deprecated: Use [Postgres.HasPartialRecord].
func (p *Postgres) HalfRecord(fork cluster.HistoryEntry) (bool, error) {
	return p.HasPartialRecord(fork)
}

// Deprecated: Use [Postgres.Problems].
func (p *Postgres) Hoard(ctx context.Context) (string, error) { return p.RetainedWALReason(ctx) }

// Deprecated: Use [Postgres.InstallAlternateDataDir].
func (p *Postgres) Install(arg0 context.Context, keep bool) error {
	return p.InstallAlternateDataDir(arg0, keep)
}

// Deprecated: Use [Postgres.MaintainLogicalSlots].
func (p *Postgres) KeepLogical(ctx context.Context, c LogicalSlotSpec) (LogicalSlotStatus, error) {
	return p.MaintainLogicalSlots(ctx, c)
}

// Deprecated: Use [Postgres.PrepareUpgrade].
func (p *Postgres) MakeNew(ctx context.Context) error { return p.PrepareUpgrade(ctx) }

// Deprecated: Use [Postgres.MoveForeignWAL].
func (p *Postgres) MoveForeign(t cluster.Timeline, h cluster.History) (int, error) {
	return p.MoveForeignWAL(t, h)
}

// Deprecated: Use [Postgres.ReplicationBlocker].
func (p *Postgres) Obstacle(ctx context.Context, members []cluster.SlotTarget) (string, error) {
	return p.ReplicationBlocker(ctx, members)
}

// Deprecated: Use [Postgres.SetUpstream].
func (p *Postgres) Order(addr string, port int, app string) error {
	return p.SetUpstream(addr, port, app)
}

// Deprecated: Use [Postgres.AlternateDataDir].
func (p *Postgres) Other() (cluster.Upgraded, error) { return p.AlternateDataDir() }

// Deprecated: Use [Postgres.SuperuserMismatch].
func (p *Postgres) OtherPassword(ctx context.Context) (string, error) {
	return p.SuperuserMismatch(ctx)
}

// Deprecated: Use [Postgres.SkipWALInitZero].
func (p *Postgres) QuickWAL(on bool) error { return p.SkipWALInitZero(on) }

// Deprecated: Use [Postgres.ReceiverStatus].
func (p *Postgres) Received(ctx context.Context) (Receiver, error) { return p.ReceiverStatus(ctx) }

// Deprecated: Use [Postgres.DryRunUpgrade].
func (p *Postgres) Rehearse(ctx context.Context) (string, error) { return p.DryRunUpgrade(ctx) }

// Deprecated: Use [Postgres.ReceiveUpgrade].
func (p *Postgres) TakeOver(arg0 context.Context, r io.Reader) (cluster.Upgraded, error) {
	return p.ReceiveUpgrade(arg0, r)
}

// Deprecated: Use [Postgres.TrustRule].
func (p *Postgres) Trusted(ctx context.Context, from netip.Addr) string {
	return p.TrustRule(ctx, from)
}

// Deprecated: Use [Postgres.KillIfForeignPostmaster].
func (p *Postgres) Usurped() bool { return p.KillIfForeignPostmaster() }

// Deprecated: Use [Sender.IsRogue].
func (s Sender) Pretends(role string) bool { return s.IsRogue(role) }

// Deprecated: Use [Postgres.Problems].
func (p *Postgres) ConnectionExhaustion(ctx context.Context) (full, holder string, err error) {
	l, err := new(health.Checker).Run(ctx, checkedServer{p}, true, health.LoginLock, health.Connections)
	first := l.Trouble()
	return first.Summary, strings.TrimPrefix(first.String(), first.Summary+": "), err
}

// Deprecated: Use [Postgres.Problems].
func (p *Postgres) RetainedWALReason(ctx context.Context) (string, error) {
	l, err := new(health.Checker).Run(ctx, checkedServer{p}, true, health.RetainedWAL, health.Archiver)
	return l.Trouble().String(), err
}

// Deprecated: [Postgres.RefreshHBA] writes the file itself.
func (p *Postgres) HBAText(closed bool) []byte { return p.config.HBAText(closed) }
