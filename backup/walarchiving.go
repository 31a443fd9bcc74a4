// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// This is the loop around the shipper, which uploads the WAL. In each round it reads the cluster's state, and replaces
// the shipper if the cluster, timeline, role or folder (the shipperKey) has changed. A primary must first become the
// writer: it probes whether another cluster, such as a copy of this one, is writing to the same folder in the bucket.
//
// Commits never wait for the archive, so its lag and errors show only in the status that is made here. Some errors last
// until an operator has the cluster begin another folder, which is called a takeover.

const (
	minBackoff    = time.Second
	maxBackoff    = time.Minute
	pollInterval  = time.Second
	maxLag        = 10 * time.Minute // archive lag at which a problem is reported
	maxLagOnError = 30 * time.Second // the same, while the bucket returns errors
	startupGrace  = 5 * time.Second  // the same, if nothing was archived since startup: probably a misconfiguration
)

// runShipper archives WAL on the primary. On a standby it archives the segments that the primary lacks.
func (a *Archiver) runShipper(ctx context.Context) {
	var s *shipper
	var key shipperKey
	var probe writerProbe
	progress := shipProgress{started: time.Now()}
	defer func() { // the upload of the last WAL at shutdown continues a probe that is under way
		a.mu.Lock()
		defer a.mu.Unlock()
		a.pendingProbe = activeWriter{key: key, writerProbe: probe}
	}()
	for ctx.Err() == nil {
		state, changed := a.currentState()
		// The primary has learned that this cluster is a copy. A standby notes that too, since it may be promoted.
		if !state.Primary && state.Told.Refused == a.destinationSum(state) {
			_ = a.markCopy(state) // retried with the next state
		}
		// A standby has work only while it streams, and the primary reports WAL that it lacks.
		if state.Cluster == "" || (!state.Primary && (!state.Follows || state.Told.LackTo == 0)) {
			s, probe = nil, writerProbe{}
			wait(ctx, changed, time.Minute)
			continue
		}
		if now := state.shipperKey(); key != now {
			s, key, probe = nil, now, writerProbe{}
		}
		progress.roundAt = time.Now()
		allowed, more, err := true, false, error(nil)
		if state.Primary {
			allowed, err = a.acquireWriter(ctx, &probe, state, time.Now())
			a.reportProbe(state, allowed, err)
		}
		if allowed {
			more, err = a.shipOne(ctx, &s, state)
		}
		if state.Primary {
			a.reportProgress(&progress, s, state, err)
		}
		switch {
		case err != nil:
			progress.backoff = min(max(2*progress.backoff, minBackoff), maxBackoff)
			a.backOff(ctx, state, progress.backoff)
		case !more:
			progress.backoff = 0
			a.waitForState(ctx, pollInterval, func(now ClusterState) bool { return now.hastensArchiving(state) })
		}
	}
}

// hastensArchiving reports whether a base backup waits for WAL that could not be archived for it in an earlier state. The
// end of the WAL is known only by polls, so it may reach Awaited after that has risen.
func (s ClusterState) hastensArchiving(before ClusterState) bool {
	return s.Awaited > before.Awaited || (before.End < s.Awaited && s.Awaited <= s.End)
}

// backOff waits after an error. An operator's request or a new shipperKey ends the wait: the cause may be gone.
func (a *Archiver) backOff(ctx context.Context, state ClusterState, limit time.Duration) {
	a.waitForState(ctx, limit, func(now ClusterState) bool {
		return now.Asked != state.Asked || now.shipperKey() != state.shipperKey()
	})
}

// shipOne makes one step of archiving, and first creates *s if it is nil. more reports whether to call again at once.
func (a *Archiver) shipOne(ctx context.Context, s **shipper, state ClusterState) (more bool, err error) {
	if *s == nil {
		repo, err := a.openRepository(ctx, state)
		if err == nil && state.Primary {
			// The node must have the repository's encryption key. Only the primary may record a newer one there.
			err = repo.useKey(ctx, time.Now())
		} else if err == nil {
			err = repo.checkKeyFor(ctx, time.Time{})
		}
		if err != nil {
			return false, err
		}
		*s = &shipper{repo: repo, dir: filepath.Join(a.DataDir, "pg_wal"), lineage: state.lineage(repo), now: time.Now}
	}
	if state.Primary {
		return a.shipAsWriter(ctx, *s, state)
	}
	oldest, err := wal.Oldest((*s).dir, (*s).repo.Segment)
	if err != nil {
		return false, err
	}
	a.updateStatus(func(out *cluster.Archive, _ *problems) { out.Oldest = oldest })
	return (*s).shipForPrimary(ctx, lsnRange{state.Told.LackFrom, state.Told.LackTo}, state.End)
}

