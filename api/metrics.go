// SPDX-License-Identifier: Apache-2.0

package api

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// metric is one row of the tables that both the registry and docs/metrics.md are made from.
type metric struct {
	name   string
	labels []string
	help   string
	value  func(*view.View, func(float64, ...string)) // reports each series; nil: Counters has the value
	kind   string
}

const (
	kindGauge     = "gauge"
	kindCounter   = "counter"
	kindHistogram = "histogram"
)

func one(f func(*view.View) float64) func(*view.View, func(float64, ...string)) {
	return func(v *view.View, emit func(float64, ...string)) { emit(f(v)) }
}

func yesno(f func(*view.View) bool) func(*view.View, func(float64, ...string)) {
	return one(func(v *view.View) float64 {
		if f(v) {
			return 1
		}
		return 0
	})
}

// computed are the metrics that are made from the View when somebody scrapes.
func computed() []metric {
	return slices.Concat(clusterGauges(), changeGauges(), commitGauges(), nodeGauges(), diskGauges(), backupGauges(), gatewayMetrics())
}

func clusterGauges() []metric {
	return []metric{
		{
			"pgquorum_build_info",
			[]string{"version"},
			"Always 1; the version is the label.",
			func(v *view.View, emit func(float64, ...string)) { emit(1, v.Version) }, kindGauge,
		},
		{
			"pgquorum_formed", nil, "1 once this node is part of a cluster.",
			yesno(func(v *view.View) bool { return v.State != nil }), kindGauge,
		},
		{
			"pgquorum_registered", nil, "1 once the cluster knows that this node has started.",
			yesno(func(v *view.View) bool { return v.Registered }), kindGauge,
		},
		{
			"pgquorum_primary", nil, "1 on the node that the cluster names as its primary.",
			yesno(func(v *view.View) bool { return v.Self != 0 && v.Primary() == v.Self }), kindGauge,
		},
		{
			"pgquorum_serving", nil, "1 on the primary while it holds a lease and clients may connect.",
			yesno((*view.View).Serving), kindGauge,
		},
		{
			"pgquorum_leader", nil, "1 on the node that leads raft and therefore decides.",
			yesno(func(v *view.View) bool { return v.Self != 0 && v.Leader == v.Self }), kindGauge,
		},
		{
			"pgquorum_epoch", nil, "The current epoch; it grows by one with every change of primary.",
			one(func(v *view.View) float64 { return float64(v.Epoch().Epoch) }), kindGauge,
		},
		{
			"pgquorum_timeline", nil, "The Postgres timeline of the current epoch.",
			one(func(v *view.View) float64 { return float64(v.Epoch().Timeline) }), kindGauge,
		},
		{
			"pgquorum_electing", nil, "1 while an election is open.",
			yesno(func(v *view.View) bool { return v.State != nil && v.State.Phase == cluster.PhaseElecting }), kindGauge,
		},
		{
			"pgquorum_lease_remaining_seconds", nil, "How long this node may still serve as primary if nobody renews its lease.",
			one(leaseSeconds), kindGauge,
		},
		{
			"pgquorum_postgres_up", nil, "1 while the local Postgres answers.",
			yesno((*view.View).PostgresUp), kindGauge,
		},
		{
			"pgquorum_streaming", nil, "1 on a standby while it streams from the primary.",
			yesno(func(v *view.View) bool { return v.Local.Streaming }), kindGauge,
		},
	}
}

func changeGauges() []metric {
	return []metric{
		{
			"pgquorum_last_outage_seconds", nil, "How long nobody took writes at the last change of primary; 0 if there was none.",
			one(func(v *view.View) float64 {
				if v.State == nil {
					return 0
				}
				if all := changes(v.State); len(all) > 0 && all[len(all)-1].OutageMS != nil {
					return float64(*all[len(all)-1].OutageMS) / 1000
				}
				return 0
			}), kindGauge,
		},
		{
			"pgquorum_last_loss_timestamp_seconds", nil,
			"When a primary began that may lack acknowledged commits, in seconds since 1970; 0 if none did.",
			one(func(v *view.View) float64 {
				last := int64(0)
				if v.State != nil {
					for _, e := range v.State.Epochs {
						if e.Lossy {
							last = max(last, e.Down, e.Served)
						}
					}
				}
				return float64(last) / 1000
			}), kindGauge,
		},
	}
}

