// SPDX-License-Identifier: Apache-2.0

package agent

// A node cannot tell by itself whether its disk or network is slow, or only busy. So while something waits, the primary
// announces rounds in its status (speed_rounds.go). In a round, every data node measures itself and publishes the sample in its
// own status. Each then compares its sample with the others, and judges only itself. One round proves little, so it takes
// several to call a node slow, and several to clear it (PROTOCOL 26).

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// How rounds add up to a verdict (PROTOCOL 26.5).
const (
	roundsToName  = 4                // that find a node slow, without one to the contrary
	roundsToClear = 2                // in a row that find a slow node fine
	suspicionLife = 30 * time.Second // how long fewer findings than roundsToName count without a new one
	verdictLife   = 5 * time.Minute  // how long a node counts as slow without a new finding
)

const (
	measureLimit = 3 * time.Second
	sampleLife   = 2 * calmRoundInterval // after the last round
)

type speedHost interface {
	effects
	serves() bool
	admitsClients() bool
	Status() cluster.Status
	changeUnderWay(ignored change) change
	cheapestSuccessor(kind handoverKind, fits func(*peer) bool) (cluster.Incarnation, losses)
	beginHandover(o handoverOrder)
}

// speedJob measures this node in the primary's rounds, and compares it with its peers.
type speedJob struct {
	*core
	host speedHost

	round   cluster.SpeedRound   // the last one that this node has joined; zero: none lately
	beganAt time.Duration        // when it joined
	sample  *cluster.SpeedSample // of that round or, while this node still measures, of the one before
	judged  bool                 // that round has been counted in the verdicts

	disk, network verdict

	// Of the primary, for one epoch.
	rounds  speedRounds
	primary slowPrimary
}

func (j *speedJob) newEpoch() { j.rounds, j.primary = speedRounds{}, slowPrimary{} }

// verdict is what successive rounds say about a disk or a network. The zero value suspects nothing.
type verdict struct {
	slow     bool
	evidence cluster.SpeedFinding // the last finding against it
	since    time.Duration        // the time of the first such finding
	foundAt  time.Duration        // and of the last
	against  int                  // how many there were
	inFavor  int                  // rounds since foundAt that have found it fine
}

// record counts the finding of one round. One that is inconclusive changes nothing.
func (v *verdict) record(now time.Duration, f cluster.SpeedFinding) {
	// Unproven means that the node looks slow, but that no trial, a test write or transfer, has confirmed it.
	isStillSlow := v.slow && f.Grade == cluster.SpeedUnproven // a trial is not repeated once the verdict stands
	switch {
	case f.Grade == cluster.SpeedSlow, isStillSlow:
		v.against++
		v.inFavor = 0
		v.slow = v.against >= roundsToName
		v.evidence = f
		v.since = cmp.Or(v.since, now)
		v.foundAt = now
	case f.Grade == cluster.SpeedFine:
		v.inFavor++
		if !v.slow || v.inFavor >= roundsToClear {
			*v = verdict{}
		}
	}
}

// expire forgets findings that no round has confirmed lately.
func (v *verdict) expire(now time.Duration) {
	life := suspicionLife
	if v.slow {
		life = verdictLife
	}
	if now-v.foundAt > life {
		*v = verdict{}
	}
}

func (j *speedJob) slow() bool { return j.disk.slow || j.network.slow }

// step judges a round when it is complete or over, and joins the next one.
func (j *speedJob) step() {
	wasSlow := j.slow()
	j.disk.expire(j.now)
	j.network.expire(j.now)

	next := j.ordered()
	hasNextBegun := next.ID != 0 && next != j.round
	j.judgeIfOver(hasNextBegun)
	canMeasure := !j.opt.Witness && !j.tasks.inBackground(TaskMeasure)
	haveRoundsEnded := next.ID == 0 && j.now > j.beganAt+sampleLife
	switch {
	case hasNextBegun && canMeasure:
		j.begin(next)
	case haveRoundsEnded:
		j.round, j.sample = cluster.SpeedRound{}, nil
	}

	switch {
	case j.slow() && !wasSlow:
		j.host.log(true, "this node is slow", "", j.worst().evidence.Figures)
	case !j.slow() && wasSlow:
		j.host.logInfo("this node no longer counts as slow")
	}
}

