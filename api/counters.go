// SPDX-License-Identifier: Apache-2.0

package api

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/pgquorum/pgquorum/cluster"
)

// The Prometheus metrics that count events, which the node reports as they happen. All others are computed from its
// state at each scrape (metrics.go). A decision is the row that matched in one of the node's tables of rules, and a
// task is an action on Postgres that follows from it, such as a start or a clone.

// Names of the metrics that count events.
const (
	nameDecisions    = "pgquorum_decisions_total"
	nameElections    = "pgquorum_elections_total"
	nameTasks        = "pgquorum_task_seconds"
	nameRefused      = "pgquorum_refused_links_total"
	nameRepairs      = "pgquorum_override_repairs_total"
	nameRogueSenders = "pgquorum_pretenders_total"
	nameForged       = "pgquorum_forged_acknowledgements_total"
	nameCancelled    = "pgquorum_cancelled_waits_total"
	nameDiscarded    = "pgquorum_discarded_transactions_total"
	nameRequests     = "pgquorum_requests_total"
)

func counters() []metric {
	return []metric{
		{nameDecisions, []string{"rule"}, "Decisions by rule (docs/internals/rules.md). A repeated decision counts once.", nil, kindCounter},
		{nameElections, []string{"cause"}, "Primary elections seen by this node, by cause.", nil, kindCounter},
		{nameTasks, []string{"action", "result"}, "Duration of tasks on Postgres, by action and result (ok, error, cancelled).", nil, kindHistogram},
		{nameRefused, nil, "Connections rejected on the cluster port, mostly unauthenticated ones.", nil, kindCounter},
		{nameRepairs, nil, "Managed settings that were overridden and then restored.", nil, kindCounter},
		{nameRogueSenders, nil, "WAL senders terminated for acknowledging commits under a member's name without the members' role.", nil, kindCounter},
		{nameForged, nil, "Times that commits stopped waiting for standbys because an acknowledgement was forged.", nil, kindCounter},
		{nameCancelled, nil, "Commits whose wait for synchronous replication the client cancelled. They were reported as committed, but a failover may lose them.", nil, kindCounter},
		{nameDiscarded, nil, "Transactions of this node discarded by a rewind or clone. See `pgquorum discarded`.", nil, kindCounter},
		{nameRequests, []string{"op", "result"}, "Operator commands issued on this node, by result (ok, refused, error).", nil, kindCounter},
	}
}

// Counters count events on a node. They are safe for concurrent use.
type Counters struct {
	counts  map[string]*prometheus.CounterVec // by name
	tasks   *prometheus.HistogramVec
	refused prometheus.CounterFunc
}

// NewCounters returns zeroed counters. refused returns the number of rejected connections so far.
func NewCounters(refused func() uint64) *Counters {
	c := &Counters{counts: map[string]*prometheus.CounterVec{}}
	for _, m := range counters() {
		switch m.name {
		case nameTasks:
			c.tasks = prometheus.NewHistogramVec(prometheus.HistogramOpts{
				Name: m.name, Help: m.help, Buckets: []float64{.005, .02, .05, .1, .25, .5, 1, 2.5, 10, 60, 600, 3600},
			}, m.labels)
		case nameRefused:
			c.refused = prometheus.NewCounterFunc(prometheus.CounterOpts{Name: m.name, Help: m.help}, func() float64 { return float64(refused()) })
		default:
			c.counts[m.name] = prometheus.NewCounterVec(prometheus.CounterOpts{Name: m.name, Help: m.help}, m.labels)
			if len(m.labels) == 0 {
				c.count(m.name, 0) // so that it is exported before the first event
			}
		}
	}
	// Export all causes from the start, so that rate() sees the first election.
	for _, cause := range []cluster.Cause{
		cluster.CauseLeaseLapsed, cluster.CausePgDown, cluster.CauseEvidence, cluster.CauseOperator,
		cluster.CauseSwitchover, cluster.CauseNoProgress, cluster.CauseTimeout, cluster.CauseRecovery,
	} {
		c.count(nameElections, 0, string(cause))
	}
	return c
}

func (c *Counters) register(r prometheus.Registerer) {
	r.MustRegister(c.tasks, c.refused)
	for _, counted := range c.counts {
		r.MustRegister(counted)
	}
}

func (c *Counters) count(name string, n int, labels ...string) {
	c.counts[name].WithLabelValues(labels...).Add(float64(n))
}

// Decision counts a new decision.
func (c *Counters) Decision(rule cluster.RuleID) { c.count(nameDecisions, 1, string(rule)) }

// Election counts an election that begins.
func (c *Counters) Election(cause cluster.Cause) { c.count(nameElections, 1, string(cause)) }

// Task records a finished task. result is ok, error or cancelled.
func (c *Counters) Task(action, result string, took time.Duration) {
	c.tasks.WithLabelValues(action, result).Observe(took.Seconds())
}

// OverrideRepairs counts managed settings that were overridden and then restored.
func (c *Counters) OverrideRepairs(n int) { c.count(nameRepairs, n) }

// RogueSender counts a WAL sender that acknowledged commits in the name of a member.
func (c *Counters) RogueSender() { c.count(nameRogueSenders, 1) }

// ForgedAcknowledgement counts a primary whose commits were found not to wait.
func (c *Counters) ForgedAcknowledgement() { c.count(nameForged, 1) }

// CancelledWaits counts synchronous replication waits that clients cancelled.
func (c *Counters) CancelledWaits(n int) { c.count(nameCancelled, n) }

// Discarded counts transactions that a rewind or clone discarded.
func (c *Counters) Discarded(n int) { c.count(nameDiscarded, n) }

func (c *Counters) request(op cluster.Op, result string) {
	if c != nil {
		c.count(nameRequests, 1, string(op), result)
	}
}
