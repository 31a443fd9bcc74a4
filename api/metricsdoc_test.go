// SPDX-License-Identifier: Apache-2.0

package api

import (
	"fmt"
	"strings"
	"testing"
)

// alert is a condition on the metrics of a cluster that somebody should hear of.
type alert struct {
	name, condition, lasts string
	urgent                 bool
	means, do              string
}

// alerts are in the order in which a reader needs them. The texts may use Prometheus' {{ $labels }}.
var alerts = []alert{
	{
		"NoPrimary", `max by (cluster) (pgquorum_serving or 0 * up{job="pgquorum"}) == 0`, "30s", true,
		"Nobody takes writes.", "`pgquorum status` on any node says why, and what to do.",
	},
	{
		"CommitsWait", `max by (cluster) (pgquorum_commit_stuck_seconds) > 10`, "10s", true,
		"Commits do not return.", "`pgquorum status` says which standby is missing. Start it again.",
	},
	{
		"OneCopy", `max by (cluster) (pgquorum_one_copy) == 1`, "1m", true,
		"The last commits may be on one disk only.", "Start the other node with data again, or replace it.",
	},
	{
		"CommitsMayBeLost", `time() - max by (cluster) (pgquorum_last_loss_timestamp_seconds) < 86400`, "0s", true,
		"In the last 24 hours a primary began that may lack acknowledged commits.", "`pgquorum explain` says how that came. `pgquorum discarded` says what was found since. The volumes of other nodes may still have more.",
	},
	{
		"NodeMissing", `up{job="pgquorum"} == 0`, "2m", false,
		"The node {{ $labels.instance }} does not answer.", "Start its container. If its machine is lost, start it on another one, with an empty volume.",
	},
	{
		"NotRedundant", `max by (cluster) (pgquorum_redundant) == 0`, "10m", false,
		"The next failure may stop the service.", "`pgquorum status` says which node is missing, and why.",
	},
	{
		"NodeInTrouble", `pgquorum_trouble == 1`, "5m", false,
		"The node {{ $labels.instance }} needs an operator.", "`pgquorum status` says what for.",
	},
	{
		"StandbyBehind", `max by (cluster, peer) (pgquorum_replication_lag_bytes) > 256e6`, "5m", false,
		"{{ $labels.peer }} is more than 256 MB behind the primary.", "See whether its disk or network is slower than the primary's.",
	},
	{
		"ReplayBehind", `pgquorum_wal_position_bytes - (pgquorum_replay_position_bytes > 0) > 256e6`, "5m", false,
		"{{ $labels.instance }} has more than 256 MB that it has not replayed.", "Its readers see old data, and a failover to it takes longer.",
	},
	{
		"NodeAway", `max by (cluster, peer) (pgquorum_wal_kept_bytes) > 0`, "1h", false,
		"{{ $labels.peer }} is away, and the primary keeps WAL for it.", "Start it again soon: if it comes back too late, it is cloned. If it is gone for good, replace it.",
	},
	{
		"DiskAlmostFull", `pgquorum_wal_disk_free_bytes < 1e9 and pgquorum_wal_position_bytes > 0`, "5m", true,
		"The node {{ $labels.instance }} has less than 1 GB of disk for its WAL.", "Make room: a larger volume, or less data. If a replication slot that nobody reads is the cause, `pgquorum status` names it.",
	},
	{
		"WritesRefused", `max by (cluster) (pgquorum_writes_refused) == 1`, "30s", true,
		"The primary takes no writes.", "`pgquorum status` says why: mostly a disk is nearly full.",
	},
	{
		"BackupsStopped", `max by (cluster) (pgquorum_backup_expected) == 1 unless max by (cluster) (pgquorum_backup_behind_seconds) < 300`, "5m", true,
		"New commits do not reach the backups.", "`pgquorum status` says why. If backups are to be off, set PGQUORUM_BACKUP=off on all nodes.",
	},
	{
		"BaseBackupOld", `time() - max by (cluster) (pgquorum_backup_last_timestamp_seconds) > 36 * 3600`, "1h", false,
		"There is no base backup of the last 36 hours.", "`pgquorum backup --wait` makes one, or says why it cannot.",
	},
	{
		"TrialRestoreOverdue", `max by (cluster) (pgquorum_backup_trial_overdue) == 1`, "1h", false,
		"The last trial restore has failed, or there was none for 9 days.", "`pgquorum status` says why. `pgquorum backup --wait` tries again.",
	},
	{
		"Paused", `max by (cluster) (pgquorum_paused) == 1`, "1h", false,
		"Automatic failover is off.", "`pgquorum resume` switches it on.",
	},
	{
		"GatewayWithoutServer", `max by (cluster, gateway) (pgquorum_gateway_waiting) > 0`, "30s", true,
		"Clients of the gateway {{ $labels.gateway }} get no server.", "If a primary serves, the gateway does not reach port 5432 of that node: look at the network.",
	},
	{
		"GatewayGone", `max by (cluster, gateway) (pgquorum_gateway_clients offset 1h) unless max by (cluster, gateway) (pgquorum_gateway_clients)`, "1m", false,
		"The gateway {{ $labels.gateway }} was there an hour ago, and no node hears from it.", "Start it again. If it was removed, this ends within the hour.",
	},
	{
		"GatewayRefuses", `max by (cluster, gateway, reason) (rate(pgquorum_gateway_refused_total[5m])) > 0`, "10m", false,
		"The gateway {{ $labels.gateway }} goes on refusing clients: {{ $labels.reason }}.", "`pgquorum status` has the numbers, and the log of the gateway the addresses.",
	},
}

