// SPDX-License-Identifier: Apache-2.0

package agent

// A node's image may differ from the one that wrote the data. Such a difference is silent and can be costly: under other
// collations an index on text misses rows, and without an extension's library queries fail. So every node compares its
// image with the data shortly after each epoch begins, and then every few minutes, in a background task (TaskCheckImage).
//
// If the collations differ, the same task goes on to check the indexes, which can take hours. A standby needs the
// extension amcheck for that, which only the primary can create: the standby's status shows that it needs it, and the
// primary's that it is there. On the primary, the task also lists what is not replicated, rebuilds stale indexes
// (staleindexes.go), and carries out `pgquorum reindex`.
//
// The findings never stop a node. They count against it in an election, and can keep readers away (PROTOCOL 5.4.e to
// 5.4.j).

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// imageState is what the image checks have found, and when the next one is due.
type imageState struct {
	// Of the last check that succeeded.
	found              []string           // the differences between the image and the data, in words
	lacks              bool               // the image lacks something that clients use
	indexCheck         cluster.IndexCheck // also set to pending as soon as a running check reaches the indexes
	rebuild            string             // the indexes that these collations misorder; empty: none
	stale              staleIndexes       // the indexes that were not replicated to this primary
	updates            []string           // advice for updating the data
	weakCommitSettings int                // how many roles, databases and functions lower synchronous_commit
	notReplicated      []string           // what the standbys of this primary do not have; nil on a standby
	amcheckCreated     bool               // this primary has created amcheck for its standbys

	// Of the running check.
	progress      string        // which index is being checked or rebuilt; empty: it has not reached one
	beforeIndexes time.Duration // how long it ran before the first index; valid while progress is set

	// Of the checks that have failed since the last success.
	failed  bool   // there is one
	failure string // the error for the status; empty after a single quick failure

	// Each of these can make the next check due.
	next             time.Duration // when to compare again
	reindexRequested bool          // an operator has run pgquorum reindex since the last check began
	withAmcheck      bool          // what amcheckInUse said when the last check began
}

const (
	imageCheckDelay        = 2 * time.Second // after an epoch has begun
	starvedImageCheckDelay = 5 * time.Minute // the same on a node that lacks CPU
	imageCheckInterval     = 5 * time.Minute
	imageRecheckInterval   = 15 * time.Second // while there are differences, or after a failure
	imageCheckTimeout      = 24 * time.Hour   // checking and rebuilding large indexes takes hours

	// With many databases a check is slow, so the pause after it is at least this many times its duration.
	imageCheckPauseFactor = 100
	// The factor is lower while the check fails, or finds what bars switchovers: a slow start must not prolong that.
	imageRetryPauseFactor = 10

	maxStatusItems = 5 // how many items of a list a status carries
)

// differences lists the differences for the status.
func (d *imageState) differences() []string {
	lines := slices.Clone(d.found[:min(maxStatusItems, len(d.found))])
	if d.indexCheck == cluster.IndexCheckPending {
		lines = append(lines, "the collation versions of this image differ from those recorded in the data: "+
			"its indexes on collatable columns are being checked")
	}
	return lines
}

// advice lists the advice for the status. Updates of the data can only be made on the primary.
func (d *imageState) advice(primary bool) (lines []string) {
	if primary {
		lines = slices.Clone(d.updates[:min(maxStatusItems, len(d.updates))])
	}
	if d.progress != "" {
		lines = append(lines, d.progress)
	}
	if d.failure != "" {
		lines = append(lines, fmt.Sprintf("%s, and tries again: %.500s", cluster.NotCompared, d.failure))
	}
	return lines
}

// startImageCheck starts a check if one is due, and this node has time for it.
func (m *Machine) startImageCheck() {
	d := &m.image
	withAmcheck := m.amcheckInUse()
	due := m.now >= d.next || d.reindexRequested || withAmcheck != d.withAmcheck
	if !due || !m.mayCheckImage() {
		return
	}
	primary := m.node.serving
	m.runTask(Task{
		Kind:      TaskCheckImage,
		Limit:     imageCheckTimeout,
		Primary:   primary,
		Checks:    withAmcheck,
		Rebuild:   primary && d.reindexRequested,
		Upgraded:  primary && !m.node.imageChecked && m.firstSinceUpgrade(),
		Withdrawn: primary && m.wantsRebuild(),
	})
	d.withAmcheck = withAmcheck
	d.reindexRequested = false
}

