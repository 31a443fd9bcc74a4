// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

const slowStartTrips = 6 // for cluster.LinkTrialBytes

// loadReading is a node's totals at its last measurement.
type loadReading struct {
	at                  time.Duration
	writes, sent, heard int64
}

// measure works out what the trials of PROTOCOL 26.2 would find. They put no load on the simulated disks and links.
func (j *job) measure() {
	l, w, d := j.l, j.l.w, &j.l.vol.disk
	was := l.load
	l.load = loadReading{w.now, d.writes, w.net.out[l.n.idx].carried, w.net.in[l.n.idx].carried}
	rate := func(grown int64) int64 { return 1 + int64(float64(max(grown, 0))/(w.now-was.at).Seconds()) }
	s := cluster.SpeedSample{Fsync: d.fsync(200, 3000), DiskOps: rate(l.load.writes - was.writes), Traffic: rate(max(l.load.sent-was.sent, l.load.heard-was.heard))}
	took := min(3*s.Fsync, time.Second)
	if j.t.Measure.Disk {
		s.TrialWrites, took = min(int64(cluster.DiskTrialTime/s.Fsync), cluster.DiskTrialWrites), took+cluster.DiskTrialTime
	}
	for _, to := range w.nodes {
		there, back := w.net.path(l.n, to), w.net.path(to, l.n)
		if to.life != nil && slices.Contains(j.t.Measure.Links, to.vol.inc) && there.passes(packetPayload) && back.passes(packetPayload) {
			link := there.try(len(j.t.Measure.Links), there.delay()+back.delay())
			link.To = to.vol.inc
			s.Links, took = append(s.Links, link), max(took, link.Busy)
		}
	}
	l.after(byAgent, took, func() { j.finish(agent.Result{Speed: s, Unlogged: j.t.Measure.Unlogged && w.hasUnlogged()}, nil) })
}

func (p netPath) delay() time.Duration { return p.wires[0].Delay + p.wires[1].Delay }

// try is one of several trials at once, which share each wire with one another, and with as many streams of WAL if it is full.
func (p netPath) try(trials int, roundTrip time.Duration) cluster.LinkSample {
	needs := 5*time.Millisecond + slowStartTrips*roundTrip
	for _, x := range p.wires {
		shares := trials
		if x.freeAt > p.w.now {
			shares *= 2
		}
		needs = max(needs, x.Occupies(shares*cluster.LinkTrialBytes)) + p.retransmit(x, cluster.LinkTrialBytes/packetPayload)
	}
	busy := min(needs, cluster.LinkTrialTime)
	return cluster.LinkSample{Bytes: int64(cluster.LinkTrialBytes * busy / needs), Busy: busy, RoundTrip: roundTrip}
}
