# Alerts for Prometheus; docs/metrics.md has them as a table. Generated from api/metricsdoc_test.go; do not edit:
# go test ./api -run TestAlerts -rewrite
groups:
  - name: pgquorum
    rules:
      - alert: PgquorumNoPrimary
        expr: max by (cluster) (pgquorum_serving or 0 * up{job="pgquorum"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Nobody takes writes."
          description: "`pgquorum status` on any node says why, and what to do."
          runbook: docs/runbook.md#pgquorumnoprimary
      - alert: PgquorumCommitsWait
        expr: max by (cluster) (pgquorum_commit_stuck_seconds) > 10
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "Commits do not return."
          description: "`pgquorum status` says which standby is missing. Start it again."
          runbook: docs/runbook.md#pgquorumcommitswait
      - alert: PgquorumOneCopy
        expr: max by (cluster) (pgquorum_one_copy) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The last commits may be on one disk only."
          description: "Start the other node with data again, or replace it."
          runbook: docs/runbook.md#pgquorumonecopy
      - alert: PgquorumCommitsMayBeLost
        expr: time() - max by (cluster) (pgquorum_last_loss_timestamp_seconds) < 86400
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "In the last 24 hours a primary began that may lack acknowledged commits."
          description: "`pgquorum explain` says how that came. `pgquorum discarded` says what was found since. The volumes of other nodes may still have more."
          runbook: docs/runbook.md#pgquorumcommitsmaybelost
      - alert: PgquorumNodeMissing
        expr: up{job="pgquorum"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The node {{ $labels.instance }} does not answer."
          description: "Start its container. If its machine is lost, start it on another one, with an empty volume."
          runbook: docs/runbook.md#pgquorumnodemissing
      - alert: PgquorumNotRedundant
        expr: max by (cluster) (pgquorum_redundant) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The next failure may stop the service."
          description: "`pgquorum status` says which node is missing, and why."
          runbook: docs/runbook.md#pgquorumnotredundant
      - alert: PgquorumNodeInTrouble
        expr: pgquorum_trouble == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The node {{ $labels.instance }} needs an operator."
          description: "`pgquorum status` says what for."
          runbook: docs/runbook.md#pgquorumnodeintrouble
      - alert: PgquorumStandbyBehind
        expr: max by (cluster, peer) (pgquorum_replication_lag_bytes) > 256e6
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is more than 256 MB behind the primary."
          description: "See whether its disk or network is slower than the primary's."
          runbook: docs/runbook.md#pgquorumstandbybehind
      - alert: PgquorumReplayBehind
        expr: pgquorum_wal_position_bytes - (pgquorum_replay_position_bytes > 0) > 256e6
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has more than 256 MB that it has not replayed."
          description: "Its readers see old data, and a failover to it takes longer."
          runbook: docs/runbook.md#pgquorumreplaybehind
      - alert: PgquorumNodeAway
        expr: max by (cluster, peer) (pgquorum_wal_kept_bytes) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is away, and the primary keeps WAL for it."
          description: "Start it again soon: if it comes back too late, it is cloned. If it is gone for good, replace it."
          runbook: docs/runbook.md#pgquorumnodeaway
      - alert: PgquorumDiskAlmostFull
        expr: pgquorum_wal_disk_free_bytes < 1e9 and pgquorum_wal_position_bytes > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The node {{ $labels.instance }} has less than 1 GB of disk for its WAL."
          description: "Make room: a larger volume, or less data. If a replication slot that nobody reads is the cause, `pgquorum status` names it."
          runbook: docs/runbook.md#pgquorumdiskalmostfull
      - alert: PgquorumWritesRefused
        expr: max by (cluster) (pgquorum_writes_refused) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The primary takes no writes."
          description: "`pgquorum status` says why: mostly a disk is nearly full."
          runbook: docs/runbook.md#pgquorumwritesrefused
      - alert: PgquorumBackupsStopped
        expr: max by (cluster) (pgquorum_backup_expected) == 1 unless max by (cluster) (pgquorum_backup_behind_seconds) < 300
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "New commits do not reach the backups."
          description: "`pgquorum status` says why. If backups are to be off, set PGQUORUM_BACKUP=off on all nodes."
          runbook: docs/runbook.md#pgquorumbackupsstopped
      - alert: PgquorumBaseBackupOld
        expr: time() - max by (cluster) (pgquorum_backup_last_timestamp_seconds) > 36 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "There is no base backup of the last 36 hours."
          description: "`pgquorum backup --wait` makes one, or says why it cannot."
          runbook: docs/runbook.md#pgquorumbasebackupold
      - alert: PgquorumTrialRestoreOverdue
        expr: max by (cluster) (pgquorum_backup_trial_overdue) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The last trial restore has failed, or there was none for 9 days."
          description: "`pgquorum status` says why. `pgquorum backup --wait` tries again."
          runbook: docs/runbook.md#pgquorumtrialrestoreoverdue
      - alert: PgquorumPaused
        expr: max by (cluster) (pgquorum_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Automatic failover is off."
          description: "`pgquorum resume` switches it on."
          runbook: docs/runbook.md#pgquorumpaused
      - alert: PgquorumGatewayWithoutServer
        expr: max by (cluster, gateway) (pgquorum_gateway_waiting) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Clients of the gateway {{ $labels.gateway }} get no server."
          description: "If a primary serves, the gateway does not reach port 5432 of that node: look at the network."
          runbook: docs/runbook.md#pgquorumgatewaywithoutserver
      - alert: PgquorumGatewayGone
        expr: max by (cluster, gateway) (pgquorum_gateway_clients offset 1h) unless max by (cluster, gateway) (pgquorum_gateway_clients)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.gateway }} was there an hour ago, and no node hears from it."
          description: "Start it again. If it was removed, this ends within the hour."
          runbook: docs/runbook.md#pgquorumgatewaygone
      - alert: PgquorumGatewayRefuses
        expr: max by (cluster, gateway, reason) (rate(pgquorum_gateway_refused_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.gateway }} goes on refusing clients: {{ $labels.reason }}."
          description: "`pgquorum status` has the numbers, and the log of the gateway the addresses."
          runbook: docs/runbook.md#pgquorumgatewayrefuses
