// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// A cluster that is started from a copy of another's volumes must not write into the original's repository, its folder
// in the bucket. A running original objects (probe.go), but one that is down cannot. Two signs reveal the copy even
// then (PROTOCOL 19.12):
//
//   - The primary that writes the backups regularly commits a random token, its claim, through raft, and then stores it
//     in the repository. In that order, the original knows every token there. A copy lacks those made after it.
//   - The volumes are not the ones on which the cluster wrote backups, as their creation times show (volume.go).

// claimFile holds the repository's claim token.
const claimFile = "claim.json"

// claimInterval is how long the original must keep running before a snapshot of its disks can be told from it.
const claimInterval = time.Minute

// These follow every errForeignWriter, which ends with a question mark.
const (
	noBackupsNow   = " This cluster takes no backups now"
	takeOverRemedy = "If it is a copy, give it its own PGQUORUM_BACKUP, or off. If it is the real one, run pgquorum backup --take-over"
)

// errCopiedVolumes matches errForeignWriter, although no other cluster need have written yet.
var errCopiedVolumes error = copiedVolumesError{}

type copiedVolumesError struct{}

func (copiedVolumesError) Error() string {
	return "the volumes were copied or moved since the last backup: does the original still exist?"
}

func (copiedVolumesError) Is(target error) bool { return target == errForeignWriter }

// checkOwnership returns errForeignWriter if the repository may belong to another cluster.
func (a *Archiver) checkOwnership(ctx context.Context, repo *Repository, state ClusterState) error {
	token, err := repo.checkClaim(ctx, state)
	if err != nil || !onCopiedVolumes(a.volume(), state.Standbys) {
		return err
	}
	if token == "" { // on copied volumes, only a repository without a token and without WAL may be written
		if names, err := repo.listWAL(ctx); err != nil || len(names) == 0 { // a copy with its own prefix can corrupt nothing
			return err
		}
	}
	return errCopiedVolumes
}

// checkClaim returns the repository's token, or "" if it has none. A token unknown to this cluster is an error.
func (repo *Repository) checkClaim(ctx context.Context, state ClusterState) (string, error) {
	token, err := repo.readToken(ctx, claimFile)
	if err == nil && token != "" && !slices.Contains(state.Claims, token) {
		err = fmt.Errorf("%s in %s is not from this cluster's history: %w", repo.key(claimFile), repo.bucket,
			errForeignWriter)
	}
	return token, err
}

// claimRenewal tracks a writer's progress towards its next token.
type claimRenewal struct {
	key     shipperKey // the cluster, timeline and folder that this is for
	token   string     // proposed, and not yet in the repository
	written time.Time  // when the last token was stored
}

// renewClaim takes the next step towards a new token: commit it through raft, then write it to the repository. A writer
// that finds another cluster's token there stops writing.
func (a *Archiver) renewClaim(ctx context.Context, c *claimRenewal, now time.Time) {
	state, _ := a.currentState()
	probe := a.writerFor(state)
	// probe is nil unless this node is the primary that writes the backups. Claiming is whether all nodes run a version
	// that knows claims.
	if probe == nil || !state.Claiming {
		return
	}
	if c.key != state.shipperKey() {
		*c = claimRenewal{key: state.shipperKey()}
	}
	committed, interval := slices.Contains(state.Claims, c.token), claimInterval
	if a.isResting() { // no WAL is being written, and requests cost money
		interval = restClaimInterval
	}
	// Either raft has yet to commit the proposed token, or the next one is not due.
	if !committed && (c.token != "" || now.Sub(c.written) < interval) {
		return
	}
	stored, err := probe.repo.checkClaim(ctx, state)
	switch {
	case errors.Is(err, errForeignWriter):
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.writer.key == state.shipperKey() {
			a.writer = activeWriter{}
		}
	case err != nil: // the shipper reports bucket errors
	case !committed: // PID 1 proposes what the status holds, and a later state shows it in Claims
		c.token = rand.Text()
		claim := cluster.Claim{Target: checksum([]byte(a.Address + " " + probe.repo.ID)), Token: c.token}
		a.updateStatus(func(out *cluster.Archive, _ *problems) {
			out.Claim = cluster.ClaimArchive{Epoch: state.Epoch, Claim: claim, Stored: stored}
		})
	case probe.repo.writeJSON(ctx, probe.repo.key(claimFile), c.token, false) == nil:
		c.token, c.written = "", now
	}
}
