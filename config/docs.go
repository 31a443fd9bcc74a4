// SPDX-License-Identifier: Apache-2.0

package config

import (
	"reflect"
	"strings"

	"github.com/pgquorum/pgquorum/guc"
)

// In these strings, ' stands for a backquote.
const docsHead = `# Configuration

pgquorum is configured by environment variables. A cluster needs 'POSTGRES_PASSWORD', 'PGQUORUM_PEERS' and 'PGQUORUM_SECRET'.

Without 'PGQUORUM_PEERS' the container is a standalone server. It ignores the first table, except 'PGQUORUM_ENTRYPOINT' and
'PGQUORUM_PRESTART', passes the second on unchanged, and refuses to start if 'PGQUORUM_SECRET' is set.

- Scope **C** (cluster): use the same value on every node. Scope **N**: per node. 'PGQUORUM_CLUSTER', 'PGQUORUM_DURABILITY',
  'PGQUORUM_FAILOVER', 'PGQUORUM_FAST_FAILOVER' and 'PGQUORUM_MAX_LAG' are read at bootstrap only.
- Boolean: '1 0 true false yes no on off'. Duration: '500ms', '10s', '2m', '14d', or seconds. Size: '512kB', '16MB', '1GB'.
  List: separated by commas, semicolons or spaces. Empty means unset.
- 'NAME_FILE' reads a value from a UTF-8 or UTF-16 file, except where noted. Setting both is an error.
- Surrounding whitespace, quotes and a byte order mark are stripped, unless they belong to an existing path. 'POSTGRES_PASSWORD' keeps them,
  as in the official image, with a warning.
- Keywords, units and host names are case-insensitive, and '#' after them begins a comment. An unexpanded '${NAME:-default}' yields its default.
- An unknown 'PGQUORUM_' variable is an error. All errors are reported together, with exit code 78.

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

A bind-mounted directory may have any owner and mode. A node creates its directories inside, and chowns it to the postgres user if that user cannot enter it.

## Settings of Postgres

Write them into the compose file, below 'x-node' ([three machines](machines.md): below 'pg', in each copy of the file):

'''yaml
  command: ["postgres", "-c", "max_connections=300", "-c", "shared_buffers=1GB"]
'''

Then do a [rolling restart](updates.md#a-new-image). **'ALTER SYSTEM', and files in the data directory, change
only one node**: after a failover, another value applies. 'pgquorum doctor' names all such settings, and 'pgquorum status' those of 'ALTER SYSTEM'.
**Change 'pg_hba.conf' on every node, too.** 'pgquorum doctor' compares the one in the data directory. A new node gets these files from the node that it clones.

A rewind, clone, restore or upgrade replaces only the database. Whatever else is in the data directory stays in use: configuration files, keys, logs, mounts and symbolic links.
Only 'pgquorum upgrade --undo' brings back the configuration files of the older version. 'initdb' needs an empty directory, so add mounts there after the first start of the cluster.

A cluster has other defaults than Postgres for a few settings. Your own values take precedence. Clients notice 'authentication_timeout=5s',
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
in a rolling restart.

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
			doc += " No `_FILE`."
		}
		b.WriteString("| `" + v.name + "` | " + v.kind + " | " + def + " | " + v.scope + " | " + doc + " |\n")
	}
}
