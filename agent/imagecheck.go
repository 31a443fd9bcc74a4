// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// imageState is how this image differs from the one that created the data, for example in collation versions.
type imageState struct {
	found              []string
	lacks              bool // the image lacks something that clients use
	indexCheck         cluster.IndexCheck
	rebuild            string        // which indexes pgquorum reindex would rebuild; empty: none
	stale              string        // which it would rebuild because they were not replicated to this primary
	reindexRequested   bool          // an operator has requested that
	updates            []string      // advice for updating the data
	weakCommitSettings int           // how many roles, databases and functions lower synchronous_commit
	notReplicated      []string      // what standbys of this primary do not have
	checks             bool          // the result of indexCheckPending at the last image check
	amcheckCreated     bool          // this primary has created the extension with which standbys check their indexes
	progress           string        // which index is being checked or rebuilt
	failed             bool          // the last image check failed
	failure            string        // why the check keeps failing; empty after a success or a single quick failure
	took               time.Duration // how long the image check ran before it reached the first index
	next               time.Duration // when to compare again
}

const (
	imageCheckDelay = 2 * time.Second // after an epoch has begun

	starvedImageCheckDelay = 5 * time.Minute
	imageCheckInterval     = 5 * time.Minute
	imageRecheckInterval   = 15 * time.Second // while there are differences, or after a failure
	imageCheckPauseFactor  = 100              // a check may take a hundredth of the time: with many databases it is slow
	imageRetryPauseFactor  = 10               // and a tenth while it fails, or finds what bars switchovers: a slow start must not prolong that
	imageCheckTimeout      = 24 * time.Hour   // checking and rebuilding large indexes takes hours
	maxStatusItems         = 5                // how many items of a list a status carries
)

// differences lists the differences for the status.
func (d *imageState) differences() []string {
	lines := slices.Clone(d.found[:min(maxStatusItems, len(d.found))])
	if d.indexCheck == cluster.IndexCheckPending {
		lines = append(lines, "the collation versions of this image differ from those recorded in the data: its indexes on collatable columns are being checked")
	}
	return lines
}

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

func (d *imageState) addStaleProblem(l *cluster.Problems) {
	if d.stale != "" {
		*l = append(*l, cluster.Problem{
			Code: "indexes_stale", Severity: cluster.SeverityError, Detail: d.stale, Remedy: "Run pgquorum reindex", Command: "pgquorum reindex",
			Summary: "searches may fail or miss rows, because some indexes were not replicated to this primary",
		})
	}
}

// predecessor returns the last epoch whose primary was not self, or zero.
func predecessor(s *cluster.State, self cluster.Incarnation) cluster.Epoch {
	for _, e := range slices.Backward(s.Epochs) {
		if e.Primary != self {
			return e.Epoch
		}
	}
	return 0
}

// startImageCheck compares the image with the data, and looks for what is not replicated, once this node is healthy and
// idle (PROTOCOL 5.4.e).
func (m *Machine) startImageCheck() {
	d, up := &m.image, m.node.serving || (m.following() && m.pg.Streaming)
	checks := m.indexCheckPending()
	due := m.now >= d.next || d.reindexRequested || checks != d.checks
	if up && due && m.tasks.foreground == nil && !m.handover.active() && !m.tasks.inBackground(TaskCheckImage) && m.now >= m.epochAt+m.imageCheckDelay() {
		m.runTask(Task{Kind: TaskCheckImage, Limit: imageCheckTimeout, Primary: m.node.serving, Checks: checks, Rebuild: d.reindexRequested && m.node.serving,
			Upgraded: m.node.serving && !m.node.imageChecked && m.firstSinceUpgrade(), Predecessor: predecessor(m.st, m.opt.Self)})
		d.checks, d.reindexRequested = checks, false
	}
}

// imageCheckDelay is how long after the start of an epoch the check waits. On a starving node the clients log in first.
func (m *Machine) imageCheckDelay() time.Duration {
	if m.starving() && !m.image.reindexRequested {
		return starvedImageCheckDelay
	}
	return imageCheckDelay
}

// indexCheckPending reports, on a primary, whether a standby has to check its indexes, and on a standby, whether the
// primary has created amcheck for that. A change makes an image check due.
func (m *Machine) indexCheckPending() bool {
	if m.node.serving {
		return slices.ContainsFunc(m.peers, func(p *peer) bool { return p.status != nil && p.status.Texts != cluster.IndexCheckNotNeeded })
	}
	p := m.peers.get(m.st.Primary())
	return p != nil && p.status != nil && p.status.Checks
}

// recordImageCheckError records whether an image check completed. A single quick failure is not reported: Postgres may
// be starting, or busy.
func (m *Machine) recordImageCheckError(t *runningTask, err error) {
	d := &m.image
	switch {
	case err == nil:
		d.failed, d.failure = false, ""
	case t.canceled:
	case !d.failed && m.now < t.began+imageRecheckInterval:
		d.failed = true
	default:
		if d.failure == "" {
			m.log(true, cluster.NotCompared, "", err.Error())
		}
		d.failed, d.failure = true, err.Error()
	}
}