// TestAlerts writes the rules for Prometheus.
func TestAlerts(t *testing.T) {
	var b strings.Builder
	b.WriteString("# Alerts for Prometheus; docs/metrics.md has them as a table. Generated from api/metricsdoc_test.go; do not edit:\n" +
		"# go test ./api -run TestAlerts -rewrite\ngroups:\n  - name: pgquorum\n    rules:\n")
	for _, a := range alerts {
		severity := "warning"
		if a.urgent {
			severity = "critical"
		}
		fmt.Fprintf(&b, "      - alert: Pgquorum%s\n        expr: %s\n        for: %s\n        labels: {severity: %s}\n        annotations:\n          summary: %q\n          description: %q\n          runbook: docs/runbook.md#pgquorum%s\n",
			a.name, a.condition, a.lasts, severity, a.means, a.do, strings.ToLower(a.name))
	}
	golden(t, "../compose/monitoring/alerts.yml", b.String())
}

const metricsHead = `# Metrics

<!-- Generated from the tables in api/; do not edit: go test ./api -run TestMetricsDoc -rewrite -->

Every node answers 'GET /metrics' on port 8008, in the text format of Prometheus. It computes the values from what it knows at
that moment, and does not ask Postgres. There are also the metrics of the log of raft ('etcd_disk_wal_*') and of the Go runtime
('go_*' and 'process_*').

## Prometheus and Grafana

[compose/monitoring](../compose/monitoring) has a configuration and alerts for Prometheus, and a dashboard for Grafana. Put the directory
beside 'docker-compose.yml', and start Prometheus with the nodes:

'''sh
docker compose -f docker-compose.yml -f monitoring/compose.yml up -d
'''

If there is a 'docker-compose.override.yml', name it too, with another '-f'. On [three machines](machines.md) without DNS, give the service 'prometheus' the
same 'extra_hosts' as the node.

It answers on 'http://127.0.0.1:9090'. Do you have a Prometheus already? Take 'prometheus.yml' as a pattern for its configuration. In Grafana,
import 'dashboard.json' and choose that Prometheus.

## All metrics

'pgquorum_gateway_*' is what each [gateway](gateway.md) tells every node to which it is linked. So do not add up the values of
the nodes: take the highest. Gateways with the same hostname count as one.

| metric | type | labels | meaning |
|---|---|---|---|
`

const alertsHead = `
## Alerts

These are the alerts of [alerts.yml](../compose/monitoring/alerts.yml). The [runbook](runbook.md#alerts) says what to do.

| alert | it means | condition | for at least |
|---|---|---|---|
`

// TestMetricsDoc writes docs/metrics.md.
func TestMetricsDoc(t *testing.T) {
	var b strings.Builder
	b.WriteString(strings.ReplaceAll(metricsHead, "'", "`"))
	for _, m := range append(computed(), counters()...) {
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", m.name, m.kind, strings.Join(m.labels, ", "), m.help)
	}
	b.WriteString(alertsHead)
	plain := strings.NewReplacer("{{ $labels.instance }}", "NODE", "{{ $labels.peer }}", "NODE", "{{ $labels.gateway }}", "NAME", "{{ $labels.reason }}", "REASON")
	for _, a := range alerts {
		fmt.Fprintf(&b, "| [Pgquorum%s](runbook.md#pgquorum%s) | %s | `%s` | %s |\n", a.name, strings.ToLower(a.name), plain.Replace(a.means), a.condition, a.lasts)
	}
	golden(t, "../docs/metrics.md", b.String())
}
