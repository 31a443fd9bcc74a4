// SPDX-License-Identifier: Apache-2.0

package api

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// The Prometheus metrics that describe the node's present state. Nothing is stored: each scrape takes one View, and
// each row of the tables below computes its series from that, so all values of a scrape agree. A row that emits nothing
// is absent, as for a value that is unknown. The help texts say what each means, and are also the reference page.
//
// v.Local is this node's own status, and v.State what raft replicates; it is nil before the node is part of a cluster.
// v.Self and Member.Inc identify a node's volume, and zero means none.

// metric defines one metric, for both the registry and docs/reference/metrics.md.
type metric struct {
	name   string
	labels []string
	help   string
	value  func(*view.View, func(float64, ...string)) // emits each series; nil: Counters holds the value
	kind   string
}

const (
	kindGauge     = "gauge"
	kindCounter   = "counter"
	kindHistogram = "histogram"
)

func singleSeries(f func(*view.View) float64) func(*view.View, func(float64, ...string)) {
	return func(v *view.View, emit func(float64, ...string)) { emit(f(v)) }
}

func boolSeries(f func(*view.View) bool) func(*view.View, func(float64, ...string)) {
	return singleSeries(func(v *view.View) float64 {
		if f(v) {
			return 1
		}
		return 0
	})
}

// viewMetrics returns the metrics that are computed from the View at each scrape.
func viewMetrics() []metric {
	return slices.Concat(clusterGauges(), changeGauges(), commitGauges(), nodeGauges(), configGauges(), diskGauges(), wraparoundGauges(),
		backupGauges(), gatewayMetrics(), followGauges())
}

func clusterGauges() []metric {
	return []metric{
		{
			"pgquorum_build_info",
			[]string{"version"},
			"Always 1. The label holds the version.",
			func(v *view.View, emit func(float64, ...string)) { emit(1, v.Version) }, kindGauge,
		},
		{
			"pgquorum_formed", nil, "1 once this node is part of a cluster.",
			boolSeries(func(v *view.View) bool { return v.State != nil }), kindGauge,
		},
		{
			"pgquorum_registered", nil, "1 once the cluster has registered this start of the node.",
			boolSeries(func(v *view.View) bool { return v.Registered }), kindGauge,
		},
		{
			"pgquorum_primary", nil, "1 on the designated primary.",
			boolSeries(func(v *view.View) bool { return v.Self != 0 && v.Primary() == v.Self }), kindGauge,
		},
		{
			"pgquorum_serving", nil, "1 on the primary while it holds a lease and accepts clients.",
			boolSeries((*view.View).Serving), kindGauge,
		},
		{
			"pgquorum_leader", nil, "1 on the raft leader, which need not be the primary.",
			boolSeries(func(v *view.View) bool { return v.Self != 0 && v.Leader == v.Self }), kindGauge,
		},
		{
			"pgquorum_epoch", nil, "Current epoch. It increases with every change of primary.",
			singleSeries(func(v *view.View) float64 { return float64(v.Epoch().Epoch) }), kindGauge,
		},
		{
			"pgquorum_timeline", nil, "Postgres timeline of the current epoch.",
			singleSeries(func(v *view.View) float64 { return float64(v.Epoch().Timeline) }), kindGauge,
		},
		{
			"pgquorum_electing", nil, "1 during a primary election.",
			boolSeries(func(v *view.View) bool { return v.State != nil && v.State.Phase == cluster.PhaseElecting }), kindGauge,
		},
		{
			"pgquorum_lease_remaining_seconds", nil, "Time until the primary's lease expires unless it is renewed.",
			singleSeries(leaseSeconds), kindGauge,
		},
		{
			"pgquorum_postgres_up", nil, "1 while the local Postgres accepts connections.",
			boolSeries((*view.View).PostgresUp), kindGauge,
		},
		{
			"pgquorum_streaming", nil, "1 on a standby while it streams from the primary.",
			boolSeries(func(v *view.View) bool { return v.Local.Streaming }), kindGauge,
		},
	}
}

