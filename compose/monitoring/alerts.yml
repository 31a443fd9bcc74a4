# Alerts for Prometheus; docs/reference/metrics.md has them as a table. Generated from api/alerts_test.go; do not edit:
# go test ./api -run TestAlerts -rewrite
groups:
  - name: pgquorum
    rules:
      - alert: PgquorumNoPrimary
        expr: max by (cluster) (pgquorum_serving or 0 * up{job="pgquorum"}) == 0 unless on (cluster) pgquorum_following * pgquorum_streaming == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No primary accepts writes."
          description: "Run `pgquorum status` on any node for the cause and the fix."
          runbook: docs/guides/troubleshooting.md#writes-have-stopped
      - alert: PgquorumCommitsWait
        expr: max by (cluster) (pgquorum_commit_stuck_seconds) > 10
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "Commits are stalled waiting for synchronous replication."
          description: "`pgquorum status` shows which standby is missing. Restart it."
          runbook: docs/guides/troubleshooting.md#commits-wait
      - alert: PgquorumOneCopy
        expr: max by (cluster) (pgquorum_one_copy) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The last commits may be on one disk only."
          description: "Restart or replace the other data node."
          runbook: docs/guides/troubleshooting.md#one_copy
      - alert: PgquorumCommitsMayBeLost
        expr: time() - max by (cluster) (pgquorum_last_loss_timestamp_seconds) < 86400
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "A promotion in the last 24 hours may have lost acknowledged commits."
          description: "`pgquorum explain` shows the cause, and `pgquorum discarded` the transactions found so far. Other nodes' volumes may hold more."
          runbook: docs/guides/troubleshooting.md#recover-discarded-transactions
      - alert: PgquorumAcknowledgementForged
        expr: increase(pgquorum_forged_acknowledgements_total[1d]) > 0
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "In the last 24 hours, commits on {{ $labels.instance }} stopped waiting for standbys."
          description: "A role with REPLICATION has forged an acknowledgement. Revoke that attribute."
          runbook: docs/guides/troubleshooting.md#acknowledgement_forged
      - alert: PgquorumNodeMissing
        expr: up{job="pgquorum"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} is unreachable."
          description: "Start its container. If its machine is lost, start it on another one, with an empty volume."
          runbook: docs/guides/troubleshooting.md#a-node-is-missing-or-behind
      - alert: PgquorumNotRedundant
        expr: max by (cluster) (pgquorum_redundant) == 0 unless on (cluster) pgquorum_following * pgquorum_streaming == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The next node failure may cause an outage."
          description: "`pgquorum status` shows which node is missing, and why."
          runbook: docs/guides/troubleshooting.md#a-node-is-missing-or-behind
      - alert: PgquorumNodeInTrouble
        expr: pgquorum_trouble == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} needs an operator."
          description: "`pgquorum status` shows the problem."
          runbook: docs/guides/troubleshooting.md#problem-codes
      - alert: PgquorumConfigUnusable
        expr: pgquorum_config_held + pgquorum_config_invalid > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Postgres does not start on {{ $labels.instance }} with the current configuration."
          description: "`pgquorum status` shows the error. Correct the value, or run `pgquorum config rollback`."
          runbook: docs/guides/troubleshooting.md#config_invalid
      - alert: PgquorumStandbyBehind
        expr: max by (cluster, peer) (pgquorum_replication_lag_bytes) > 256e6
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is more than 256 MB behind the primary."
          description: "Check whether its disk or network is slower than the primary's."
          runbook: docs/guides/troubleshooting.md#a-node-is-missing-or-behind
      - alert: PgquorumReplayBehind
        expr: pgquorum_wal_position_bytes - (pgquorum_replay_position_bytes > 0) > 256e6
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has more than 256 MB of WAL to replay."
          description: "Its readers see stale data, and a failover to it takes longer."
          runbook: docs/guides/troubleshooting.md#a-node-is-missing-or-behind
      - alert: PgquorumNodeAway
        expr: max by (cluster, peer) (pgquorum_wal_kept_bytes) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is absent, and the primary retains WAL for it."
          description: "Restart it soon, or it will have to be cloned. If it is gone for good, replace it."
          runbook: docs/guides/troubleshooting.md#a-node-is-missing-or-behind
      - alert: PgquorumDiskAlmostFull
        expr: pgquorum_wal_disk_free_bytes < 1e9 and pgquorum_wal_position_bytes > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }} has less than 1 GB of free space for WAL."
          description: "Enlarge the volume or delete data. If an inactive replication slot is the cause, `pgquorum status` names it."
          runbook: docs/guides/troubleshooting.md#disk-space
      - alert: PgquorumDiskLow
        expr: pgquorum_disk_low == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} is running out of disk space or inodes."
          description: "`pgquorum status` shows what is left."
          runbook: docs/guides/troubleshooting.md#disk-space
      - alert: PgquorumNoSpaceForClone
        expr: pgquorum_clone_space_missing_bytes > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A clone would not fit beside the data of {{ $labels.instance }}."
          description: "Enlarge the volume."
          runbook: docs/guides/troubleshooting.md#free-space-for-a-clone
      - alert: PgquorumWraparoundAhead
        expr: max by (cluster) (pgquorum_problem{code="wraparound"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "VACUUM has fallen far behind, and transaction or multixact IDs will run out."
          description: "`pgquorum status` shows the database, and what holds it back."
          runbook: docs/guides/troubleshooting.md#transaction-ids-run-out
      - alert: PgquorumWraparoundNear
        expr: max by (cluster) (pgquorum_problem{code="wraparound", severity!="warning"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Postgres will refuse writes for lack of transaction or multixact IDs, or already does."
          description: "`pgquorum status` shows the database, and what holds it back."
          runbook: docs/guides/troubleshooting.md#transaction-ids-run-out
      - alert: PgquorumWritesRefused
        expr: max by (cluster) (pgquorum_writes_refused) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The primary is read-only."
          description: "`pgquorum status` shows why, usually a nearly full disk."
          runbook: docs/guides/troubleshooting.md#read_only
      - alert: PgquorumBackupsStopped
        expr: max by (cluster) (pgquorum_backup_expected) == 1 unless max by (cluster) (pgquorum_backup_behind_seconds) < 300
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "WAL archiving has stopped."
          description: "`pgquorum status` shows why. To turn backups off, set PGQUORUM_BACKUP=off on all nodes."
          runbook: docs/guides/troubleshooting.md#backup_behind
      - alert: PgquorumBaseBackupOld
        expr: time() - max by (cluster) (pgquorum_backup_last_timestamp_seconds) > 36 * 3600 unless time() < max by (cluster) (pgquorum_backup_last_timestamp_seconds + pgquorum_backup_max_age_seconds)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A base backup is more than 12 hours overdue."
          description: "`pgquorum backup --wait` takes one, or reports why it cannot."
          runbook: docs/guides/troubleshooting.md#backup_old
      - alert: PgquorumTrialRestoreOverdue
        expr: max by (cluster) (pgquorum_backup_trial_overdue) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The last restore test failed, or the next is overdue."
          description: "`pgquorum status` shows why. `pgquorum backup --wait` tries again."
          runbook: docs/guides/troubleshooting.md#backup_untested
      - alert: PgquorumPaused
        expr: max by (cluster) (pgquorum_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Automatic failover is paused."
          description: "Run `pgquorum resume`."
          runbook: docs/guides/troubleshooting.md#paused
      - alert: PgquorumGatewayWithoutServer
        expr: max by (cluster, gateway) (pgquorum_gateway_waiting) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Clients of the gateway {{ $labels.gateway }} get no server."
          description: "If there is a primary, the gateway cannot reach its port 5432: check the network."
          runbook: docs/guides/troubleshooting.md#clients_refused
      - alert: PgquorumGatewayGone
        expr: max by (cluster, gateway) (pgquorum_gateway_clients offset 1h) unless max by (cluster, gateway) (pgquorum_gateway_clients)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Gateway {{ $labels.gateway }} was connected an hour ago, and no longer is."
          description: "Restart it. If it was removed, the alert clears within an hour."
          runbook: docs/guides/troubleshooting.md#gateway_gone
      - alert: PgquorumGatewayRefuses
        expr: max by (cluster, gateway, reason) (rate(pgquorum_gateway_refused_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Gateway {{ $labels.gateway }} keeps rejecting clients: {{ $labels.reason }}."
          description: "`pgquorum status` shows the counts, and the gateway's log the addresses."
          runbook: docs/guides/troubleshooting.md#clients_refused