// ordered is the round that the primary asks for, or zero. On the primary it begins a round that is due.
func (j *speedJob) ordered() cluster.SpeedRound {
	if j.isPrimary() {
		return j.advanceRound()
	}
	primary := j.peers.get(j.st.Primary())
	if !j.present(primary) {
		return cluster.SpeedRound{}
	}
	return primary.status.Speed.Round
}

// begin joins a round, and starts to measure.
func (j *speedJob) begin(r cluster.SpeedRound) {
	j.round, j.beganAt, j.judged = r, j.now, false
	// If this round may complete the verdict on a primary, it has to know what a handover would lose.
	mayHandOver := j.isPrimary() && max(j.disk.against, j.network.against) >= roundsToName-1
	t := MeasureTask{Disk: r.Disks, Unlogged: mayHandOver}
	for _, p := range j.peers {
		takesPart := j.present(p) && p.status.Speed.Sample != nil // it measures too
		if r.Links && takesPart {
			t.Links = append(t.Links, p.inc)
		}
	}
	j.host.runTask(Task{Kind: TaskMeasure, Limit: measureLimit, Measure: t})
}

// onMeasured keeps this node's sample, which its next status publishes.
func (j *speedJob) onMeasured(e Done) {
	if e.Err != nil {
		return
	}
	sample := e.Result.Speed
	sample.Node, sample.Round = j.opt.Self, j.round.ID
	j.sample = &sample
	j.primary.unlogged = e.Result.Unlogged
}

// judgeIfOver judges the present round once: when all samples are there, or when it is too late for the rest.
func (j *speedJob) judgeIfOver(hasNextBegun bool) {
	if j.round.ID == 0 || j.judged {
		return
	}
	all, complete := j.samples()
	isOver := hasNextBegun || j.now >= j.beganAt+roundInterval
	if complete || isOver {
		j.judge(all)
	}
}

// samples returns those of this round, this node's first, and whether every data node that is present has given one.
func (j *speedJob) samples() (all cluster.SpeedSamples, complete bool) {
	complete = true
	add := func(s *cluster.SpeedSample) {
		if s != nil && s.Round == j.round.ID {
			all = append(all, s)
		} else {
			complete = false
		}
	}
	add(j.sample)
	for _, p := range j.presentDataNodes() {
		add(p.status.Speed.Sample)
	}
	return all, complete
}

// judge counts a round in the verdicts on this node. A primary then plans the next round, and may hand over.
func (j *speedJob) judge(all cluster.SpeedSamples) {
	j.judged = true
	hasOwnSample := len(all) > 0 && all[0] == j.sample
	if hasOwnSample {
		j.disk.record(j.now, all.JudgeDisk(j.sample))
		j.network.record(j.now, all.JudgeNetwork(j.sample))
	}
	if j.host.serves() {
		j.reviewRound(all)
		j.considerHandover(j.worst())
	}
}

// worst is the verdict that makes this node slow, if any does.
func (j *speedJob) worst() *verdict {
	if j.disk.slow {
		return &j.disk
	}
	return &j.network
}

// report is this node's part of the status.
func (j *speedJob) report() cluster.Speed {
	return cluster.Speed{Round: j.rounds.current, Sample: j.sample, SlowDisk: j.disk.slow, SlowNetwork: j.network.slow}
}

// shedsReaders reports whether this standby is slow, and its readers have a better place.
func (j *speedJob) shedsReaders() bool {
	isFastPrimary := func(p *peer) bool { return j.present(p) && p.status.Serving && !p.status.Speed.Slow() }
	return j.slow() && j.anyMember(isFastPrimary)
}

// addProblem reports a slow node. On a primary it also says what keeps it from handing over.
func (j *speedJob) addProblem(l *cluster.Problems) {
	if !j.slow() {
		return
	}
	part := "network"
	if j.disk.slow {
		part = "disk"
	}
	p := cluster.Problem{
		Code: "node_slow", Severity: cluster.SeverityError, Summary: "its " + part + " is slow: " + j.worst().evidence.Figures,
		Remedy: "Check that machine's " + part + " and its provider's limits", Command: j.primary.command,
	}
	if j.primary.obstacle != "" {
		p.Remedy += ". " + j.primary.obstacle
	}
	*l = append(*l, p)
}
