// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// The status claims that the backups are "restorable" and "encrypted". That must not outlive a bucket that has been
// emptied, or has stopped answering. So the claims rest on two kinds of evidence. When either is too old they become
// unknown, until the next audit (PROTOCOL 19.17):
//
//   - The last audit, in which the primary listed its repository, the cluster's folder in the bucket.
//   - question.json there. The primary has stored it before it began to write, and polls it anyway, to notice another
//     primary that asks to write (a probe). Between audits, that shows that the repository is still there.

const (
	maxSilence  = 90 * time.Second // for which polls or audits may fail
	maxAuditAge = cluster.ArchiveAuditMaxS * time.Second
	// lossShown is how long a shortened recovery window is reported. Nothing can repair it.
	lossShown = 24 * time.Hour
)

// evidence is how recent the primary's knowledge of the repository is.
type evidence struct {
	auditedAt    time.Time
	failingSince time.Time // of the audits; zero: the last one succeeded
	silentSince  time.Time // the first poll without an answer; zero: none
	emptied      bool      // the last poll found no question.json

	window      int64     // the last cluster.Archive.Since that was claimed
	shortenedAt time.Time // when that window was last found to have shrunk
}

// begin gives a new primary the time for the longest probe. Until then it repeats the claims of its predecessor.
func (e *evidence) begin(now time.Time) {
	e.auditedAt, e.failingSince, e.silentSince = now, time.Time{}, now.Add(3*probeWait)
}

// tooOld returns why nothing can be claimed any more, or "".
func (e *evidence) tooOld(now time.Time) string {
	switch {
	case now.Sub(cmp.Or(e.silentSince, now)) > maxSilence:
		return "the primary has no access to them"
	case now.Sub(cmp.Or(e.failingSince, now)) > maxSilence:
		return "they cannot be listed"
	case now.Sub(e.auditedAt) > maxAuditAge:
		return "their audit is overdue"
	}
	return ""
}

// expireClaims withdraws the claims whose evidence is too old. It makes no request, and so works while the bucket hangs.
func (a *Archiver) expireClaims(now time.Time) {
	a.updateStatus(func(out *cluster.Archive, t *problems) {
		// The writer is the primary that no other has objected to. It stays that only while its role, timeline and
		// folder, which make up the key, are unchanged.
		if a.writer.key != a.state.shipperKey() { // only the writer polls
			a.evidence.silentSince = cmp.Or(a.evidence.silentSince, now)
		}
		if why := a.evidence.tooOld(now); why != "" && a.state.Primary {
			*out, t.unverified = out.Unverified(), "it is unknown whether they can be restored, or are encrypted: "+why
		}
	})
}

// pollQuestion reads question.json for the writer. If that is gone, everything may be.
func (a *Archiver) pollQuestion(ctx context.Context, repo *Repository) (nonce string, err error) {
	e := &a.evidence
	// The silence is noted before the request, which may never return.
	a.updateStatus(func(*cluster.Archive, *problems) { e.silentSince = cmp.Or(e.silentSince, time.Now()) })
	if nonce, err = repo.readToken(ctx, "question.json"); err != nil {
		return "", err
	}
	a.updateStatus(func(out *cluster.Archive, _ *problems) {
		// The file has just vanished, or the bucket answers again after a long silence: only an audit can tell what is
		// left.
		if (nonce == "" && !e.emptied) || time.Since(cmp.Or(e.silentSince, time.Now())) > maxSilence {
			*out, a.auditWanted = out.Unverified(), true
			a.wakeLocked()
		}
		e.silentSince, e.emptied = time.Time{}, nonce == ""
	})
	return nonce, nil
}

// reportFindings publishes the claims that an audit supports. final means that no repair is pending; only then can the
// recovery window count as shrunk.
func (a *Archiver) reportFindings(au *auditor, state ClusterState, final bool) {
	a.updateStatus(func(out *cluster.Archive, t *problems) {
		if a.state.shipperKey() != state.shipperKey() { // the role, timeline or folder has changed during the audit
			return
		}
		e := &a.evidence
		*out, t.unverified, e.auditedAt, e.failingSince = out.Unverified(), "", au.listedAt, time.Time{}
		out.Checked, out.Last = au.listedAt.Unix(), nil
		if n := len(au.bases); n > 0 {
			b := au.bases[n-1]
			out.Last = &cluster.BaseBackup{At: b.Began.Unix(), Node: cluster.NodeName(b.Node), Bytes: b.Bytes, Stored: b.Stored}
		}
		if since := au.undecryptable.limitWindow(au.since); !since.IsZero() && au.lastTest.Error == "" {
			out.Since = since.Unix()
		}
		t.undecryptable = au.undecryptable.problem()
		// A node without the key may be in the middle of a base backup.
		if since := au.encryption.since; !since.IsZero() && !au.keyless && currentKey(a.Bucket) != "" {
			out.Encrypted = since.Unix()
		}
		if loss := au.describeLoss(e.window != 0); loss != t.lost {
			t.lost = loss
			if loss != "" {
				a.Log.Warn("the backups are incomplete", "reason", loss)
			}
		}
		if final && !au.since.IsZero() {
			a.noteWindowLocked(au.since, au.listedAt)
		}
	})
}

// describeLoss returns what cannot be restored, or "". hadBase tells a loss from a new repository.
func (f findings) describeLoss(hadBase bool) string {
	switch {
	case f.gap != 0:
		return "WAL is missing in the archive, so nothing after " + f.gap.String() + " can be restored before the next base backup is complete"
	case len(f.bases) == 0 && (hadBase || f.missing != ""):
		return "no complete base backup is left in the bucket, so nothing can be restored before the next one is complete"
	case f.missing != "":
		return "the object " + f.missing + " has vanished, so the newest commits cannot be restored before it is stored again"
	}
	return ""
}

// noteWindowLocked reports a recovery window that has shrunk by more than retention explains. The repair may take only
// seconds, and the loss would otherwise go unseen. The caller holds a.mu.
func (a *Archiver) noteWindowLocked(since, now time.Time) {
	e := &a.evidence
	if e.window != 0 && since.Unix() > e.window && since.After(now.Add(maxClockSkew-a.Keep)) {
		from, to := time.Unix(e.window, 0).UTC().Format(time.RFC3339), since.UTC().Format(time.RFC3339)
		a.Log.Warn("the window for point-in-time recovery has shrunk", "began", from, "begins", to)
		a.problems.shortened, e.shortenedAt = "objects are missing or damaged, so the recovery window begins at "+to+" instead of "+from, now
	} else if since.Unix() < e.window || now.Sub(e.shortenedAt) > lossShown {
		a.problems.shortened = ""
	}
	e.window = since.Unix()
}

// forgetWindowBefore drops a predecessor's window if it was that of another repository, as before a major upgrade or a
// change of address.
func (a *Archiver) forgetWindowBefore(created time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.evidence.window <= created.Unix() {
		a.evidence.window = 0
	}
}

// reportAudit publishes the errors of an audit.
func (a *Archiver) reportAudit(au *auditor) {
	a.updateStatus(func(_ *cluster.Archive, t *problems) {
		e := &a.evidence
		t.listError, t.unlisted, t.unrepaired = "", "", ""
		if au.repairErr != nil {
			t.unrepaired = "objects have vanished, and cannot be stored again: " + au.repairErr.Error()
		}
		if au.listErr == nil {
			return
		}
		t.listError, e.failingSince = au.listErr.Error(), cmp.Or(e.failingSince, time.Now())
		if au.listedAt.IsZero() || time.Since(e.failingSince) > maxLagOnError {
			t.unlisted = t.listError
		}
	})
}
