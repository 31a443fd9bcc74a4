# The volume of one node. Each `nomad volume create pgquorum.volume.hcl` makes it on a machine that has none yet.
# `nomad volume delete` deletes that node's data.

type      = "host"
name      = "pgquorum"
plugin_id = "mkdir" # a directory below the client's host_volumes_dir, for root alone; the node gives it to PostgreSQL

capability {
  access_mode     = "single-node-single-writer"
  attachment_mode = "file-system"
}

constraint {
  attribute = "${attr.unique.hostname}"
  operator  = "set_contains_any"
  value     = "pg1,pg2,pg3" # as `nodes` in the job
}