// onImageChecked records the differences, and schedules the next check.
func (m *Machine) onImageChecked(t *runningTask, e Done) {
	m.recordImageCheckError(t, e.Err)
	d, took := &m.image, m.now-t.began
	if d.progress != "" && e.Result.Texts != cluster.IndexCheckPending { // otherwise a check has failed, usually cancelled by a recovery conflict
		took = d.took
	}
	d.progress = ""
	if e.Err == nil {
		m.node.imageChecked = t.Primary && t.Epoch == m.epoch()
		m.logIndexCheck(e.Result.Texts)
		d.amcheckCreated = t.Primary && t.Checks
		d.lacks, d.indexCheck, d.rebuild, d.updates = e.Result.Lacks, e.Result.Texts, e.Result.Rebuild, e.Result.Advice
		d.weakCommitSettings, d.stale = e.Result.Weak, e.Result.Stale
		take := func(known *[]string, found []string, msg, none string) {
			if now := strings.Join(found, "; "); now != strings.Join(*known, "; ") {
				m.log(now != "", msg, "", cmp.Or(now, none))
			}
			*known = found
		}
		take(&d.found, e.Result.Differs, "this image compared with the data", "all versions are the same")
		if m.node.serving {
			take(&d.notReplicated, e.Result.NotCopied, "some objects are not replicated", "everything is replicated now")
		} else {
			d.notReplicated = nil
		}
	}
	every := imageCheckInterval
	if e.Err != nil || len(d.found)+len(d.notReplicated) > 0 || d.indexCheck != cluster.IndexCheckNotNeeded {
		every = imageRecheckInterval
	}
	pause := imageCheckPauseFactor * took
	if e.Err != nil && d.failure == "" { // the failure is not reported yet
		pause = 0
	} else if e.Err != nil || d.lacks {
		pause = imageRetryPauseFactor * took
	}
	d.next = m.now + max(every, pause)
}

// logIndexCheck logs that a change of collation version has not affected the indexes.
func (m *Machine) logIndexCheck(now cluster.IndexCheck) {
	switch before := m.image.indexCheck; {
	case now == before:
	case now == cluster.IndexCheckPassed:
		m.log(false, "indexes checked", "", "this image has different collation versions, and all indexes on collatable columns passed the check")
	case now == cluster.IndexCheckNotNeeded && before != cluster.IndexCheckUnavailable:
		m.log(false, "indexes checked", "", "all indexes on collatable columns passed the check, and the data records the collation versions of this image")
	}
}

// handleReindex has the primary rebuild the indexes that are misordered under its collations, or stale (PROTOCOL 5.4.j, 8.6.a).
func (m *Machine) handleReindex(from cluster.Incarnation, r cluster.Request) {
	other := slices.IndexFunc(m.peers, func(p *peer) bool { return m.present(p) && p.status.Texts == cluster.IndexCheckFailed })
	switch d := &m.image; {
	case !m.serves() && m.forwardToPrimary(from, r):
	case !m.serves():
		m.refuse(from, r, msgNoPrimary)
	case d.rebuild != "":
		d.reindexRequested = true
		m.answer(from, r.ID, done("the primary rebuilds "+d.rebuild+". Clients are not interrupted. Unique indexes come first: if "+
			"duplicates were inserted meanwhile, pgquorum status lists them. It also shows the progress"))
	case d.stale != "" && m.node.imageChecked:
		d.reindexRequested = true
		m.answer(from, r.ID, done("the primary rebuilds "+d.stale+". pgquorum status shows the progress"))
	case d.indexCheck != cluster.IndexCheckNotNeeded:
		m.refuse(from, r, "the index check has not finished yet: see pgquorum status")
	case other >= 0:
		name := string(m.st.NameOf(m.peers[other].inc))
		m.refuse(from, r, "the indexes match the collations of this primary's image, but not those of "+name+
			". If all nodes are to run that image, run pgquorum switchover "+name+" first")
	case !m.node.imageChecked: // as when a script reacts to a failover
		d.reindexRequested = true
		m.answer(from, r.ID, done("the primary examines its indexes, and rebuilds those that need it. pgquorum status shows the progress"))
	default:
		m.answer(from, r.ID, done("no index needs a rebuild"))
	}
}

// recordProgress notes which index is being checked or rebuilt. Once a check has reached the indexes, their order counts
// as unverified.
func (d *imageState) recordProgress(t *runningTask, note string, now time.Duration) {
	isFirstIndex := d.progress == ""
	if isFirstIndex {
		d.took = now - t.began
	}
	d.progress = note
	if t.Rebuild { // which says nothing about collations
		return
	}
	if d.indexCheck == cluster.IndexCheckNotNeeded || d.indexCheck == cluster.IndexCheckUnavailable {
		d.indexCheck = cluster.IndexCheckPending
	}
}