func commitGauges() []metric {
	return []metric{
		{
			"pgquorum_sync_standbys", nil, "How many standbys acknowledge commits now; 0 on other nodes than the primary.",
			one(syncStandbys), kindGauge,
		},
		{
			"pgquorum_sync_standbys_required", nil, "How many acknowledgements a commit needs beside the primary's own disk.",
			one(func(v *view.View) float64 {
				if v.State == nil || v.State.Async() {
					return 0
				}
				return float64(v.State.D.K)
			}), kindGauge,
		},
		{
			"pgquorum_commit_stuck_seconds", nil, "How long clients have waited in vain: commits make no progress, or nobody new is let in; on the primary only.",
			one(func(v *view.View) float64 { return float64(max(v.Local.StuckMS, v.Local.ShutMS)) / 1000 }), kindGauge,
		},
		{
			"pgquorum_writes_refused", nil, "1 while the primary takes no new writes; `pgquorum status` says why. On the primary only.",
			yesno(func(v *view.View) bool { return v.Local.Refuses != "" }), kindGauge,
		},
		{
			"pgquorum_commit_waits_for",
			[]string{"peer"},
			"1 while commits wait for this node's acknowledgement; `pgquorum status` says why it is missing. On the primary only.",
			missing, kindGauge,
		},
		{
			"pgquorum_weak_commit_settings", nil,
			"Roles, databases and functions that lower synchronous_commit, so that a failover may lose their commits; on the primary only.",
			one(func(v *view.View) float64 { return float64(v.Local.Weak) }), kindGauge,
		},
	}
}

func nodeGauges() []metric {
	return []metric{
		{
			"pgquorum_wal_position_bytes", nil, "End of the WAL on this node's disk.",
			one(func(v *view.View) float64 { return float64(v.Local.Position.LSN) }), kindGauge,
		},
		{
			"pgquorum_replay_position_bytes", nil, "End of the WAL that this standby has replayed.",
			one(func(v *view.View) float64 { return float64(v.Local.ReplayLSN) }), kindGauge,
		},
		{
			"pgquorum_replication_lag_bytes",
			[]string{"peer"},
			"How far the disk of a node is behind the primary's; on the primary only.",
			lags, kindGauge,
		},
		{
			"pgquorum_redundant", nil, "1 while at least three nodes vote, every node with data, except learners, votes and replicates, and the witness is there. Then any one node may be lost; of only two nodes with data, writes may wait for a lost one.",
			yesno(redundant), kindGauge,
		},
		{
			"pgquorum_one_copy", nil, "1 while a commit may be on a single node when it returns, although the cluster has more, or had more before `pgquorum recover`. With `PGQUORUM_DURABILITY=async` it stays 0, although a commit may be on one node then too.",
			yesno((*view.View).OneCopy), kindGauge,
		},
		{
			"pgquorum_members", nil, "Members of the cluster.",
			one(func(v *view.View) float64 {
				if v.State == nil {
					return 0
				}
				return float64(len(v.State.Members))
			}), kindGauge,
		},
		{"pgquorum_linked_peers", nil, "Other nodes to which a link is up.", one(linkedPeers), kindGauge},
		{
			"pgquorum_raft_term", nil, "Raft's term.",
			one(func(v *view.View) float64 { return float64(v.Term) }), kindGauge,
		},
		{
			"pgquorum_raft_applied_index", nil, "Index of the last log entry that this node applied.",
			one(func(v *view.View) float64 { return float64(v.Applied) }), kindGauge,
		},
		{
			"pgquorum_paused", nil, "1 while automatic failover is paused.",
			yesno(func(v *view.View) bool { return v.State != nil && v.State.Paused }), kindGauge,
		},
		{
			"pgquorum_trouble", nil, "1 while this node needs an operator; `pgquorum status` says what for.",
			yesno(func(v *view.View) bool { return v.Local.Trouble != "" }), kindGauge,
		},
	}
}

func diskGauges() []metric {
	return []metric{
		{
			"pgquorum_wal_disk_free_bytes", nil, "Free space for Postgres on the disk of its WAL; also 0 while it is not known.",
			one(func(v *view.View) float64 { return float64(v.Local.DiskFree) }), kindGauge,
		},
		{
			"pgquorum_wal_kept_bytes",
			[]string{"peer"},
			"WAL that this node keeps for another that is away. It is given up when it takes a fifth of the disk, or half of what is free.",
			keptBytes, kindGauge,
		},
		{
			"pgquorum_ballast_bytes", nil, "Size of the reserve file that is deleted when this node is promoted on a full disk; 0 if there is none.",
			one(func(v *view.View) float64 { return float64(v.Local.Ballast) }), kindGauge,
		},
	}
}

