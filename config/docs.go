// SPDX-License-Identifier: Apache-2.0

package config

import (
	"cmp"
	"reflect"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// The reference page of the configuration is generated, so that it cannot differ from the code. Its prose is here, and
// its tables come from the tags of Config and from guc.Table.

// In these strings, ' stands for a backquote.
const docsHead = `# Configuration

pgquorum is configured by environment variables. A cluster needs 'POSTGRES_PASSWORD', 'PGQUORUM_PEERS' and
'PGQUORUM_SECRET'. Without 'PGQUORUM_PEERS' the container is a [single server](single-server.md): it reads only
'PGQUORUM_ENTRYPOINT' and 'PGQUORUM_PRESTART' from the first table, and refuses to start if 'PGQUORUM_SECRET' is set.

## Syntax

- Booleans are '1', 'true', 'yes', 'on' or their opposites. Durations look like '500ms', '2m' or '14d' (default unit:
  seconds), and sizes like '16MB'. Lists are separated by commas, semicolons or spaces. Empty means unset.
- 'NAME_FILE' reads the value from a UTF-8 or UTF-16 file. Setting both forms is an error.
- Surrounding whitespace, quotes and byte order marks are stripped, except from existing paths and 'POSTGRES_PASSWORD'.
- Keywords, units and host names are case-insensitive, and '#' after them begins a comment. An unexpanded
  '${NAME:-default}' yields its default.
- An unknown 'PGQUORUM_' variable is an error. All errors are reported together, with exit code 78.

## Variables

Scope **C** variables need the same value on every node; scope **N** variables are per node or gateway. 'PGQUORUM_CLUSTER',
'PGQUORUM_FAILOVER', 'PGQUORUM_FAST_FAILOVER' and 'PGQUORUM_MAX_LAG' are read at bootstrap only.
`

const docsBaseImage = `
pgquorum also reads these variables of the base image:
`

const docsArgs = `
## Node names

|Entries in 'PGQUORUM_PEERS'|Names|Rule|
|---|---|---|
|'pg1.example.com', 'Shop_DB_2'|'pg1', 'shop-db-2'|First label, normalized|
|'db.site1', 'db.site2'|'db-site1', 'db-site2'|Whole host, if first labels collide|
|'192.0.2.1'|'192-0-2-1'|Address|
|'east=db.site1:7000'|'east'|Explicit name|

Nodes and gateways must derive the same names. If editing the list would rename a member, name it explicitly.

## Data directory

A bind mount may have any owner and mode; the node chowns it if the 'postgres' user cannot enter it. 'initdb' needs an
empty data directory, so add mounts inside it after bootstrap.

A rewind, a clone, an upgrade or 'pgquorum restore' keeps the configuration files, keys, logs, mounts and symbolic links in the data
directory. Only 'pgquorum upgrade --undo' brings back older configuration files. A new node copies its configuration
files from the node that it clones.

## PostgreSQL settings

'ALTER SYSTEM' and edits of 'pg_hba.conf' on the primary [configure the whole cluster](../guides/configure.md).

A cluster changes a few defaults, which you may override. Clients notice 'authentication_timeout=5s',
'tcp_user_timeout=2min', 'tcp_keepalives_idle=10' and 'superuser_reserved_connections=5'.

### Managed settings

Failover depends on these settings. A node refuses to start with them on its command line, and overrides most of them
in files and 'ALTER SYSTEM'.
`

const docsEnd = `
A 'port' that equals the raft, API or gateway port is also refused, wherever it is set.

### Overridden values

A cluster cannot work with these values. A node overrides them when it starts PostgreSQL, and logs a warning.

|Setting|Value|Becomes|
|---|---|---|
|'max_wal_senders', 'max_replication_slots'|below 10|14|
|'max_connections'|below 10|10|
|'wal_sender_timeout', 'wal_receiver_timeout', 'transaction_timeout'|1 to 499 ms|5 s|
|'pre_auth_delay', 'post_auth_delay'|above 0|0|
|'db_user_namespace'|on|off|
|'ssl_max_protocol_version'|below TLSv1.2|TLSv1.2|
|'unix_socket_directories'|first entry not absolute|an absolute path comes first|
|'unix_socket_permissions'|not writable by the owner|writable|

For the replication role, 'session_preload_libraries' and 'transaction_timeout' are disabled, because they could break a
clone or rewind.

<!-- Edit config/docs.go, not this page: go test ./config -run TestDocs -rewrite -->
`

// The marks around a table that comes from the code.
const (
	generatedBegin = "\n<!-- generated -->\n\n"
	generatedEnd   = "\n<!-- /generated -->\n"
)

// Docs is the text of docs/reference/configuration.md.
func Docs() string {
	var b strings.Builder
	b.WriteString(strings.ReplaceAll(docsHead, "'", "`"))
	writeVariableTable(&b, variablesOf(reflect.TypeFor[Config]()))
	b.WriteString(docsBaseImage)
	writeVariableTable(&b, variablesOf(reflect.TypeFor[Postgres]()))
	b.WriteString(strings.ReplaceAll(docsArgs, "'", "`"))
	b.WriteString(generatedBegin + "| Setting | Refused | What to do |\n|---|---|---|\n")
	for _, m := range guc.Table {
		b.WriteString("| `" + m.Name + "` | " + cmp.Or(m.Refused, "always") + " | " + m.Fix + " |\n")
	}
	b.WriteString(generatedEnd + strings.ReplaceAll(docsEnd, "'", "`"))
	return b.String()
}

func writeVariableTable(b *strings.Builder, list []variable) {
	b.WriteString(generatedBegin + "| Variable | Value | Default | Scope | Meaning |\n|---|---|---|---|---|\n")
	for _, v := range list {
		def, doc := "", `<a id="`+strings.ToLower(v.name)+`"></a>`+v.doc
		if v.def != "" {
			def = "`" + v.def + "`"
		}
		if !v.allowsFile {
			doc += " No `_FILE`."
		}
		b.WriteString("| `" + v.name + "` | " + v.kind + " | " + def + " | " + v.scope + " | " + doc + " |\n")
	}
	b.WriteString(generatedEnd)
}
