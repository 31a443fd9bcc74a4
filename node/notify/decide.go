// SPDX-License-Identifier: Apache-2.0

package notify

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/store"
)

// Each event should reach the webhook once, although every node sees it, and any node may die. So only the raft leader
// speaks. It first queues a message in the ledger, a value in the replicated key-value store, then sends it, and then
// removes it. The next leader thus goes on where it has stopped.
//
// Without a majority there is no leader, and the ledger cannot be written, just when an alarm matters most. One node
// then sends it by itself, keeps that in its memory, a file on its volume, and hands it over to the ledger later.
//
// A condition is one kind of problem, and a finding is an instance of it on a subject, such as a node. It is reported
// after it has lasted for its delay, and its end after it has been absent for its calm. This file does no I/O.

const (
	// leaderDelay lets the other nodes add their memory to the ledger before a new leader acts on it.
	leaderDelay = 5 * time.Second
	// minorityDelay is how long a node must be without a leader before it acts on its own.
	minorityDelay = 15 * time.Second
	// maxStep is the longest gap between views that counts as observed. A longer one is a suspended machine.
	maxStep = 15 * time.Second

	advice = " See `pgquorum status`."
)

// decider turns successive views into messages. Every node runs one, so that a new leader knows how long a problem has
// lasted. The zero value is ready.
type decider struct {
	memory memory

	last       time.Duration // the clock of the last view
	leading    time.Duration // how long this node has been the raft leader
	leaderless time.Duration
	clocks     clocks
	ownClocks  clocks // for memory.Own
}

// clocks has a clock for the key of each condition.
type clocks map[Event]*clock

// clock debounces one condition.
type clock struct {
	// lasted rises while a subject has the problem and falls while it has not, so a node in a crash loop is reported too.
	lasted map[string]time.Duration
	absent time.Duration // how long there has been no finding
}

// decision is what to do about a view.
type decision struct {
	write   string    // the ledger to store, if the stored one is still the same; empty: no change
	dropped []Message // that write removes undelivered
	expired []Message // that memory.Own has lost undelivered
	send    *Message
}

// decide takes the next view, and the ledger as this node's replica has it. A moment is such a view, with the time of
// day.
func (d *decider) decide(m moment, stored store.Entry) decision {
	if m.Now == 0 || m.Removed != "" { // the agent has not answered, or this node is no member any more
		return decision{}
	}
	step := min(max(m.Now-d.last, 0), maxStep)
	if d.clocks == nil {
		d.clocks, d.ownClocks, step = clocks{}, clocks{}, 0
	}
	d.last = m.Now
	var out decision
	if m.keepsLedger() {
		out = d.inCluster(m, stored, step)
	}
	// Where there is no ledger, as in a standby cluster, each node reports its own problems, from memory.Own.
	own, expired := d.alone(m, step)
	out.send, out.expired = cmp.Or(own, out.send), expired
	return out
}

// keepsLedger reports whether the cluster has begun to serve. One that began empty (NeedsCopy) admits clients only once
// it has a synchronous standby.
func (m moment) keepsLedger() bool {
	return m.State != nil && m.State.Phase != cluster.PhaseBlank && (!m.State.NeedsCopy || m.ServingPrimary() != 0)
}

func (d *decider) inCluster(m moment, stored store.Entry, step time.Duration) decision {
	l := decodeLedger(stored.Value)
	before := l.encode()
	conditions := []condition{primaryCondition(m), redundancyCondition(m, l.Redundant), backupCondition(m), configCondition(m)}
	problems, unknown := m.otherProblems()
	conditions = append(conditions, m.problemConditions(problems, unknown, l, d.clocks)...)
	d.leading, d.leaderless = extend(d.leading, step, m.Leader == m.Self), extend(d.leaderless, step, m.Leader == 0)
	d.clocks.advance(conditions, step, l)
	if m.Leader == 0 {
		return decision{send: d.withoutMajority(m, conditions[0], l, stored.Version)}
	}
	d.handOver(&l)
	var out decision
	// A node that stops could die between sending a message and recording that.
	speaks := d.leading >= leaderDelay && !m.Local.Leaving
	if speaks {
		l.Redundant = l.Redundant || m.doc.Redundant
		l.recordChanges(m)
		for _, c := range conditions {
			l.record(m, c, d.clocks[c.key()], fmt.Sprint(stored.Version))
		}
	}
	if speaks || d.memory.Alarm != nil { // Alarm is a message raised without a majority, which handOver has added
		out.dropped = l.trim(m.time)
	}
	if after := l.encode(); after != before {
		out.write = after // nothing is sent before it is recorded
		return out
	}
	d.written()
	if speaks && len(l.Queue) > 0 {
		out.send = &l.Queue[0]
	}
	return out
}

