# Untested on a real Nomad cluster. The tests beside it check it against the types of Nomad's API, and run its tasks in Docker.
#
# Three nodes on three machines, and two gateways. Before you run the job (Nomad 1.10 or newer):
#
#   1. Write the hostnames and addresses of the three machines into the next lines, and the hostnames into pgquorum.volume.hcl.
#   2. Run `nomad volume create pgquorum.volume.hcl` three times. The job runs a node where such a volume is.
#   3. Allow a stop to take two minutes: max_kill_timeout = "2m" in the configuration of the clients.
#   4. Write the address of your bucket, and the ID of its access key, into the next lines (docs/guides/backup.md).
#   5. nomad var put nomad/jobs/pgquorum password=... secret=... gateway_key=... backup_key=... s3_secret=...
#      The first three come from `openssl rand -hex 24`, and backup_key from `age-keygen`. Keep a copy of that key elsewhere:
#      nothing can be restored without it.
#
# Applications connect to a host that runs a gateway: port 6432 routes to the primary, port 6433 to a standby.

locals {
  nodes     = "pg1,pg2,pg3"
  addresses = ["pg1:10.0.0.1", "pg2:10.0.0.2", "pg3:10.0.0.3"]
  image     = "registry.example/pgquorum:18"
  backup    = "s3://BUCKET/PREFIX?endpoint=HOST"
  s3_key_id = "KEY_ID"
}

job "pgquorum" {
  # One group for all nodes: Nomad updates a job's groups concurrently, but rolls through a group's allocations.
  group "pg" {
    count          = 3
    shutdown_delay = "5s" # between leaving the service catalog and the stop signal

    constraint {
      operator = "distinct_hosts"
      value    = "true"
    }

    volume "data" {
      type            = "host"
      source          = "pgquorum"
      access_mode     = "single-node-single-writer" # as the volume was made: Nomad compares them
      attachment_mode = "file-system"
    }

    # Host networking. The node's name is the host's name.
    network {
      mode = "host"
      port "postgres" { static = 5432 }
      port "raft" { static = 7432 }
      port "api" { static = 8008 }
    }

    # The next node is updated once this one serves or streams again. If it needs a clone first, that may take hours.
    update {
      max_parallel      = 1
      health_check      = "checks"
      min_healthy_time  = "15s"
      healthy_deadline  = "12h"
      progress_deadline = "13h"
      auto_revert       = false
    }

    restart {
      attempts = 10
      interval = "5m"
      delay    = "5s"
      mode     = "delay"
    }

    # An unreachable host keeps its allocation, because the node's volume is there.
    disconnect {
      lost_after = "72h"
      replace    = false
      reconcile  = "keep_original"
    }

    service {
      name     = "pgquorum"
      port     = "postgres"
      provider = "nomad"
      check {
        type     = "http"
        port     = "api"
        path     = "/readiness"
        interval = "5s"
        timeout  = "2s"
      }
    }

    task "node" {
      driver       = "docker"
      kill_timeout = "2m"
      config {
        image        = local.image
        network_mode = "host"
        extra_hosts  = local.addresses
        shm_size     = 268435456
        cap_drop     = ["all"]
        cap_add      = ["chown", "dac_override", "fowner", "setgid", "setuid"]
      }
      volume_mount {
        volume      = "data"
        destination = "/var/lib/postgresql"
      }
      env {
        PGQUORUM_PEERS            = local.nodes
        POSTGRES_PASSWORD_FILE    = "${NOMAD_SECRETS_DIR}/password"
        PGQUORUM_SECRET_FILE      = "${NOMAD_SECRETS_DIR}/secret"
        PGQUORUM_GATEWAY_KEY_FILE = "${NOMAD_SECRETS_DIR}/gateway_key"
        PGQUORUM_GATEWAY_HBA      = "on"
        PGQUORUM_GATEWAY_MAX_LAG  = "30s"
        PGQUORUM_GATEWAY_SPARES   = "on"
        PGQUORUM_STANDBY_FEEDBACK = "on"
        PGQUORUM_STOP_GUARD       = "90s" # a stop waits until the other nodes are in sync

        PGQUORUM_BACKUP            = local.backup
        PGQUORUM_BACKUP_SCHEDULE   = "change"
        PGQUORUM_BACKUP_KEY_FILE   = "${NOMAD_SECRETS_DIR}/backup_key"
        AWS_ACCESS_KEY_ID          = local.s3_key_id
        AWS_SECRET_ACCESS_KEY_FILE = "${NOMAD_SECRETS_DIR}/s3_secret"
      }
      # "noop": a new value must not restart all nodes at once.
      template {
        data        = "{{ with nomadVar \"nomad/jobs/pgquorum\" }}{{ .password }}{{ end }}"
        destination = "secrets/password"
        perms       = "0400"
        change_mode = "noop"
      }
      template {
        data        = "{{ with nomadVar \"nomad/jobs/pgquorum\" }}{{ .secret }}{{ end }}"
        destination = "secrets/secret"
        perms       = "0400"
        change_mode = "noop"
      }
      template {
        data        = "{{ with nomadVar \"nomad/jobs/pgquorum\" }}{{ .gateway_key }}{{ end }}"
        destination = "secrets/gateway_key"
        perms       = "0400"
        change_mode = "noop"
      }
      template {
        data        = "{{ with nomadVar \"nomad/jobs/pgquorum\" }}{{ .backup_key }}{{ end }}"
        destination = "secrets/backup_key"
        perms       = "0400"
        change_mode = "noop"
      }
      template {
        data        = "{{ with nomadVar \"nomad/jobs/pgquorum\" }}{{ .s3_secret }}{{ end }}"
        destination = "secrets/s3_secret"
        perms       = "0400"
        change_mode = "noop"
      }
      resources {
        cpu    = 1000
        memory = 2048
      }
    }
  }

  group "db" {
    count          = 2
    shutdown_delay = "5s"

    constraint {
      operator = "distinct_hosts"
      value    = "true"
    }

    network {
      port "primary" {
        static = 6432
        to     = 5432
      }
      port "standby" {
        static = 6433
        to     = 5433
      }
    }

    service {
      name     = "db"
      port     = "primary"
      provider = "nomad"
      check {
        type     = "tcp"
        interval = "5s"
        timeout  = "2s"
      }
    }

    task "gateway" {
      driver       = "docker"
      kill_timeout = "15s" # open transactions get 8 s to finish; Nomad's default is 5 s
      config {
        image       = local.image
        hostname    = "db-${attr.unique.hostname}" # its name in `pgquorum status`
        command     = "pgquorum"
        args        = ["gateway"]
        ports       = ["primary", "standby"]
        extra_hosts = local.addresses
        cap_drop    = ["all"]
        cap_add     = ["dac_override", "setgid", "setuid"]
      }
      env {
        PGQUORUM_PEERS            = local.nodes
        PGQUORUM_GATEWAY_KEY_FILE = "${NOMAD_SECRETS_DIR}/gateway_key"
        PGQUORUM_GATEWAY_HBA      = "on"
        PGQUORUM_GATEWAY_MAX_LAG  = "30s"
        PGQUORUM_GATEWAY_SPARES   = "on"
      }
      template {
        data        = "{{ with nomadVar \"nomad/jobs/pgquorum\" }}{{ .gateway_key }}{{ end }}"
        destination = "secrets/gateway_key"
        perms       = "0400"
        change_mode = "noop" # the gateway reads a new key by itself
      }
      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
