// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// To tell a slow node from a busy cluster, all data nodes measure themselves at the same time, in a round, and compare
// the results. Several rounds add up to a verdict on each node's disk and network (speed.go). This file is the primary's
// part: it announces rounds while commits wait or standbys lag, and orders trials, which are test writes to the disks or
// transfers over the links, while a verdict is open.

// When rounds begin, and how often they come (PROTOCOL 26.1).
const (
	strainToMeasure   = 3 * time.Second
	roundInterval     = 4 * time.Second // while a verdict is about to change
	calmRoundInterval = 10 * time.Second
	maxLinkTrialGap   = 2 * time.Minute
	maxPollGap        = 5 * time.Second // a poll says nothing about earlier times
)

// strain is how long a condition has held, less the time in which it has not.
type strain time.Duration

func (s *strain) add(holds bool, elapsed, limit time.Duration) {
	if !holds {
		elapsed = -elapsed
	}
	*s = min(max(*s+strain(elapsed), 0), strain(limit))
}

func (s *strain) reaches(d time.Duration) bool { return time.Duration(*s) >= d }

// speedRounds is how a primary decides when the nodes measure, and what. Trials cost traffic and writes, so each needs a
// reason, and a cluster in which nothing waits measures nothing.
type speedRounds struct {
	waits    strain // commits wait for a disk or a standby, and not behind a bulk write that is about to arrive
	bulk     bulkWrite
	backlog  strain // a standby lacks WAL of the poll before
	polledAt time.Duration
	polled   cluster.LSN

	current              cluster.SpeedRound // zero: none is needed
	first                bool               // it follows no other, so it only begins to count the load
	disksOpen, linksOpen bool               // the last round contradicts a verdict
	linksSince           time.Duration      // since when links have been in question; zero: they are not
	linksDue             time.Duration
}

// observe takes a poll of the serving primary.
func (r *speedRounds) observe(now time.Duration, f *Facts) {
	elapsed := min(now-r.polledAt, maxPollGap)
	if r.polledAt != 0 {
		lags := func(s cluster.Sender) bool { return s.State == "streaming" && s.Flush < r.polled }
		r.bulk.observe(now, f)
		r.waits.add(f.Committing && !r.bulk.aboutToArrive(), elapsed, sufferingLimit+2*strainToMeasure)
		r.backlog.add(slices.ContainsFunc(f.Senders, lags), elapsed, 2*strainToMeasure)
	}
	r.polledAt, r.polled = now, f.Position.LSN
}

// advanceRound returns the current round, which it replaces when that is due.
func (j *speedJob) advanceRound() cluster.SpeedRound {
	r := &j.rounds
	interval, hurried := calmRoundInterval, r.disksOpen || r.linksOpen || j.primary.imminent
	if hurried || r.first {
		interval = roundInterval
	}
	// The ID of a round is the time at which it began. It lasts for the interval, and until this node has judged it.
	running := j.now < time.Duration(r.current.ID)+interval || (j.round == r.current && !j.judged)
	if r.current.ID != 0 && running {
		return r.current
	}
	slowDisk, slowNetwork := j.disk.slow, j.network.slow
	for _, p := range j.peers {
		if j.present(p) {
			slowDisk, slowNetwork = slowDisk || p.status.Speed.SlowDisk, slowNetwork || p.status.Speed.SlowNetwork
		}
	}
	links := slowNetwork || r.linksOpen || r.backlog.reaches(strainToMeasure)
	linksFor := j.timeCondition(&r.linksSince, links)
	needed := links || slowDisk || r.disksOpen || r.waits.reaches(strainToMeasure)
	r.first = r.current.ID == 0
	switch {
	case !needed || !j.host.admitsClients() || len(j.st.Members) == 1:
		r.current = cluster.SpeedRound{}
	case r.first:
		r.current = cluster.SpeedRound{ID: int64(j.now)}
	default:
		r.current = cluster.SpeedRound{ID: int64(j.now), Disks: r.disksOpen, Links: links && (hurried || j.now >= r.linksDue)}
	}
	if r.current.Links {
		// The longer the links have been in question, the less often they are tried.
		r.linksDue = j.now + min(linksFor/2, maxLinkTrialGap)
	}
	return r.current
}

// reviewRound notes whether a round calls for another one soon.
func (j *speedJob) reviewRound(all cluster.SpeedSamples) {
	// A finding contradicts a node's verdict if it calls a slow node fine, or suspects one that is not known as slow.
	contradicts := func(f cluster.SpeedFinding, slow bool) bool {
		return f.Grade != cluster.SpeedUnknown && slow == (f.Grade == cluster.SpeedFine)
	}
	r := &j.rounds
	r.disksOpen, r.linksOpen = j.disk.against > 0 && !j.disk.slow, j.network.against > 0 && !j.network.slow
	for _, s := range all {
		said := j.report()
		if p := j.peers.get(s.Node); j.present(p) {
			said = p.status.Speed
		}
		r.disksOpen = r.disksOpen || contradicts(all.JudgeDisk(s), said.SlowDisk)
		r.linksOpen = r.linksOpen || contradicts(all.JudgeNetwork(s), said.SlowNetwork)
	}
}