// written tells the decider that the ledger is as it last decided.
func (d *decider) written() { d.memory.Alarm = nil }

// advance moves the clocks on to a view.
func (all clocks) advance(conditions []condition, step time.Duration, l ledger) {
	for _, c := range conditions {
		if all[c.key()] == nil {
			all[c.key()] = &clock{lasted: map[string]time.Duration{}}
		}
		all[c.key()].advance(c, step, l.Open[c.key()])
	}
}

func extend(d, step time.Duration, goesOn bool) time.Duration {
	if !goesOn {
		return 0
	}
	return d + step
}

func (k *clock) advance(c condition, step time.Duration, reported []string) {
	// A problem has not ended just because its node has fallen silent.
	doubt := slices.ContainsFunc(c.unknown, func(s string) bool { return slices.Contains(reported, s) })
	k.absent = extend(k.absent, step, len(c.findings) == 0 && !c.blind && !doubt)
	if c.blind {
		return
	}
	next := map[string]time.Duration{}
	for subject, lasted := range k.lasted {
		if lasted > step && k.absent < c.calm {
			next[subject] = lasted - step
		}
	}
	for _, f := range c.findings {
		next[f.subject] = min(k.lasted[f.subject]+step, f.delay)
	}
	k.lasted = next
}

// record queues a message if a problem has begun, spread to another subject, or ended. version makes its ID unique.
func (l *ledger) record(m moment, c condition, k *clock, version string) {
	queue := func(e Event, text string) {
		msg := m.message(e, strings.TrimPrefix(string(c.code)+"-"+version, "-"), text)
		msg.Code, msg.Severity = c.code, c.severity
		l.Queue = append(l.Queue, msg)
	}
	reported, open := l.Open[c.key()]
	if open && k.absent >= c.calm {
		delete(l.Open, c.key())
		queue(c.ends, c.endText)
		return
	}
	if !slices.ContainsFunc(c.findings, func(f finding) bool {
		return k.lasted[f.subject] >= f.delay && (!open || (f.subject != "" && !slices.Contains(reported, f.subject)))
	}) {
		return
	}
	var texts []string
	for _, f := range c.findings { // also those that are not due yet, which probably have the same cause
		texts = append(texts, f.text)
		if !slices.Contains(reported, f.subject) {
			reported = append(reported, f.subject)
		}
	}
	l.Open[c.key()] = reported
	queue(c.begins, fmt.Sprintf("%.1000s", strings.Join(texts, " "))+advice) // chat servers reject long texts
}

// handOver adds this node's memory to the ledger. The leader then reports the end of an alarm that this node raised.
func (d *decider) handOver(l *ledger) {
	if _, open := l.Open[NoPrimary]; !open && d.memory.Alarm != nil {
		l.Open[NoPrimary] = []string{""}
		l.Queue = append(l.Queue, *d.memory.Alarm)
	}
	l.Queue = slices.DeleteFunc(l.Queue, d.memory.isDone)
}

// withoutMajority returns the next message that this node is to send while there is no leader, or nil. Of the nodes
// that reach each other, the one with the first name speaks.
func (d *decider) withoutMajority(m moment, primary condition, l ledger, version uint64) *Message {
	if d.leaderless < minorityDelay || len(primary.findings) == 0 || m.Local.Leaving {
		return nil
	}
	for _, p := range m.Peers {
		if s, _ := m.StatusOf(p.Inc); s != nil && p.Name < m.Name && m.State.Member(p.Inc) != nil {
			return nil
		}
	}
	_, open := l.Open[NoPrimary]
	if !open && d.memory.Alarm == nil && d.clocks[NoPrimary].lasted[""] >= noPrimaryDelay {
		alarm := m.message(NoPrimary, fmt.Sprint(version, "-minority"),
			fmt.Sprintf("There is no primary as far as %s can tell: it cannot reach a majority of the nodes.", m.withMachine(string(m.Name)))+advice)
		alarm.Minority = true
		d.memory.Alarm = &alarm
	}
	if d.memory.Alarm != nil {
		l.Queue = append(l.Queue, *d.memory.Alarm)
	}
	for _, msg := range l.Queue {
		if !d.memory.isDone(msg) && m.time.Sub(msg.Time) <= maxAge {
			return &msg
		}
	}
	return nil
}