// shipProgress is what runShipper remembers between rounds, for status reports and backoff.
type shipProgress struct {
	started     time.Time
	roundAt     time.Time   // when this round began
	end         cluster.LSN // of WAL, in the previous round
	endAt       time.Time   // when that began
	succeeded   bool        // some round has archived without an error since started
	backoff     time.Duration
	loggedError string // the error that was logged last
}

var errSlow = errors.New("WAL is generated faster than it can be uploaded")

// reportProgress publishes the archive's position, lag and errors.
func (a *Archiver) reportProgress(r *shipProgress, s *shipper, state ClusterState, err error) {
	now := time.Now()
	sent := cluster.LSN(0)
	if s != nil {
		sent = s.sent
	}
	r.succeeded = r.succeeded || (err == nil && s != nil)
	a.mu.Lock()
	// The lag counts from the start of the latest round whose WAL is all archived. An upload may take long, and lacks
	// what was written meanwhile.
	switch {
	case sent == 0:
	case sent >= state.End:
		a.caughtUpAt = r.roundAt
	case sent >= r.end && r.endAt.After(a.caughtUpAt):
		a.caughtUpAt = r.endAt
	}
	lag := now.Sub(a.caughtUpAt)
	a.mu.Unlock()
	r.end, r.endAt = state.End, r.roundAt
	problem := ""
	if (lag > maxLag && s != nil) || (err != nil && (lag > maxLagOnError || (!r.succeeded && now.Sub(r.started) > startupGrace))) {
		problem = "the archive is " + lag.Round(time.Second).String() + " behind: " + cmp.Or(err, errSlow).Error()
	}
	message := ""
	if err != nil {
		message = err.Error()
	}
	foreign, lacksKey := "", ""
	switch {
	case errors.Is(err, errForeignWriter):
		foreign, problem = message+noBackupsNow, ""
	case errors.Is(err, bucket.ErrNoKey):
		lacksKey, problem = message, ""
	}
	hint := takeOverHintFor(err)
	message += hint
	if message != r.loggedError {
		r.loggedError = message
		if err != nil {
			a.Log.Warn("wal archiving failed", "err", message)
		} else {
			a.Log.Info("wal archiving resumed")
		}
	}
	if s != nil && s.skipped {
		a.Log.Warn("the wal archive has a permanent gap that recovery cannot cross: a new base backup starts")
	}
	a.updateStatus(func(out *cluster.Archive, t *problems) {
		t.walArchiving, t.walError, out.Doubt = problem, message, hint != ""
		t.foreign, t.noKey, t.walAwaited = foreign, lacksKey, s.stallReason()
		if lacksKey != "" { // the last primary's "restorable" must go, and no audit (a listing of the bucket) may come
			*out = out.Unverified()
		}
		out.LackFrom, out.LackTo = 0, 0
		if s != nil && s.initialized {
			a.auditWanted = a.auditWanted || s.skipped || s.resent // together with Sent, up to which an audit searches for gaps
			// shipped is what that audit must find in the bucket.
			a.shipped, s.skipped, s.resent = shipped{config: s.config.stored, store: s.store.version}, false, false
			out.Until, out.Sent = s.lineage.segmentStart(s.next), s.sent
			out.LackFrom, out.LackTo = s.missing.From, s.missing.To
		}
	})
}

// measureBacklog reports what pg_wal holds for an archive that is behind: the slot gives way before the disk fills. The shipper
// cannot do this, because it may wait for the bucket for minutes.
func (a *Archiver) measureBacklog() {
	a.mu.Lock()
	state, sent, behind := a.state, a.status.Sent, a.problems.walArchiving != ""
	a.mu.Unlock()
	kept, dropped := "", ""
	if probe := a.writerFor(state); behind && probe != nil && sent != 0 {
		if oldest, err := wal.Oldest(filepath.Join(a.DataDir, "pg_wal"), probe.repo.Segment); err == nil {
			kept, dropped = describeBacklog(sent, oldest, state.End)
		}
	}
	a.updateStatus(func(out *cluster.Archive, t *problems) {
		if out.Sent == sent { // or WAL may have gone because it is archived
			t.walKept, t.walDropped = kept, dropped
		}
	})
}

// describeBacklog divides the WAL from sent to end at the start of pg_wal.
func describeBacklog(sent, oldest, end cluster.LSN) (kept, dropped string) {
	if from := max(sent, oldest); end > from {
		kept = "the primary keeps " + bytesize.Format(end-from) + " of WAL for it"
	}
	if oldest > sent {
		dropped = bytesize.Format(oldest-sent) + " of WAL are neither archived nor on the primary: unless a standby has them, " +
			"no time between " + sent.String() + " and the next base backup can be restored"
	}
	return kept, dropped
}

// takeOverHintFor returns what to append to an error that a takeover would end, or "" for any other.
func takeOverHintFor(err error) string {
	switch {
	case errors.Is(err, errForeignWriter):
		return noBackupsNow + ". " + takeOverRemedy
	case errors.Is(err, bucket.ErrNoKey):
		return ". " + lostKeyHint
	}
	return ""
}