func backupGauges() []metric {
	of := func(f func(*cluster.Archive) int64) func(*view.View, func(float64, ...string)) {
		return func(v *view.View, emit func(float64, ...string)) {
			if a := v.Local.Archive; a != nil && v.Serving() {
				emit(float64(f(a)))
			}
		}
	}
	return []metric{
		{
			"pgquorum_backup_behind_seconds", nil, "For how long there has been WAL that the backups lack; on the primary only, and only with PGQUORUM_BACKUP.",
			of(func(a *cluster.Archive) int64 { return a.AgeS }), kindGauge,
		},
		{
			"pgquorum_backup_last_timestamp_seconds", nil, "When the newest base backup began, in seconds since 1970; 0: there is none. On the primary only.",
			of(func(a *cluster.Archive) int64 {
				if a.Last == nil {
					return 0
				}
				return a.Last.At
			}), kindGauge,
		},
		{
			"pgquorum_backup_trial_timestamp_seconds", nil, "When a backup was last restored as a trial, in seconds since 1970; 0: never. On the primary only.",
			of(func(a *cluster.Archive) int64 { return a.Tried }), kindGauge,
		},
		{
			"pgquorum_backup_trial_overdue", nil, "1 if the last trial restore has failed, or there was none for 9 days. On the primary only.",
			of(func(a *cluster.Archive) int64 {
				if a.TrialOverdue {
					return 1
				}
				return 0
			}), kindGauge,
		},
		{
			"pgquorum_backup_expected", nil, "1 if this node has PGQUORUM_BACKUP, has lost it without its being set to off, or is a primary whose standbys have it.",
			yesno(func(v *view.View) bool { return v.Local.BackupsExpected }), kindGauge,
		},
	}
}

// keptBytes reports what this node keeps for each member that is away.
func keptBytes(v *view.View, emit func(float64, ...string)) {
	eachOther(v, func(m *cluster.Member) {
		bytes := uint64(0)
		if i := slices.IndexFunc(v.Local.Kept, func(k cluster.Kept) bool { return k.Inc == m.Inc && !k.Gone }); i >= 0 {
			bytes = v.Local.Kept[i].Bytes
		}
		emit(float64(bytes), string(m.Name))
	})
}

func leaseSeconds(v *view.View) float64 {
	if v.Primary() != v.Self || v.Self == 0 {
		return 0
	}
	return float64(max(0, v.Local.LeaseLeftMS)) / 1000
}

func lags(v *view.View, emit func(float64, ...string)) {
	eachStandby(v, func(m *cluster.Member) {
		if bytes, known := v.Lag(m.Inc); known {
			emit(float64(bytes), string(m.Name))
		}
	})
}

// eachStandby calls f for each other member that has data. It does so on the primary only.
func eachStandby(v *view.View, f func(*cluster.Member)) {
	if v.Self != 0 && v.Primary() == v.Self {
		eachOther(v, f)
	}
}

// eachOther calls f for each other member that has data.
func eachOther(v *view.View, f func(*cluster.Member)) {
	if v.State == nil {
		return
	}
	for i := range v.State.Members {
		m := &v.State.Members[i]
		// A replaced node and its successor share a name: two series with the same labels would spoil the scrape.
		if m.Inc != v.Self && !m.Witness && v.State.MemberNamed(m.Name).Inc == m.Inc {
			f(m)
		}
	}
}

func syncStandbys(v *view.View) float64 {
	if v.Self == 0 || v.Primary() != v.Self {
		return 0
	}
	n := 0
	for _, m := range v.State.Members {
		if m.Inc != v.Self && v.Sync(m.Inc) {
			n++
		}
	}
	return float64(n)
}

func linkedPeers(v *view.View) float64 {
	n := 0
	for _, p := range v.Peers {
		if p.Linked {
			n++
		}
	}
	return float64(n)
}

// collector computes its metrics at each scrape, all from one View.
type collector struct {
	node  Node
	rows  []metric
	descs []*prometheus.Desc
}

func newCollector(n Node) *collector {
	c := &collector{node: n, rows: computed()}
	for _, m := range c.rows {
		c.descs = append(c.descs, prometheus.NewDesc(m.name, m.help, m.labels, nil))
	}
	return c
}

// Describe is prometheus.Collector's.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range c.descs {
		ch <- d
	}
}

// Collect is prometheus.Collector's.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	v := c.node.View()
	for i, m := range c.rows {
		kind := prometheus.GaugeValue
		if m.kind == kindCounter {
			kind = prometheus.CounterValue
		}
		m.value(v, func(x float64, labels ...string) {
			ch <- prometheus.MustNewConstMetric(c.descs[i], kind, x, labels...)
		})
	}
}

// NewRegistry makes a registry with all metrics of this package. Those of the raft log are in Prometheus' default registry: its
// package puts them there by itself.
func NewRegistry(n Node, c *Counters) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(newCollector(n))
	if c != nil {
		c.register(r)
	}
	return r
}