// mayCheckImage reports whether a check would delay nothing that clients wait for.
func (m *Machine) mayCheckImage() bool {
	healthy := m.node.serving || (m.following() && m.pg.Streaming)
	busy := m.tasks.foreground != nil || m.handover.active() || m.tasks.inBackground(TaskCheckImage)
	epochIsOldEnough := m.now >= m.epochAt+m.imageCheckDelay()
	return healthy && !busy && epochIsOldEnough
}

// imageCheckDelay is how long after the start of an epoch the check waits. On a starving node the clients log in first.
func (m *Machine) imageCheckDelay() time.Duration {
	isAwaited := m.image.reindexRequested || m.image.stale.withdrawn != "" || m.upgrade.attempt.phase == upgradeIndexCheck
	if m.starving() && !isAwaited {
		return starvedImageCheckDelay
	}
	return imageCheckDelay
}

// amcheckInUse reports, on a primary, whether a standby needs amcheck to check its indexes, and on a standby, whether the
// primary has created it. A change makes an image check due, so that neither side waits for its next periodic one.
func (m *Machine) amcheckInUse() bool {
	if m.node.serving {
		return slices.ContainsFunc(m.peers, func(p *peer) bool {
			// Texts is the state of the peer's check of its indexes on text.
			return p.status != nil && p.status.Texts != cluster.IndexCheckNotNeeded
		})
	}
	primary := m.peers.get(m.st.Primary())
	return primary != nil && primary.status != nil && primary.status.Checks
}

// recordProgress notes which index is being checked or rebuilt. Once a check has reached the indexes, their order counts
// as unverified.
func (d *imageState) recordProgress(t *runningTask, note string, now time.Duration) {
	isFirstIndex := d.progress == ""
	if isFirstIndex {
		d.beforeIndexes = now - t.began
	}
	d.progress = note
	if t.Rebuild || t.Withdrawn { // which says nothing about collations
		return
	}
	if d.indexCheck == cluster.IndexCheckNotNeeded || d.indexCheck == cluster.IndexCheckUnavailable {
		d.indexCheck = cluster.IndexCheckPending
	}
}

// onImageChecked records the end of a check, and schedules the next one.
func (m *Machine) onImageChecked(t *runningTask, e Done) {
	m.recordImageCheckError(t, e.Err)
	d := &m.image
	// The pause grows with the work that the next check will repeat. The time spent on indexes counts only if their check
	// is still pending: then it was cut short, usually by a recovery conflict.
	repeatedWork := m.now - t.began
	if d.progress != "" && e.Result.Texts != cluster.IndexCheckPending {
		repeatedWork = d.beforeIndexes
	}
	d.progress = ""
	if e.Err == nil {
		m.recordImageFindings(t, &e.Result)
	}
	d.next = m.now + d.pauseAfter(repeatedWork, e.Err != nil)
	if m.wantsRebuild() && (e.Err == nil || t.Withdrawn) {
		d.next = m.now + pauseBeforeRebuild(t.Withdrawn, m.now-t.began)
	}
}

// recordImageCheckError records whether an image check completed. A single quick failure is not reported: Postgres may
// be starting, or busy.
func (m *Machine) recordImageCheckError(t *runningTask, err error) {
	d := &m.image
	if err == nil {
		d.failed, d.failure = false, ""
		return
	}
	if t.canceled {
		return
	}
	isFirstAndQuick := !d.failed && m.now < t.began+imageRecheckInterval
	d.failed = true
	if isFirstAndQuick {
		return
	}
	if d.failure == "" {
		m.log(true, cluster.NotCompared, "", err.Error())
	}
	d.failure = err.Error()
}