func changeGauges() []metric {
	return []metric{
		{
			"pgquorum_last_outage_seconds", nil, "Write downtime of the last change of primary; 0 if there was none.",
			singleSeries(func(v *view.View) float64 {
				if v.State == nil {
					return 0
				}
				if all := primaryChanges(v); len(all) > 0 && all[len(all)-1].OutageMS != nil {
					return float64(*all[len(all)-1].OutageMS) / 1000
				}
				return 0
			}), kindGauge,
		},
		{
			"pgquorum_last_loss_timestamp_seconds", nil,
			"Unix time of the last promotion that may have lost acknowledged commits; 0 if there was none.",
			singleSeries(func(v *view.View) float64 {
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
			"pgquorum_sync_standbys", nil, "Standbys that currently acknowledge commits; 0 except on the primary.",
			singleSeries(syncStandbys), kindGauge,
		},
		{
			"pgquorum_sync_standbys_required", nil, "Standbys that must acknowledge each commit.",
			singleSeries(func(v *view.View) float64 {
				if v.State == nil || v.State.Async() {
					return 0
				}
				return float64(v.State.D.K)
			}), kindGauge,
		},
		{
			"pgquorum_commit_stuck_seconds", nil, "How long commits have stalled or new connections have been blocked. Primary only.",
			singleSeries(func(v *view.View) float64 { return float64(max(v.Local.StuckMS, v.Local.ShutMS)) / 1000 }), kindGauge,
		},
		{
			"pgquorum_writes_refused", nil, "1 while the primary is read-only; `pgquorum status` shows why. Primary only.",
			boolSeries(func(v *view.View) bool { return v.Local.Refuses != "" }), kindGauge,
		},
		{
			"pgquorum_commit_waits_for",
			[]string{"peer"},
			"1 while commits wait for this standby; `pgquorum status` shows why. Primary only.",
			emitAwaitedStandbys, kindGauge,
		},
		{
			"pgquorum_weak_commit_settings", nil,
			"Roles, databases and functions that lower synchronous_commit, so that a failover may lose their commits. Primary only.",
			singleSeries(func(v *view.View) float64 { return float64(v.Local.Weak) }), kindGauge,
		},
	}
}

func nodeGauges() []metric {
	return []metric{
		{
			"pgquorum_wal_position_bytes", nil, "LSN of the end of the WAL on this node's disk.",
			singleSeries(func(v *view.View) float64 { return float64(v.Local.Position.LSN) }), kindGauge,
		},
		{
			"pgquorum_replay_position_bytes", nil, "LSN up to which this standby has replayed.",
			singleSeries(func(v *view.View) float64 { return float64(v.Local.ReplayLSN) }), kindGauge,
		},
		{"pgquorum_replay_lag_seconds", nil, "Age of the data that this standby's readers see; absent while unknown.", emitReplayLag, kindGauge},
		{
			"pgquorum_replication_lag_bytes",
			[]string{"peer"},
			"Flush lag of each standby. Primary only.",
			emitLags, kindGauge,
		},
		{
			"pgquorum_redundant", nil, "1 while any one node can be lost: at least three nodes vote, all data nodes except learners vote, replicate and could restart, and the witness is up. With only two data nodes, writes may wait for a lost one.",
			boolSeries(redundant), kindGauge,
		},
		{
			"pgquorum_one_copy", nil, "1 while an acknowledged commit may be on one node only, although the cluster has more, or had more before `pgquorum recover`. Always 0 with `PGQUORUM_DURABILITY=async`, despite the same risk.",
			boolSeries((*view.View).OneCopy), kindGauge,
		},
		{
			"pgquorum_members", nil, "Members of the cluster.",
			singleSeries(func(v *view.View) float64 {
				if v.State == nil {
					return 0
				}
				return float64(len(v.State.Members))
			}), kindGauge,
		},
		{"pgquorum_linked_peers", nil, "Other nodes that this node is connected to.", singleSeries(linkedPeers), kindGauge},
		{
			"pgquorum_raft_term", nil, "Current raft term.",
			singleSeries(func(v *view.View) float64 { return float64(v.Term) }), kindGauge,
		},
		{
			"pgquorum_raft_applied_index", nil, "Index of the last raft log entry applied on this node.",
			singleSeries(func(v *view.View) float64 { return float64(v.Applied) }), kindGauge,
		},
		{
			"pgquorum_paused", nil, "1 while automatic failover is paused.",
			boolSeries(func(v *view.View) bool { return v.State != nil && v.State.Paused }), kindGauge,
		},
		{
			"pgquorum_log_lines_dropped_total", nil, "Lines of Postgres and pgquorum that were left out because the container's log was not read.",
			singleSeries(func(v *view.View) float64 { return float64(v.DroppedLogLines) }), kindCounter,
		},
		{
			"pgquorum_trouble", nil, "1 while this node needs an operator; `pgquorum status` shows why.",
			boolSeries(func(v *view.View) bool { return v.Local.Problems.Serious() }), kindGauge,
		},
		{
			"pgquorum_problem",
			[]string{"code", "severity", "scope"},
			"1 for each kind of problem of this `node`, or of the `cluster` as it sees it; absent otherwise.", emitProblems, kindGauge,
		},
	}
}

func configGauges() []metric {
	of := func(f func(*cluster.ConfigStatus) float64) func(*view.View, func(float64, ...string)) {
		return singleSeries(func(v *view.View) float64 {
			if v.Local.Config == nil {
				return 0
			}
			return f(v.Local.Config)
		})
	}
	return []metric{
		{
			"pgquorum_config_version", nil, "Version of the cluster's configuration in this node's files; 0 if there is none.",
			of(func(c *cluster.ConfigStatus) float64 { return float64(c.Version) }), kindGauge,
		},
		{
			"pgquorum_config_pending_restart", nil, "Settings that wait for a restart of this node's Postgres.",
			of(func(c *cluster.ConfigStatus) float64 { return float64(len(c.Pending)) }), kindGauge,
		},
		{
			"pgquorum_config_held", nil, "Settings and files of the cluster that this node holds back, because Postgres did not start with them.",
			of(func(c *cluster.ConfigStatus) float64 { return float64(len(c.Held)) }), kindGauge,
		},
		{
			"pgquorum_config_invalid", nil, "1 while Postgres would not start with this node's configuration files.",
			boolSeries(func(v *view.View) bool { return cannotRestart(&v.Local) }), kindGauge,
		},
		{
			"pgquorum_restarting", nil, "1 during a rolling restart.",
			boolSeries(func(v *view.View) bool { return v.State != nil && v.State.Restarting() }), kindGauge,
		},
	}
}

func diskGauges() []metric {
	return []metric{
		{
			"pgquorum_wal_disk_free_bytes", nil, "Free space on the WAL disk; 0 if unknown.",
			singleSeries(func(v *view.View) float64 { return float64(v.Local.DiskFree) }), kindGauge,
		},
		{
			"pgquorum_disk_low", nil, "1 while space or inodes are low for this node's WAL, data or tablespaces.",
			boolSeries(func(v *view.View) bool { return v.Local.Disk.Low }), kindGauge,
		},
		{
			"pgquorum_clone_space_missing_bytes", nil, "Space that this node lacks for a clone beside its data.",
			singleSeries(func(v *view.View) float64 { return float64(v.Local.Disk.CloneLacks) }), kindGauge,
		},
		{
			"pgquorum_wal_kept_bytes",
			[]string{"peer"},
			"WAL retained for an absent node. It is released at a fifth of the disk, or half of the free space.",
			emitRetainedWAL, kindGauge,
		},
		{
			"pgquorum_ballast_bytes", nil, "Size of the reserve file that is deleted to promote this node on a full disk; 0 if there is none.",
			singleSeries(func(v *view.View) float64 { return float64(v.Local.Ballast) }), kindGauge,
		},
	}
}

func wraparoundGauges() []metric {
	of := func(f func(*view.IDAges) uint64) func(*view.View, func(float64, ...string)) {
		return func(v *view.View, emit func(float64, ...string)) {
			if v.IDAges != nil && v.Serving() {
				emit(float64(f(v.IDAges)))
			}
		}
	}
	return []metric{
		{
			"pgquorum_transaction_id_age", nil, "Highest `age(datfrozenxid)` of any database. Postgres refuses writes at 2.14 billion. Primary only.",
			of(func(a *view.IDAges) uint64 { return a.Transaction }), kindGauge,
		},
		{
			"pgquorum_multixact_id_age", nil, "Highest `mxid_age(datminmxid)` of any database, with the same limit. Primary only.",
			of(func(a *view.IDAges) uint64 { return a.Multixact }), kindGauge,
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
			"pgquorum_backup_behind_seconds", nil, "Age of the oldest WAL not yet archived. Primary only, with PGQUORUM_BACKUP.",
			of(func(a *cluster.Archive) int64 { return a.AgeS }), kindGauge,
		},
		{
			"pgquorum_backup_last_timestamp_seconds", nil, "Unix time at which the newest base backup started; 0 if there is none. Primary only.",
			of(func(a *cluster.Archive) int64 {
				if a.Last == nil {
					return 0
				}
				return a.Last.At
			}), kindGauge,
		},
		{
			"pgquorum_backup_max_age_seconds", nil, "Age at which the newest base backup is overdue, by the schedule. Primary only.",
			of(func(a *cluster.Archive) int64 { return int64(baseAgeLimit(a).Seconds()) }), kindGauge,
		},
		{
			"pgquorum_backup_trial_timestamp_seconds", nil, "Unix time of the last restore test; 0 if there was none. Primary only.",
			of(func(a *cluster.Archive) int64 { return a.Tried }), kindGauge,
		},
		{
			"pgquorum_backup_trial_overdue", nil, "1 if the last restore test failed, or the next is overdue. Primary only.",
			of(func(a *cluster.Archive) int64 {
				if a.TrialOverdue {
					return 1
				}
				return 0
			}), kindGauge,
		},
		{
			"pgquorum_backup_expected", nil, "1 if backups should run: PGQUORUM_BACKUP is set on this node, was removed without being set to off, or is set on this primary's standbys.",
			boolSeries(func(v *view.View) bool { return v.Local.BackupsExpected }), kindGauge,
		},
	}
}

// emitRetainedWAL emits the WAL that this node retains for each absent member.
func emitRetainedWAL(v *view.View, emit func(float64, ...string)) {
	eachOther(v, func(m *cluster.Member) {
		bytes := uint64(0)
		if i := slices.IndexFunc(v.Local.Kept, func(k cluster.RetainedWAL) bool { return k.Inc == m.Inc && !k.Gone }); i >= 0 {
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

func emitReplayLag(v *view.View, emit func(float64, ...string)) {
	if lag := v.Local.LagS; lag != nil {
		emit(float64(*lag))
	}
}

func emitLags(v *view.View, emit func(float64, ...string)) {
	eachStandby(v, func(m *cluster.Member) {
		if bytes, known := v.Lag(m.Inc); known {
			emit(float64(bytes), string(m.Name))
		}
	})
}

// eachStandby calls f for each other data node, but only on the primary.
func eachStandby(v *view.View, f func(*cluster.Member)) {
	if v.Self != 0 && v.Primary() == v.Self {
		eachOther(v, f)
	}
}

// eachOther calls f for each other data node.
func eachOther(v *view.View, f func(*cluster.Member)) {
	if v.State == nil {
		return
	}
	for i := range v.State.Members {
		m := &v.State.Members[i]
		// A replaced node shares its name with its successor, and duplicate series would fail the scrape.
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
	c := &collector{node: n, rows: viewMetrics()}
	for _, m := range c.rows {
		c.descs = append(c.descs, prometheus.NewDesc(m.name, m.help, m.labels, nil))
	}
	return c
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range c.descs {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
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

// NewRegistry returns a registry with this package's metrics. Those of the raft log register themselves in the default
// registry.
func NewRegistry(n Node, c *Counters) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(newCollector(n))
	if c != nil {
		c.register(r)
	}
	return r
}
