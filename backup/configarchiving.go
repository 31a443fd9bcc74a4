// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Besides the WAL, a restore needs the cluster's configuration and its key-value store, which live in raft. The writer,
// which is the primary once it may write to the bucket, stores them in the loop that uploads the WAL. The WAL goes
// first, and their errors do not delay it. The exception is a version that another cluster has stored under the same
// number: that shows a second writer, so all archiving stops until an operator requests a base backup.

// configProgress is how far a writer has stored the cluster's configuration (PROTOCOL 21.8).
type configProgress struct {
	stored   uint64 // the repository has this version, and those before it
	asked    int    // ClusterState.Asked at the last attempt
	conflict error  // another cluster has stored a version

	failedSince, retryAt time.Time
	backoff              time.Duration
}

// shipAsWriter archives the next WAL, and then new versions of the configuration and the key-value store.
func (a *Archiver) shipAsWriter(ctx context.Context, s *shipper, state ClusterState) (more bool, err error) {
	// Asked counts the base backups that operators have requested.
	if s.config.asked != state.Asked { // the operator may have removed the cause of an error, or a damaged object
		s.config = configProgress{asked: state.Asked, failedSince: s.config.failedSince}
	}
	if s.config.conflict != nil {
		return false, s.config.conflict
	}
	// The regular listing of the bucket may have found that something stored earlier is gone.
	if err := a.reshipIfAsked(ctx, s); err != nil {
		return false, err
	}
	var others []cluster.LSN // where each standby's pg_wal begins: it may have segments that this node lacks
	for _, o := range state.Standbys {
		others = append(others, o.Oldest)
	}
	// A base backup waits for the WAL up to Awaited. PaddedWAL has the unfinished segment stored whole, not in pieces.
	s.awaited, s.padded = state.Awaited, state.PaddedWAL
	if more, err = s.step(ctx, state.End, others...); err != nil {
		return more, err
	}
	a.archiveConfig(ctx, s, state.Config)
	a.archiveStore(ctx, s, state.StoreCopy)
	return more, s.config.conflict
}

// archiveConfig makes no request unless there is a new version. It has its own backoff, so that its errors do not hold
// up the WAL.
func (a *Archiver) archiveConfig(ctx context.Context, s *shipper, versions []cluster.ConfigVersion) {
	c := &s.config
	if len(versions) == 0 || versions[len(versions)-1].Version == c.stored || s.now().Before(c.retryAt) {
		return
	}
	problem := ""
	switch err := s.repo.storeConfigs(ctx, versions); {
	case err == nil:
		*c = configProgress{stored: versions[len(versions)-1].Version, asked: c.asked}
	case errors.Is(err, errForeignWriter):
		c.conflict = err
	case ctx.Err() != nil:
	default:
		if c.failedSince.IsZero() {
			c.failedSince = s.now()
			a.Log.Warn("the configuration is not archived, will retry", "err", err)
		}
		c.backoff = min(max(2*c.backoff, minBackoff), maxBackoff)
		c.retryAt = s.now().Add(c.backoff)
		if s.now().Sub(c.failedSince) > maxLagOnError {
			problem = "the configuration is not archived, so a restore would get an older one: " + err.Error()
		}
	}
	a.updateStatus(func(_ *cluster.Archive, t *problems) { t.config = problem })
}