// recordImageFindings takes over the result of a check, and logs what has changed.
func (m *Machine) recordImageFindings(t *runningTask, r *Result) {
	d := &m.image
	m.node.imageChecked = t.Primary && t.Epoch == m.epoch()
	m.logIndexCheck(r.Texts)
	m.logListChange(d.found, r.Differs, "this image compared with the data", "all versions are the same")
	d.found = r.Differs
	d.lacks = r.Lacks
	d.indexCheck = r.Texts
	d.rebuild = r.Rebuild
	d.stale = staleIndexes{inUse: r.Stale, withdrawn: r.Withdrawn, obstacle: r.Obstacle}
	d.updates = r.Advice
	d.weakCommitSettings = r.Weak
	d.amcheckCreated = t.Primary && t.Checks
	if !m.node.serving { // only a primary knows what its standbys lack
		d.notReplicated = nil
		return
	}
	m.logListChange(d.notReplicated, r.NotCopied, "some objects are not replicated", "everything is replicated now")
	d.notReplicated = r.NotCopied
}

// logListChange warns of a list of findings that has changed. If it has become empty, ifEmpty is logged in its place.
func (m *Machine) logListChange(before, after []string, msg, ifEmpty string) {
	if now := strings.Join(after, "; "); now != strings.Join(before, "; ") {
		m.log(now != "", msg, "", cmp.Or(now, ifEmpty))
	}
}

// logIndexCheck logs that a change of collation version has not affected the indexes.
func (m *Machine) logIndexCheck(now cluster.IndexCheck) {
	before := m.image.indexCheck
	switch {
	case now == before:
	case now == cluster.IndexCheckPassed:
		m.log(false, "indexes checked", "",
			"this image has different collation versions, and all indexes on collatable columns passed the check")
	case now == cluster.IndexCheckNotNeeded && before != cluster.IndexCheckUnavailable:
		m.log(false, "indexes checked", "",
			"all indexes on collatable columns passed the check, and the data records the collation versions of this image")
	}
}

// pauseAfter is how long the next check waits. It comes sooner while something is wrong, so that a repair shows soon.
func (d *imageState) pauseAfter(work time.Duration, failed bool) time.Duration {
	hasFindings := len(d.found) > 0 || len(d.notReplicated) > 0 || d.indexCheck != cluster.IndexCheckNotNeeded
	interval := imageCheckInterval
	if failed || hasFindings {
		interval = imageRecheckInterval
	}
	switch {
	case failed && d.failure == "": // the failure is not reported yet
		return interval
	case failed || d.lacks:
		return max(interval, imageRetryPauseFactor*work)
	}
	return max(interval, imageCheckPauseFactor*work)
}

// handleReindex has the primary rebuild the indexes that are misordered under its collations, or stale (PROTOCOL 5.4.j,
// 8.6.a). It answers at once, and the next image check does the work.
func (m *Machine) handleReindex(from cluster.Incarnation, r cluster.Request) {
	if !m.serves() {
		if !m.forwardToPrimary(from, r) {
			m.refuse(from, r, msgNoPrimary)
		}
		return
	}
	d := &m.image
	misorderedOn := slices.IndexFunc(m.peers, func(p *peer) bool {
		return m.present(p) && p.status.Texts == cluster.IndexCheckFailed
	})
	accept := func(msg string) {
		d.reindexRequested = true
		m.answer(from, r.ID, done(msg))
	}
	switch {
	case d.rebuild != "":
		accept("the primary rebuilds " + d.rebuild + ". Clients are not interrupted. Unique indexes come first: if " +
			"duplicates were inserted meanwhile, pgquorum status lists them. It also shows the progress")
	case d.stale.all() != "" && m.node.imageChecked:
		accept("the primary rebuilds " + d.stale.all() + ". pgquorum status shows the progress")
	case d.indexCheck != cluster.IndexCheckNotNeeded:
		m.refuse(from, r, "the index check has not finished yet: see pgquorum status")
	case misorderedOn >= 0:
		name := string(m.st.NameOf(m.peers[misorderedOn].inc))
		m.refuse(from, r, "the indexes match the collations of this primary's image, but not those of "+name+
			". If all nodes are to run that image, run pgquorum switchover "+name+" first")
	case !m.node.imageChecked: // no check has ended in this epoch, as when a script reacts to a failover
		accept("the primary examines its indexes, and rebuilds those that need it. pgquorum status shows the progress")
	default:
		m.answer(from, r.ID, done("no index needs a rebuild"))
	}
}
