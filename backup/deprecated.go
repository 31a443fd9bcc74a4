// SPDX-License-Identifier: Apache-2.0

// Names of earlier releases. They keep programs compiling that were written against those.

package backup

import (
	"context"
	"io"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// Deprecated: Use [Archiver.ArchiveFinalWAL].
func (a *Archiver) Finish(ctx context.Context) error { return a.ArchiveFinalWAL(ctx) }

// Deprecated: Use [Archiver.SetState].
func (a *Archiver) See(s ClusterState) { a.SetState(s) }

// Deprecated: Use [Archiver.Serve].
func (a *Archiver) Work(ctx context.Context) { a.Serve(ctx) }

// Deprecated: Use [BaseBackup].
type Base = BaseBackup

// Deprecated: Use [StandbyInfo].
type Candidate = StandbyInfo

// Deprecated: Use [FetchWAL].
func Fetch(ctx context.Context, socket string, name string, to string) (int, error) {
	return FetchWAL(ctx, socket, name, to)
}

// Deprecated: Use [PlanRestore].
func Find(ctx context.Context, b bucket.Bucket, m RecoveryTarget) (*RestorePlan, error) {
	return PlanRestore(ctx, b, m)
}

// Deprecated: Use [Search.ListDrops], which also says what was searched.
func (q Search) Drops(ctx context.Context, since time.Time) (drops []Drop, err error) {
	list, err := q.ListDrops(ctx, since)
	return append(drops, list.Drops...), err
}

// Deprecated: Use [Repository].
type Line = Repository

// Deprecated: Use [Repository.BaseBackups].
func (repo *Repository) Bases(ctx context.Context) ([]BaseBackup, error) {
	return repo.BaseBackups(ctx)
}

// Deprecated: Use [RepositoryID].
func LineID(clusterID string, postgres int) string { return RepositoryID(clusterID, postgres) }

// Deprecated: Use [Repositories].
func Lines(ctx context.Context, b bucket.Bucket) ([]*Repository, error) { return Repositories(ctx, b) }

// Deprecated: Use [RecoveryTarget].
type Moment = RecoveryTarget

// Deprecated: Use [ParseRecoveryTarget].
func ParseMoment(text string) (RecoveryTarget, error) { return ParseRecoveryTarget(text) }

// Deprecated: Use [TablespaceMapper].
type Place = TablespaceMapper

// Deprecated: Use [RestorePlan].
type Point = RestorePlan

// Deprecated: Use [RestorePlan.StartRecovery].
func (p *RestorePlan) Recovery(ctx context.Context, dir string, program string) ([]string, func() error, error) {
	return p.StartRecovery(ctx, dir, program)
}

// Deprecated: Use [RestorePlan.Extract].
func (p *RestorePlan) Unpack(ctx context.Context, dir string, place TablespaceMapper, progress func(bytes int64)) error {
	return p.Extract(ctx, dir, place, progress)
}

// Deprecated: Use [PrintCatalog].
func Print(ctx context.Context, w io.Writer, b bucket.Bucket) error { return PrintCatalog(ctx, w, b) }

// Deprecated: Use [ClusterState].
type Scene = ClusterState
