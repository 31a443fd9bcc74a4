// SPDX-License-Identifier: Apache-2.0

package config

import (
	"reflect"
	"strings"

	"github.com/pgquorum/pgquorum/guc"
)

// The texts have ' where the page has a backquote.
const docsHead = `# Configuration

Everything is set by environment variables. A cluster needs three of them, with the same values on every node:
'POSTGRES_PASSWORD', 'PGQUORUM_PEERS' and 'PGQUORUM_SECRET'. Everything else has a default that you can leave alone.

Without 'PGQUORUM_PEERS' a container is an ordinary single Postgres. Then the variables of the first table have no effect,
except 'PGQUORUM_ENTRYPOINT' and 'PGQUORUM_PRESTART'. If 'PGQUORUM_SECRET' is set and 'PGQUORUM_PEERS' is not, the container does not start, because
you probably wanted a cluster.

- An empty value counts as not set.
- Each variable can be read from a file, in UTF-8 or UTF-16: set 'NAME_FILE' to its path. It is an error to set both. The table marks the exceptions.
- Blanks, line ends, a byte order mark and quotes around a value are dropped, unless they are in the name of a path that exists. In keywords, units and host
  names, letter case does not count, and '#' begins a comment. An unexpanded '${NAME:-default}' is its default.
- 'POSTGRES_PASSWORD' is read as the official image reads it: quotes, blanks and a byte order mark are a part of it, and a node warns of them.
  A single server passes all variables of the second table on as they are.
- Boolean: '1 0 true false yes no on off'. Duration: '500ms', '10s', '2m', '14d'; a number alone is seconds. Size: '512kB', '16MB',
  '1GB', as in Postgres. List: separated by commas, semicolons or spaces.
- A name that begins with 'PGQUORUM_' and is not in the table is an error. All errors are reported together, and the container
  ends with code 78.
- Scope **C** belongs to the cluster: give every node the same value. 'PGQUORUM_CLUSTER', 'PGQUORUM_DURABILITY', 'PGQUORUM_FAILOVER',
  'PGQUORUM_FAST_FAILOVER' and 'PGQUORUM_MAX_LAG' count when the cluster is formed, the others whenever the nodes start. Scope **N** belongs to one node.

`

const docsArgs = `
## Names of nodes

| Entries of 'PGQUORUM_PEERS' | Names of the nodes | Rule |
|---|---|---|
| 'pg1.example.com', 'Shop_DB_2' | 'pg1', 'shop-db-2' | the host up to its first dot, in lower case, with dashes for underscores |
| 'db.site1', 'db.site2' | 'db-site1', 'db-site2' | the whole host, if two begin alike |
| '192.0.2.1' | '192-0-2-1' | the address |
| 'east=db.site1:7000' | 'east' | the name that you give |

Nodes and gateways must arrive at the same names. If a change of the list would rename a member, write its name before its host.
## Directories of the host

A directory in place of a volume may have any owner and mode. A node makes its own directories in it. If Postgres' user cannot enter it, he becomes its owner.

## Settings of Postgres

Write them into the compose file, below 'x-node' ([three machines](machines.md): below 'pg', in each copy of the file):

'''yaml
  command: ["postgres", "-c", "max_connections=300", "-c", "shared_buffers=1GB"]
'''

Then start [one node after the other](updates.md#a-new-image) with it. **'ALTER SYSTEM', and files in the data directory, change
only one node**: after a failover, another value counts. 'pgquorum doctor' names all such settings, and 'pgquorum status' those of 'ALTER SYSTEM'.
**Change 'pg_hba.conf' on every node, too.** 'pgquorum doctor' compares the one in the data directory. A new node gets these files from the node that it copies.

A rewind, clone, restore or upgrade replaces only the database. Whatever else is in the data directory stays in use: configuration files, keys, logs, mounts and symbolic links.
Only 'pgquorum upgrade --undo' brings back the configuration files of the older version. 'initdb' needs an empty directory, so add mounts there after the first start of the cluster.

A cluster has other defaults than Postgres for a few settings. Your own values win. Clients notice 'authentication_timeout=5s',
'tcp_user_timeout=2min', 'tcp_keepalives_idle=10' and 'superuser_reserved_connections=5'.

Some settings decide how failover works. In files and by ALTER SYSTEM, most of them are overridden. A member of a cluster does not start if they are on its command line:

`

const docsEnd = `
A cluster cannot work with the following values. Wherever they were set, a node overrides them when it starts Postgres, and logs a warning:

| Setting | Value | Becomes |
|---|---|---|
| 'max_wal_senders', 'max_replication_slots' | below 10 | 14 |
| 'max_connections' | below 10 | 10 |
| 'wal_sender_timeout', 'wal_receiver_timeout' | 1 to 499 ms | 5 s |
| 'pre_auth_delay', 'post_auth_delay', 'db_user_namespace' | on | off |
| 'ssl_max_protocol_version' | below TLSv1.2 | TLSv1.2 |
| 'unix_socket_directories' | without an absolute path in front | one is moved there, or pgquorum's private directory is added |
| 'unix_socket_permissions' | the owner may not write | the owner may |
A lower 'max_connections', 'max_worker_processes', 'max_prepared_transactions' or 'max_locks_per_transaction' than before has no effect
as long as the nodes are restarted one after the other.

<!-- Generated from config/ and guc/; do not edit: go test ./config -run TestDocs -rewrite -->
`

// Docs is the text of docs/configuration.md.
func Docs() string {
	var b strings.Builder
	b.WriteString(strings.ReplaceAll(docsHead, "'", "`"))
	writeVariableTable(&b, "## Variables of pgquorum", variablesOf(reflect.TypeFor[Config]()))
	writeVariableTable(&b, "\n## Variables of the base image that pgquorum reads too", variablesOf(reflect.TypeFor[Postgres]()))
	b.WriteString(strings.ReplaceAll(docsArgs, "'", "`"))
	b.WriteString("| Setting | Refused | What to do |\n|---|---|---|\n")
	for _, m := range guc.Table {
		when := "always"
		if m.Allow != nil {
			when = "values that break replication"
		}
		b.WriteString("| `" + m.Name + "` | " + when + " | " + m.Fix + " |\n")
	}
	b.WriteString(strings.ReplaceAll(docsEnd, "'", "`"))
	return b.String()
}

func writeVariableTable(b *strings.Builder, head string, list []variable) {
	b.WriteString(head + "\n\n| Variable | Value | Default | Scope | Meaning |\n|---|---|---|---|---|\n")
	for _, v := range list {
		def, doc := "", v.doc
		if v.def != "" {
			def = "`" + v.def + "`"
		}
		if !v.allowsFile {
			doc += " It cannot be read from a file."
		}
		b.WriteString("| `" + v.name + "` | " + v.kind + " | " + def + " | " + v.scope + " | " + doc + " |\n")
	}
}
