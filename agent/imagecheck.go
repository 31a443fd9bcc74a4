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

type imageHost interface {
	effects
	serves() bool
	admitsClients() bool
	following() bool
	starving() bool
	refusesWrites() bool
	handsOver() bool
	upgradeAwaitsImageCheck() bool
}

// imageJob runs the image checks, and keeps what they have found.
type imageJob struct {
	*core
	host imageHost

	checkedAsPrimary bool // a check has succeeded while this node was the primary of the present epoch

	outOfServiceAt time.Duration // when Postgres last ran without admitting clients or streaming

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
	imageCheckDelay        = 2 * time.Second // after an epoch has begun, and after this node has begun to serve or stream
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

func (j *imageJob) newEpoch() { j.checkedAsPrimary = false }

// expedite makes the next check due.
func (j *imageJob) expedite() { j.next = 0 }

// differences lists the differences for the status.
func (j *imageJob) differences() []string {
	lines := slices.Clone(j.found[:min(maxStatusItems, len(j.found))])
	if j.indexCheck == cluster.IndexCheckPending {
		lines = append(lines, "the collation versions of this image differ from those recorded in the data: "+
			"its indexes on collatable columns are being checked")
	}
	return lines
}

// advice lists the advice for the status. Updates of the data can only be made on the primary.
func (j *imageJob) advice(primary bool) (lines []string) {
	if primary {
		lines = slices.Clone(j.updates[:min(maxStatusItems, len(j.updates))])
	}
	if j.progress != "" {
		lines = append(lines, j.progress)
	}
	if j.failure != "" {
		lines = append(lines, j.notCompared())
	}
	return lines
}

// notCompared says why the image could not be compared with the data, or returns "".
func (j *imageJob) notCompared() string {
	if j.failure == "" {
		return ""
	}
	return fmt.Sprintf("%s, and tries again: %.500s", cluster.NotCompared, j.failure)
}

// startIfDue starts a check if one is due, and this node has time for it.
func (j *imageJob) startIfDue() {
	inService := j.host.admitsClients() || (j.host.following() && j.pg.Streaming)
	if !inService {
		j.outOfServiceAt = j.now
		return
	}
	withAmcheck := j.amcheckInUse()
	due := j.now >= j.next || j.reindexRequested || withAmcheck != j.withAmcheck
	if !due || !j.mayStart() {
		return
	}
	primary := j.host.admitsClients()
	j.host.runTask(Task{
		Kind:      TaskCheckImage,
		Limit:     imageCheckTimeout,
		Primary:   primary,
		Checks:    withAmcheck,
		Rebuild:   primary && j.reindexRequested,
		Upgraded:  primary && !j.checkedAsPrimary && j.firstSinceUpgrade(),
		Withdrawn: primary && j.wantsRebuild(),
	})
	j.withAmcheck = withAmcheck
	j.reindexRequested = false
}

// mayStart reports whether a check would delay nothing that clients wait for.
func (j *imageJob) mayStart() bool {
	busy := j.tasks.foreground != nil || j.host.handsOver() || j.tasks.inBackground(TaskCheckImage)
	// A check logs in to every database. After a restart, the epoch may be old enough just when the clients get in.
	clientsAreIn := j.now >= max(j.epochAt+j.delay(), j.outOfServiceAt+imageCheckDelay)
	return !busy && clientsAreIn
}

// delay is how long after the start of an epoch the check waits. On a starving node the clients log in first.
func (j *imageJob) delay() time.Duration {
	isAwaited := j.reindexRequested || j.stale.withdrawn != "" || j.host.upgradeAwaitsImageCheck()
	if j.host.starving() && !isAwaited {
		return starvedImageCheckDelay
	}
	return imageCheckDelay
}

// amcheckInUse reports, on a primary, whether a standby needs amcheck to check its indexes, and on a standby, whether the
// primary has created it. A change makes an image check due, so that neither side waits for its next periodic one.
func (j *imageJob) amcheckInUse() bool {
	if j.host.admitsClients() {
		return slices.ContainsFunc(j.peers, func(p *peer) bool {
			// Texts is the state of the peer's check of its indexes on text.
			return p.status != nil && p.status.Texts != cluster.IndexCheckNotNeeded
		})
	}
	primary := j.peers.get(j.st.Primary())
	return primary != nil && primary.status != nil && primary.status.Checks
}

// recordProgress notes which index is being checked or rebuilt. Once a check has reached the indexes, their order counts
// as unverified.
func (j *imageJob) recordProgress(t *runningTask, note string) {
	isFirstIndex := j.progress == ""
	if isFirstIndex {
		j.beforeIndexes = j.now - t.began
	}
	j.progress = note
	if t.Rebuild || t.Withdrawn { // which says nothing about collations
		return
	}
	if j.indexCheck == cluster.IndexCheckNotNeeded || j.indexCheck == cluster.IndexCheckUnavailable {
		j.indexCheck = cluster.IndexCheckPending
	}
}

// onTaskDone records the end of a check, and schedules the next one.
func (j *imageJob) onTaskDone(t *runningTask, e Done) {
	j.recordError(t, e.Err)
	// The pause grows with the work that the next check will repeat. The time spent on indexes counts only if their check
	// is still pending: then it was cut short, usually by a recovery conflict.
	repeatedWork := j.now - t.began
	if j.progress != "" && e.Result.Texts != cluster.IndexCheckPending {
		repeatedWork = j.beforeIndexes
	}
	j.progress = ""
	if e.Err == nil {
		j.recordFindings(t, &e.Result)
	}
	j.next = j.now + j.pauseAfter(repeatedWork, e.Err != nil)
	if j.wantsRebuild() && (e.Err == nil || t.Withdrawn) {
		j.next = j.now + pauseBeforeRebuild(t.Withdrawn, j.now-t.began)
	}
}

// recordError records whether an image check completed. A single quick failure is not reported: Postgres may
// be starting, or busy.
func (j *imageJob) recordError(t *runningTask, err error) {
	if err == nil {
		j.failed, j.failure = false, ""
		return
	}
	if t.canceled {
		return
	}
	isFirstAndQuick := !j.failed && j.now < t.began+imageRecheckInterval
	j.failed = true
	if isFirstAndQuick {
		return
	}
	if j.failure == "" {
		j.host.log(true, cluster.NotCompared, "", err.Error())
	}
	j.failure = err.Error()
}

// recordFindings takes over the result of a check, and logs what has changed.
func (j *imageJob) recordFindings(t *runningTask, r *Result) {
	j.checkedAsPrimary = t.Primary && t.Epoch == j.epoch()
	j.logIndexCheck(r.Texts)
	j.logListChange(j.found, r.Differs, "this image compared with the data", "all versions are the same")
	j.found = r.Differs
	j.lacks = r.Lacks
	j.indexCheck = r.Texts
	j.rebuild = r.Rebuild
	j.stale = staleIndexes{inUse: r.Stale, withdrawn: r.Withdrawn, obstacle: r.Obstacle}
	j.updates = r.Advice
	j.weakCommitSettings = r.Weak
	j.amcheckCreated = t.Primary && t.Checks
	if !j.host.admitsClients() { // only a primary knows what its standbys lack
		j.notReplicated = nil
		return
	}
	j.logListChange(j.notReplicated, r.NotCopied, "some objects are not replicated", "everything is replicated now")
	j.notReplicated = r.NotCopied
}

// logListChange warns of a list of findings that has changed. If it has become empty, ifEmpty is logged in its place.
func (j *imageJob) logListChange(before, after []string, msg, ifEmpty string) {
	if now := strings.Join(after, "; "); now != strings.Join(before, "; ") {
		j.host.log(now != "", msg, "", cmp.Or(now, ifEmpty))
	}
}

// logIndexCheck logs that a change of collation version has not affected the indexes.
func (j *imageJob) logIndexCheck(now cluster.IndexCheck) {
	before := j.indexCheck
	switch {
	case now == before:
	case now == cluster.IndexCheckPassed:
		j.host.log(false, "indexes checked", "",
			"this image has different collation versions, and all indexes on collatable columns passed the check")
	case now == cluster.IndexCheckNotNeeded && before != cluster.IndexCheckUnavailable:
		j.host.log(false, "indexes checked", "",
			"all indexes on collatable columns passed the check, and the data records the collation versions of this image")
	}
}

// pauseAfter is how long the next check waits. It comes sooner while something is wrong, so that a repair shows soon.
func (j *imageJob) pauseAfter(work time.Duration, failed bool) time.Duration {
	hasFindings := len(j.found) > 0 || len(j.notReplicated) > 0 || j.indexCheck != cluster.IndexCheckNotNeeded
	interval := imageCheckInterval
	if failed || hasFindings {
		interval = imageRecheckInterval
	}
	switch {
	case failed && j.failure == "": // the failure is not reported yet
		return interval
	case failed || j.lacks:
		return max(interval, imageRetryPauseFactor*work)
	}
	return max(interval, imageCheckPauseFactor*work)
}

// handleReindex has the primary rebuild the indexes that are misordered under its collations, or stale (PROTOCOL 5.4.j,
// 8.6.a). It answers at once, and the next image check does the work.
func (j *imageJob) handleReindex(from cluster.Incarnation, r cluster.Request) {
	if !j.host.serves() {
		if !j.host.forwardToPrimary(from, r) {
			j.host.refuse(from, r, msgNoPrimary)
		}
		return
	}
	misorderedOn := slices.IndexFunc(j.peers, func(p *peer) bool {
		return j.present(p) && p.status.Texts == cluster.IndexCheckFailed
	})
	accept := func(msg string) {
		j.reindexRequested = true
		j.host.answer(from, r.ID, done(msg))
	}
	switch {
	case j.rebuild != "":
		accept("the primary rebuilds " + j.rebuild + ". Clients are not interrupted. Unique indexes come first: if " +
			"duplicates were inserted meanwhile, pgquorum status lists them. It also shows the progress")
	case j.stale.all() != "" && j.checkedAsPrimary:
		accept("the primary rebuilds " + j.stale.all() + ". pgquorum status shows the progress")
	case j.indexCheck != cluster.IndexCheckNotNeeded:
		j.host.refuse(from, r, "the index check has not finished yet: see pgquorum status")
	case misorderedOn >= 0:
		name := string(j.st.NameOf(j.peers[misorderedOn].inc))
		j.host.refuse(from, r, "the indexes match the collations of this primary's image, but not those of "+name+
			". If all nodes are to run that image, run pgquorum switchover "+name+" first")
	case !j.checkedAsPrimary: // no check has ended in this epoch, as when a script reacts to a failover
		accept("the primary examines its indexes, and rebuilds those that need it. pgquorum status shows the progress")
	default:
		j.host.answer(from, r.ID, done("no index needs a rebuild"))
	}
}
