// SPDX-License-Identifier: Apache-2.0

package api

import (
	"fmt"
	"strings"
	"testing"
)

const metricsHead = `# Metrics

<!-- Generated from the tables in api/; do not edit: go test ./api -run TestMetricsDoc -rewrite -->

Every node serves Prometheus metrics at 'GET /metrics' on port 8008. A scrape does not query Postgres. Besides the metrics
below, it includes those of the raft log ('etcd_disk_wal_*') and of the Go runtime ('go_*' and 'process_*').

## Prometheus and Grafana

[compose/monitoring](../compose/monitoring) has a configuration and alerts for Prometheus, and a dashboard for Grafana. Put the directory
beside 'docker-compose.yml', and start Prometheus with the nodes:

'''sh
docker compose -f docker-compose.yml -f monitoring/compose.yml up -d
'''

If there is a 'docker-compose.override.yml', name it too, with another '-f'. On [three machines](machines.md) without DNS, give the service 'prometheus' the
same 'extra_hosts' as the node.

Prometheus listens on 'http://127.0.0.1:9090'. For an existing Prometheus, use 'prometheus.yml' as a template. In Grafana,
import 'dashboard.json' and select that data source.

## All metrics

Each [gateway](gateway.md) reports 'pgquorum_gateway_*' to every node, so aggregate across nodes with 'max', not 'sum'. Gateways
with the same hostname count as one.

| metric | type | labels | meaning |
|---|---|---|---|
`

const alertsHead = `
## Alerts

These are the alerts of [alerts.yml](../compose/monitoring/alerts.yml). The [runbook](runbook.md#alerts) says what to do.

| alert | meaning | condition | for at least |
|---|---|---|---|
`

// TestMetricsDoc writes docs/metrics.md.
func TestMetricsDoc(t *testing.T) {
	var b strings.Builder
	b.WriteString(strings.ReplaceAll(metricsHead, "'", "`"))
	for _, m := range append(viewMetrics(), counters()...) {
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", m.name, m.kind, strings.Join(m.labels, ", "), m.help)
	}
	b.WriteString(alertsHead)
	plain := strings.NewReplacer("{{ $labels.instance }}", "NODE", "{{ $labels.peer }}", "NODE", "{{ $labels.gateway }}", "NAME", "{{ $labels.reason }}", "REASON")
	for _, a := range alerts {
		fmt.Fprintf(&b, "| [Pgquorum%s](runbook.md#pgquorum%s) | %s | `%s` | %s |\n", a.name, strings.ToLower(a.name), plain.Replace(a.means), a.condition, a.lasts)
	}
	golden(t, "../docs/metrics.md", b.String())
}
