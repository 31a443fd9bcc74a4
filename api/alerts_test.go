// SPDX-License-Identifier: Apache-2.0

package api

import (
	"fmt"
	"strings"
	"testing"
)

// alert is a Prometheus alerting rule.
type alert struct {
	name, condition, lasts string
	urgent                 bool
	means, do              string
	runbook                string // the anchor of a section or a problem code in the troubleshooting guide
}

// alerts are ordered by importance. The strings may use Prometheus' {{ $labels }}.
var alerts = []alert{
	{
		"NoPrimary", `max by (cluster) (pgquorum_serving or 0 * up{job="pgquorum"}) == 0 unless on (cluster) pgquorum_following * pgquorum_streaming == 1`, "30s", true,
		"No primary accepts writes.", "Run `pgquorum status` on any node for the cause and the fix.",
		"writes-have-stopped",
	},
	{
		"CommitsWait", `max by (cluster) (pgquorum_commit_stuck_seconds) > 10`, "10s", true,
		"Commits are stalled waiting for synchronous replication.", "`pgquorum status` shows which standby is missing. Restart it.",
		"commits-wait",
	},
	{
		"OneCopy", `max by (cluster) (pgquorum_one_copy) == 1`, "1m", true,
		"The last commits may be on one disk only.", "Restart or replace the other data node.",
		"one_copy",
	},
	{
		"CommitsMayBeLost", `time() - max by (cluster) (pgquorum_last_loss_timestamp_seconds) < 86400`, "0s", true,
		"A promotion in the last 24 hours may have lost acknowledged commits.", "`pgquorum explain` shows the cause, and `pgquorum discarded` the transactions found so far. Other nodes' volumes may hold more.",
		"recover-discarded-transactions",
	},
	{
		"AcknowledgementForged", `increase(pgquorum_forged_acknowledgements_total[1d]) > 0`, "0s", true,
		"In the last 24 hours, commits on {{ $labels.instance }} stopped waiting for standbys.", "A role with REPLICATION has forged an acknowledgement. Revoke that attribute.",
		"acknowledgement_forged",
	},
	{
		"NodeMissing", `up{job="pgquorum"} == 0`, "2m", false,
		"Node {{ $labels.instance }} is unreachable.", "Start its container. If its machine is lost, start it on another one, with an empty volume.",
		"a-node-is-missing-or-behind",
	},
	{
		"NotRedundant", `max by (cluster) (pgquorum_redundant) == 0 unless on (cluster) pgquorum_following * pgquorum_streaming == 1`, "10m", false,
		"The next node failure may cause an outage.", "`pgquorum status` shows which node is missing, and why.",
		"a-node-is-missing-or-behind",
	},
	{
		"NodeInTrouble", `pgquorum_trouble == 1`, "5m", false,
		"Node {{ $labels.instance }} needs an operator.", "`pgquorum status` shows the problem.",
		"problem-codes",
	},
	{
		"ConfigUnusable", `pgquorum_config_held + pgquorum_config_invalid > 0`, "5m", false,
		"Postgres does not start on {{ $labels.instance }} with the current configuration.", "`pgquorum status` shows the error. Correct the value, or run `pgquorum config rollback`.",
		"config_invalid",
	},
	{
		"StandbyBehind", `max by (cluster, peer) (pgquorum_replication_lag_bytes) > 256e6`, "5m", false,
		"{{ $labels.peer }} is more than 256 MB behind the primary.", "Check whether its disk or network is slower than the primary's.",
		"a-node-is-missing-or-behind",
	},
	{
		"ReplayBehind", `pgquorum_wal_position_bytes - (pgquorum_replay_position_bytes > 0) > 256e6`, "5m", false,
		"{{ $labels.instance }} has more than 256 MB of WAL to replay.", "Its readers see stale data, and a failover to it takes longer.",
		"a-node-is-missing-or-behind",
	},
	{
		"NodeAway", `max by (cluster, peer) (pgquorum_wal_kept_bytes) > 0`, "1h", false,
		"{{ $labels.peer }} is absent, and the primary retains WAL for it.", "Restart it soon, or it will have to be cloned. If it is gone for good, replace it.",
		"a-node-is-missing-or-behind",
	},
	{
		"DiskAlmostFull", `pgquorum_wal_disk_free_bytes < 1e9 and pgquorum_wal_position_bytes > 0`, "5m", true,
		"Node {{ $labels.instance }} has less than 1 GB of free space for WAL.", "Enlarge the volume or delete data. If an inactive replication slot is the cause, `pgquorum status` names it.",
		"disk-space",
	},
	{
		"DiskLow", `pgquorum_disk_low == 1`, "5m", false,
		"Node {{ $labels.instance }} is running out of disk space or inodes.", "`pgquorum status` shows what is left.",
		"disk-space",
	},
	{
		"NoSpaceForClone", `pgquorum_clone_space_missing_bytes > 0`, "1h", false,
		"A clone would not fit beside the data of {{ $labels.instance }}.", "Enlarge the volume.",
		"free-space-for-a-clone",
	},
	{
		"WraparoundAhead", `max by (cluster) (pgquorum_problem{code="wraparound"}) == 1`, "10m", false,
		"VACUUM has fallen far behind, and transaction or multixact IDs will run out.", "`pgquorum status` shows the database, and what holds it back.",
		"transaction-ids-run-out",
	},
	{
		"WraparoundNear", `max by (cluster) (pgquorum_problem{code="wraparound", severity!="warning"}) == 1`, "1m", true,
		"Postgres will refuse writes for lack of transaction or multixact IDs, or already does.", "`pgquorum status` shows the database, and what holds it back.",
		"transaction-ids-run-out",
	},
	{
		"WritesRefused", `max by (cluster) (pgquorum_writes_refused) == 1`, "30s", true,
		"The primary is read-only.", "`pgquorum status` shows why, usually a nearly full disk.",
		"read_only",
	},
	{
		"BackupsStopped", `max by (cluster) (pgquorum_backup_expected) == 1 unless max by (cluster) (pgquorum_backup_behind_seconds) < 300`, "5m", true,
		"WAL archiving has stopped.", "`pgquorum status` shows why. To turn backups off, set PGQUORUM_BACKUP=off on all nodes.",
		"backup_behind",
	},
	{
		"BaseBackupOld", `time() - max by (cluster) (pgquorum_backup_last_timestamp_seconds) > 36 * 3600 unless time() < max by (cluster) (pgquorum_backup_last_timestamp_seconds + pgquorum_backup_max_age_seconds)`, "1h", false,
		"A base backup is more than 12 hours overdue.", "`pgquorum backup --wait` takes one, or reports why it cannot.",
		"backup_old",
	},
	{
		"TrialRestoreOverdue", `max by (cluster) (pgquorum_backup_trial_overdue) == 1`, "1h", false,
		"The last restore test failed, or the next is overdue.", "`pgquorum status` shows why. `pgquorum backup --wait` tries again.",
		"backup_untested",
	},
	{
		"Paused", `max by (cluster) (pgquorum_paused) == 1`, "1h", false,
		"Automatic failover is paused.", "Run `pgquorum resume`.",
		"paused",
	},
	{
		"GatewayWithoutServer", `max by (cluster, gateway) (pgquorum_gateway_waiting) > 0`, "30s", true,
		"Clients of the gateway {{ $labels.gateway }} get no server.", "If there is a primary, the gateway cannot reach its port 5432: check the network.",
		"clients_refused",
	},
	{
		"GatewayGone", `max by (cluster, gateway) (pgquorum_gateway_clients offset 1h) unless max by (cluster, gateway) (pgquorum_gateway_clients)`, "1m", false,
		"Gateway {{ $labels.gateway }} was connected an hour ago, and no longer is.", "Restart it. If it was removed, the alert clears within an hour.",
		"gateway_gone",
	},
	{
		"GatewayRefuses", `max by (cluster, gateway, reason) (rate(pgquorum_gateway_refused_total[5m])) > 0`, "10m", false,
		"Gateway {{ $labels.gateway }} keeps rejecting clients: {{ $labels.reason }}.", "`pgquorum status` shows the counts, and the gateway's log the addresses.",
		"clients_refused",
	},
}

// TestAlerts writes the rules for Prometheus.
func TestAlerts(t *testing.T) {
	var b strings.Builder
	b.WriteString("# Alerts for Prometheus; docs/reference/metrics.md has them as a table. Generated from api/alerts_test.go; do not edit:\n" +
		"# go test ./api -run TestAlerts -rewrite\ngroups:\n  - name: pgquorum\n    rules:\n")
	for _, a := range alerts {
		severity := "warning"
		if a.urgent {
			severity = "critical"
		}
		fmt.Fprintf(&b, "      - alert: Pgquorum%s\n        expr: %s\n        for: %s\n        labels: {severity: %s}\n        annotations:\n          summary: %q\n          description: %q\n          runbook: docs/guides/troubleshooting.md#%s\n",
			a.name, a.condition, a.lasts, severity, a.means, a.do, a.runbook)
	}
	golden(t, "../compose/monitoring/alerts.yml", b.String())
}
