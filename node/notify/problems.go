// SPDX-License-Identifier: Apache-2.0

package notify

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// Most problems in the status have no webhook event of their own. The serious ones are sent as Problem and
// ProblemResolved, with their code. This file makes a condition for each code: a description of its present instances,
// which the caller times. A code that has vanished from the status still needs one, so that its end is reported. The
// ledger records which have been reported, and a subject is the node that has a problem, or "" for the cluster.

const (
	problemKey  = "problem:" // and the code
	problemCalm = 30 * time.Second
)

// problemConditions returns a condition for each code that is among the serious problems, was reported, or is being
// timed. unknown are the subjects whose problems may go on unseen.
func (m moment) problemConditions(problems cluster.Problems, unknown []string, l ledger, timed clocks) (all []condition) {
	problems = slices.DeleteFunc(slices.Clone(problems), func(p cluster.Problem) bool {
		return !p.Serious() && p.Code != cluster.ProblemBackupWindow // only a warning because nothing can repair it
	})
	codes := map[cluster.ProblemCode]bool{}
	for _, p := range problems {
		codes[p.Code] = true
	}
	for _, key := range slices.AppendSeq(slices.Collect(maps.Keys(l.Open)), maps.Keys(timed)) {
		if code, ok := strings.CutPrefix(string(key), problemKey); ok {
			codes[cluster.ProblemCode(code)] = true
		}
	}
	for _, code := range slices.Sorted(maps.Keys(codes)) {
		name := "`" + plain(string(code)) + "`"
		c := condition{begins: Problem, ends: ProblemResolved, code: code, calm: problemCalm, unknown: unknown, endText: "The problem " + name + " is over."}
		for _, p := range problems.With(code) {
			c.severity = p.Severity
			headline, _, _ := strings.Cut(p.Summary, ": ") // an error may follow
			text := fmt.Sprintf("Problem %s on %s: %.200s.", name, cmp.Or(m.withMachine(string(p.Node)), "the cluster"), plain(headline))
			c.findings = append(c.findings, finding{string(p.Node), delayOf(p), text})
		}
		all = append(all, c)
	}
	return all
}

// delayOf is how long a problem must last before it is reported.
func delayOf(p cluster.Problem) time.Duration {
	switch {
	case p.Code == cluster.ProblemClientsRefused, p.Code == cluster.ProblemGatewayGone:
		return 0 // clients have failed for half a minute before these begin
	case p.Severity == cluster.SeverityCritical:
		return criticalDelay
	}
	return errorDelay
}

// otherProblems returns the problems of a cluster that have no event of their own, and the subjects that are silent.
func (m moment) otherProblems() (problems cluster.Problems, unknown []string) {
	if m.doc.Primary == "" {
		unknown = append(unknown, "")
	}
	for _, n := range m.doc.Members {
		if n.State == status.StateUnreachable {
			unknown = append(unknown, n.Name)
		}
	}
	return slices.DeleteFunc(slices.Clone(m.doc.Problems), func(p cluster.Problem) bool {
		return p.Code == cluster.ProblemNoPrimary || p.Code == cluster.ProblemNotRedundant || p.Code == cluster.ProblemConfigHeld || m.stopsBackups(p)
	}), unknown
}

// alone returns the next message of a node whose cluster keeps no ledger: a standby cluster, or one that has not served
// yet. Each node then reports its own problems, and the standby leader also the absent nodes. It reports their end even
// if the cluster has formed meanwhile.
func (d *decider) alone(m moment, step time.Duration) (send *Message, dropped []Message) {
	l := &d.memory.Own // a ledger of this node's own, on its volume
	if l.Open == nil {
		l.Open = map[Event][]string{}
	}
	var mine cluster.Problems
	for _, p := range m.doc.Problems {
		absent := slices.ContainsFunc(m.Followers, func(f view.Follower) bool { return f.Name == p.Node && f.State == cluster.FollowUnreachable })
		if (!m.keepsLedger() && (p.Node == m.Name || (absent && m.StandbyLeader() == m.Name))) || slices.Contains(l.Open[problemKey+Event(p.Code)], string(p.Node)) {
			mine = append(mine, p)
		}
	}
	conditions := m.problemConditions(mine, nil, *l, d.ownClocks)
	d.ownClocks.advance(conditions, step, *l)
	for _, c := range conditions {
		l.record(m, c, d.ownClocks[c.key()], fmt.Sprintf("%s-%d", m.Name, m.time.Unix()))
	}
	l.Queue = slices.DeleteFunc(l.Queue, d.memory.isDone)
	dropped = l.trim(m.time)
	if len(l.Queue) > 0 {
		send = &l.Queue[0]
	}
	return send, dropped
}
