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

// An original that is down cannot object to a copy of its volumes. Two signs give the copy away even then (PROTOCOL 19.12): the line has a
// token that the copy has never committed, or its files are not those on which the cluster wrote backups (volume.go).

// claimFile has the token in a line.
const claimFile = "claim.json"

// claimEvery is for how long an original has to run on for a snapshot of its disks to be told from it.
const claimEvery = time.Minute

// doubtWayOut follows every errOther, which ends with a question mark.
const doubtWayOut = "This cluster makes no backups now. If it is a copy, give it its own PGQUORUM_BACKUP, or off. " +
	"If it is the real one, run pgquorum backup --take-over"

// errCopiedVolumes is an errOther, although nobody else need have written yet.
var errCopiedVolumes error = copiedVolumes{}

type copiedVolumes struct{}

func (copiedVolumes) Error() string {
	return "the volumes were copied or moved since the last backup: does the original still exist?"
}

func (copiedVolumes) Is(target error) bool { return target == errOther }

// doubt fails with errOther if a line may be another cluster's.
func (a *Archiver) doubt(ctx context.Context, l *Line, at Scene) error {
	token, err := l.ownClaim(ctx, at)
	if err != nil || !onCopies(a.volume(), at.Standbys) {
		return err
	}
	if token == "" {
		if names, err := l.names(ctx); err != nil || len(names) == 0 { // a copy with a prefix of its own has nothing to spoil
			return err
		}
	}
	return errCopiedVolumes
}

// ownClaim is the token in a line; empty: it has none. One that the cluster does not know is an error.
func (l *Line) ownClaim(ctx context.Context, at Scene) (string, error) {
	token, err := l.word(ctx, claimFile)
	if err == nil && token != "" && !slices.Contains(at.Claims, token) {
		err = fmt.Errorf("%s in %s is not from this cluster's history: %w", l.key(claimFile), l.bucket, errOther)
	}
	return token, err
}

// claimer is how far a writer is with its next token.
type claimer struct {
	reign   reign
	token   string // proposed, and not yet in the line
	written time.Time
}

// renewClaim takes the next step towards a new token in the line: have it committed, then write it. A writer that finds another cluster's
// token there stops writing.
func (a *Archiver) renewClaim(ctx context.Context, c *claimer, now time.Time) {
	at, _ := a.look()
	t := a.writes(at)
	if t == nil || !at.Claiming {
		return
	}
	if c.reign != at.reign() {
		*c = claimer{reign: at.reign()}
	}
	committed := slices.Contains(at.Claims, c.token)
	if !committed && (c.token != "" || now.Sub(c.written) < claimEvery) {
		return
	}
	stored, err := t.line.ownClaim(ctx, at)
	switch {
	case errors.Is(err, errOther):
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.writer.reign == at.reign() {
			a.writer = writer{}
		}
	case err != nil: // of a bucket that fails, the shipper tells
	case !committed:
		c.token = rand.Text()
		claim := cluster.Claim{Target: sumOf([]byte(a.Address + " " + t.line.ID)), Token: c.token}
		a.say(func(out *cluster.Archive, _ *troubles) {
			out.Claim = cluster.ClaimArchive{Epoch: at.Epoch, Claim: claim, Stored: stored}
		})
	case t.line.writeJSON(ctx, t.line.key(claimFile), c.token, false) == nil:
		c.token, c.written = "", now
	}
}
