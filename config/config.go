// SPDX-License-Identifier: Apache-2.0

package config

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Config is a node's configuration. The tags are the table of variables:
//
//	env, envDefault  name and default
//	type             the format, as shown in the docs; variable.clean and RedactedEnv depend on its words
//	scope            C: the same on all nodes, seeds the cluster when it is formed; N: of this node
//	pass             which containers the compose files pass it on to: node, gateway, or both
//	file             no: the value cannot be given in a file, as NAME_FILE
//	doc              one or two sentences
type Config struct {
	Peers      List   `env:"PGQUORUM_PEERS" type:"list of [name=]host[:port]" scope:"C" doc:"All members of the cluster, this node included; setting it turns cluster mode on. All nodes need the same list at bootstrap (later: [add a node](../guides/operate.md#add-or-remove-a-node)). If an entry does not lead to its node, [learned addresses](../guides/spread.md#replace-add-or-remove-a-machine) are tried."`
	Secret     Secret `env:"PGQUORUM_SECRET" type:"secret" scope:"C" doc:"At least 32 random characters, from which the nodes derive their certificates. Anyone who knows it can join the cluster."`
	SecretAlso Secret `env:"PGQUORUM_SECRET_ALSO" type:"secret" scope:"C" doc:"A second secret with which the node links. A [rotation](../guides/security.md#rotate-secrets) does not need it."`
	GatewayKey Secret `env:"PGQUORUM_GATEWAY_KEY" type:"secret" scope:"C" doc:"Lets [gateways](../guides/connect.md) ask the nodes for the primary: at least 32 random characters, the same on nodes and gateways, and not PGQUORUM_SECRET. A node without it accepts no gateway."`
	Node       string `env:"PGQUORUM_NODE" type:"name" scope:"N" doc:"This node's name or host in PGQUORUM_PEERS. Default: the hostname."`

	Cluster        string `env:"PGQUORUM_CLUSTER" envDefault:"pgquorum" type:"name" scope:"C" doc:"The cluster name. It keeps a node from joining the wrong cluster."`
	Role           string `env:"PGQUORUM_ROLE" envDefault:"data" type:"data, witness or learner" scope:"N" doc:"data runs PostgreSQL and votes. witness only votes, and ignores PostgreSQL settings. learner is an asynchronous read replica that is never promoted. See [witnesses](../guides/spread.md#two-machines-and-a-witness) and [read replicas](../guides/layouts.md#add-a-read-replica)."`
	StateDir       string `env:"PGQUORUM_STATE_DIR" type:"path" scope:"N" doc:"Holds the node's identity and raft log. It must be on the data volume, outside PGDATA. Default: /var/lib/postgresql/pgquorum for /var/lib/postgresql/18/docker, otherwise pgquorum next to PGDATA."`
	Adopt          bool   `env:"PGQUORUM_ADOPT" envDefault:"no" type:"boolean" scope:"N" doc:"Bootstrap the cluster from data that [another image](../guides/swap.md#swap-it-in) or an older layout left on this volume. Ignored afterwards."`
	AdoptFrom      string `env:"PGQUORUM_ADOPT_FROM" type:"path" scope:"N" doc:"The PGDATA of the single server that this node replaces, on this node's volume. Its data is adopted, and returns there when you [leave](../guides/swap.md#go-back-to-a-single-server). If it is empty, a new database is created, unless PGQUORUM_ADOPT is set. The value default stands for the official image's PGDATA, whatever its version, and so does /var/lib/postgresql. A directory named * stands for the major version."`
	InPlace        bool   `env:"PGQUORUM_IN_PLACE" envDefault:"off" type:"boolean" scope:"N" file:"no" doc:"The container stays the image's [single server](../guides/swap.md), and gains backups and upgrades. It needs no peers and no secret, and has no HTTP API unless PGQUORUM_API_PORT is set. init sets it."`
	Pasted         string `env:"PGQUORUM_PASTED" type:"version" scope:"N" file:"no" doc:"Marks [a file for a manager](../guides/managers.md), in which backups need a key. init --print sets it to its version."`
	AdoptChecksums bool   `env:"PGQUORUM_ADOPT_CHECKSUMS" envDefault:"no" type:"boolean" scope:"N" doc:"[Enable data checksums](../guides/swap.md#enable-checksums) in adopted data before its first start. Ignored afterwards."`
	OriginalNode   string `env:"PGQUORUM_ORIGINAL_NODE" type:"name" scope:"C" doc:"The node that has your own data mount, in a swapped project on one host; init sets it. If that mount [is exchanged](../guides/operate.md#restore-or-exchange-the-data-mount), the nodes wait for your choice."`
	AllowEphemeral bool   `env:"PGQUORUM_ALLOW_EPHEMERAL" envDefault:"false" type:"boolean" scope:"N" doc:"For tests only: allow an empty volume that is lost with the container, along with the node's votes and data."`
	Advertise      string `env:"PGQUORUM_ADVERTISE" type:"host" scope:"N" doc:"The host at which peers reach this node. Default: its entry in PGQUORUM_PEERS."`
	AdvertisePort  int    `env:"PGQUORUM_ADVERTISE_PORT" envDefault:"0" type:"port, 0 = its own" scope:"N" doc:"The port at which other machines reach this node's PostgreSQL, if Docker publishes it under another number. Gateways on the node's own network still use the real one."`
	Machine        string `env:"PGQUORUM_MACHINE" type:"host" scope:"N" doc:"The address or name by which the status and the webhook call the machine of this node or gateway. Nothing connects to it. In a spread project, init sets it."`
	DeployScript   string `env:"PGQUORUM_DEPLOY_SCRIPT" type:"relative path" scope:"C" file:"no" doc:"The path of the deploy script in a spread project, with which the status tells you to replace a lost machine; init sets it."`
	Tunnel         bool   `env:"PGQUORUM_TUNNEL" envDefault:"off" type:"boolean" scope:"N" doc:"PostgreSQL rejects the clients that are not on the container's own networks, except standbys. Gateways elsewhere reach it through [encrypted tunnels](../guides/spread.md#what-is-open-to-the-network) to the raft port. A spread turns it on."`
	Admit          List   `env:"PGQUORUM_ADMIT" type:"list of addresses" scope:"C" doc:"IP addresses and networks whose clients PGQUORUM_TUNNEL does not reject, as for a standby cluster or a subscriber. pg_hba.conf decides about them."`
	SwarmService   string `env:"PGQUORUM_SWARM_SERVICE" type:"name" scope:"C" doc:"The nodes' service in [Swarm](../guides/layouts.md#swarm). On an overlay network, pgquorum health --rejoined passes while that service has no healthy task, so that a stopped cluster can start."`
	Listen         string `env:"PGQUORUM_LISTEN" type:"address" scope:"N" doc:"The bind address of the raft, API and gateway ports. Default: all, IPv4 and IPv6."`
	RaftPort       int    `env:"PGQUORUM_RAFT_PORT" envDefault:"7432" type:"port" scope:"C" pass:"node,gateway" doc:"The port for traffic between nodes. An entry of PGQUORUM_PEERS can override it."`
	APIPort        int    `env:"PGQUORUM_API_PORT" envDefault:"8008" type:"port, 0 = off" scope:"C" doc:"The port of the [HTTP API](api.md#http): status page, metrics, Patroni-compatible health checks and commands."`
	APIToken       Secret `env:"PGQUORUM_API_TOKEN" type:"secret" scope:"C" doc:"Authorizes [commands](api.md#commands) and key-value store access on PGQUORUM_API_PORT, over TLS; unset, both are refused. At least 32 random characters, unlike any other secret."`

	Notify      Secret `env:"PGQUORUM_NOTIFY" type:"secret URL" scope:"C" pass:"node" doc:"A webhook that gets a JSON message on failovers, and when a serious problem begins or ends."`
	NotifyAlive Secret `env:"PGQUORUM_NOTIFY_ALIVE" type:"secret URL" scope:"C" pass:"node" doc:"A URL that gets a GET request each minute while the cluster has no serious problem."`
	Tune        bool   `env:"PGQUORUM_TUNE" envDefault:"off" type:"boolean" scope:"N" doc:"Size PostgreSQL's memory defaults for the container's limit, or else for a quarter of the host's memory. At each start of PostgreSQL, work_mem follows max_connections and shared_buffers."`

	Durability      string          `env:"PGQUORUM_DURABILITY" envDefault:"quorum" type:"quorum or async" scope:"C" doc:"quorum: synchronous replication, so a failover loses no acknowledged commit. async: commits wait for no standby, and a failover may lose the latest. A [change](../guides/configure.md#change-the-durability-mode) applies once every node has restarted with it."`
	Degrade         cluster.Degrade `env:"PGQUORUM_DEGRADE" envDefault:"never" type:"never, auto, or duration, 30s to 24h" scope:"C" doc:"After commits have waited this long for the standby, the primary [continues alone](../guides/spread.md#two-machines-and-a-witness). auto, which pgquorum init sets beside a witness: as soon as both find the other node gone, and else after 30s. After a clean stop of that node it does so at once. Applies only with two data nodes, not counting learners, and while automatic failover is on."`
	CommitTimeout   OptionalTimeout `env:"PGQUORUM_COMMIT_TIMEOUT" envDefault:"never" type:"never, or duration, 5s to 24h" scope:"C" doc:"After commits have waited this long for standbys, they fail with an unknown outcome. The cluster is [read-only](../guides/troubleshooting.md#commits-wait) until enough standbys return."`
	Failover        string          `env:"PGQUORUM_FAILOVER" envDefault:"auto" type:"auto or manual" scope:"C" doc:"auto replaces a failed primary; manual waits for pgquorum switchover. After bootstrap, change it with pgquorum pause and pgquorum resume."`
	FastFailover    bool            `env:"PGQUORUM_FAST_FAILOVER" envDefault:"on" type:"boolean" scope:"C" doc:"Fail over at once when the primary's kernel has closed its connections. off: always wait for the lease to expire."`
	ReplaceSlow     bool            `env:"PGQUORUM_REPLACE_SLOW_PRIMARY" envDefault:"on" type:"boolean" scope:"N" doc:"As the primary, hand over after commits have waited for half a minute because this node's disk or network is [far slower](../guides/troubleshooting.md#a-node-is-slow) than the others'. off: only report it."`
	Priority        int             `env:"PGQUORUM_PRIORITY" envDefault:"50" type:"0 to 100" scope:"N" doc:"Among equally good candidates, the highest priority is promoted. 0: never."`
	Lease           time.Duration   `env:"PGQUORUM_LEASE" envDefault:"2s" type:"duration, 1s to 60s" scope:"C" doc:"How long a primary may serve without hearing from a majority, and roughly the longest wait before a failover. A change applies once every node has restarted with it."`
	ElectionTimeout time.Duration   `env:"PGQUORUM_ELECTION_TIMEOUT" envDefault:"500ms" type:"duration, 200ms to 60s" scope:"C" doc:"How long nodes wait for a raft heartbeat before they elect a new raft leader. At least ten times PGQUORUM_HEARTBEAT."`
	Heartbeat       time.Duration   `env:"PGQUORUM_HEARTBEAT" envDefault:"50ms" type:"duration" scope:"C" doc:"The interval between raft heartbeats, 10ms to 6s."`
	MaxLag          Size            `env:"PGQUORUM_MAX_LAG" envDefault:"16MB" type:"size" scope:"C" doc:"Limits what a failover may lose in async mode. A standby is promoted only if it is at most this far behind the last position that the primary reported; commits after that report may be lost too. The cluster waits for the old primary if no standby qualifies. It also waits if it cannot tell, because restarts have left fewer than a majority of nodes that remember the position. That wait also ends if the old primary returns with an empty volume."`

	StopTimeout      time.Duration   `env:"PGQUORUM_STOP_TIMEOUT" envDefault:"8s" type:"duration" scope:"N" doc:"The time limit of a planned stop that makes no progress, switchover included, 1s to 1h. Keep it below the container's stop grace period (Docker: 10s)."`
	Drain            time.Duration   `env:"PGQUORUM_DRAIN" envDefault:"1s" type:"duration" scope:"N" pass:"node" doc:"How long a switchover or a restart [waits for the open transactions](../guides/connect.md#planned-changes) of gateways' clients, 500ms to 2m. When a container stops, half of PGQUORUM_STOP_TIMEOUT limits values above 1s."`
	StopMode         string          `env:"PGQUORUM_STOP_MODE" envDefault:"fast" type:"fast or smart" scope:"N" doc:"fast terminates sessions at once. smart refuses new ones and first waits up to PGQUORUM_STOP_TIMEOUT. A switchover always terminates them."`
	StopGuard        time.Duration   `env:"PGQUORUM_STOP_GUARD" envDefault:"0" type:"duration, 0 = off" scope:"N" doc:"Before a planned stop, keep serving up to this long (at most 1h) until all other nodes are in sync, so that simultaneous restarts become rolling. A full shutdown waits the whole time, and the stop grace period must exceed this plus PGQUORUM_STOP_TIMEOUT."`
	Rejoin           List            `env:"PGQUORUM_REJOIN" envDefault:"rewind,clone" type:"list of rewind, clone; or manual" scope:"N" doc:"What a diverged or damaged node may do automatically. rewind: run pg_rewind. clone: take a new base backup, also after a failed rewind and to replace damaged pages. manual: neither, a damaged primary does not switch over, and a damaged Raft log stays. An empty data directory is always cloned."`
	RejoinKeep       int             `env:"PGQUORUM_REJOIN_KEEP" envDefault:"1" type:"0 to 9" scope:"N" doc:"How many data directories replaced by a clone are kept, as PGDATA.old-N, each at full size; one more if a clone was replaced before it streamed. Before a clone, the oldest are deleted down to one fewer."`
	Scrub            OptionalTimeout `env:"PGQUORUM_SCRUB" envDefault:"168h" type:"never, or duration, 1s to 8760h" scope:"N" doc:"How long after one [search for damaged pages](../guides/operate.md#find-damaged-data) the next begins. With never, one still follows a clone, a sign of damage and pgquorum verify."`
	ScrubRate        Size            `env:"PGQUORUM_SCRUB_RATE" envDefault:"16MB" type:"size, at least 1MB; 0 = unlimited" scope:"N" doc:"How much that search reads in a second. While the repair of another node waits for it, it reads eight times as much."`
	BootstrapTimeout time.Duration   `env:"PGQUORUM_BOOTSTRAP_TIMEOUT" envDefault:"0" type:"duration, 0 = for ever" scope:"N" doc:"How long to wait for the other nodes at bootstrap. The node then exits with code 75, and retries at its next start."`

	Backup      string        `env:"PGQUORUM_BACKUP" type:"address of a bucket or directory" scope:"C" pass:"node" doc:"Enables [WAL archiving and point-in-time recovery](../guides/backup.md#enable-backups): s3://BUCKET/PREFIX?endpoint=HOST, or file:///DIRECTORY for a mounted share. To disable backups, set off: a node that had them reports trouble if it is unset."`
	BackupKeep  time.Duration `env:"PGQUORUM_BACKUP_KEEP" envDefault:"14d" type:"duration, at least 1d" scope:"C" pass:"node" doc:"Backup retention: how far back the cluster can be restored."`
	BackupTime  string        `env:"PGQUORUM_BACKUP_TIME" type:"HH:MM, or HH:MM ZONE" scope:"C" pass:"node" doc:"When the daily base backup begins: 03:00 (UTC) or 03:00 Europe/Berlin. It overrides PGQUORUM_BACKUP_SCHEDULE."`
	BackupKey   Secret        `env:"PGQUORUM_BACKUP_KEY" type:"secret" scope:"C" pass:"node" doc:"[Encrypts backups](../guides/backup.md#encrypt-backups) with a key from age-keygen. Further keys, after commas, only decrypt."`
	BackupTrial bool          `env:"PGQUORUM_BACKUP_TRIAL" envDefault:"yes" type:"boolean" scope:"C" pass:"node" doc:"Run a weekly restore test next to the data, and report trouble after 9 days without one, or 15 with the schedule change. Set no if you test restores elsewhere."`
	BackupOff   bool          // PGQUORUM_BACKUP is off; Backup is empty then

	BackupSchedule    string        `env:"PGQUORUM_BACKUP_SCHEDULE" envDefault:"daily" type:"daily or change" scope:"C" pass:"node" doc:"[When base backups are taken](../guides/backup.md#schedule-base-backups). change, which pgquorum init writes: when the WAL since the last one reaches a quarter of the database, or after a week."`
	BackupKeepMonthly int           `env:"PGQUORUM_BACKUP_KEEP_MONTHLY" envDefault:"0" type:"integer, 0 to 1200" scope:"C" pass:"node" doc:"How many [monthly backups](../guides/backup.md#keep-monthly-backups) to keep. 0 adds none and deletes none."`
	BackupKeepEarlier time.Duration `env:"PGQUORUM_BACKUP_KEEP_EARLIER" envDefault:"0" type:"duration, 0 or at least 1d" scope:"C" pass:"node" doc:"How long to keep this cluster's [earlier backup folders](../guides/backup.md#expire-earlier-folders) after a restore, takeover, recovery or major upgrade. 0 keeps them for good."`

	Restore     string        `env:"PGQUORUM_RESTORE" type:"latest, partial, or time" scope:"C" pass:"node" doc:"Bootstrap from a backup, if no node has data: latest, a time such as 2026-12-17T05:59:00+01:00 or 10m ago, an LSN, point:NAME, or monthly:2026-12. At a missing or damaged WAL file, latest fails and partial stops. If the time does not decide between several clusters in the bucket, prefix the ID: 3f9a2c1b-18@latest."`
	RestoreOnce string        `env:"PGQUORUM_RESTORE_ONCE" type:"path" scope:"C" file:"no" doc:"A file with a value for PGQUORUM_RESTORE, in a directory that all nodes share. The node that restores deletes it, and without it nothing is restored. [init --restore](../guides/restore.md#bring-back-a-lost-host) sets it."`
	RestoreFrom string        `env:"PGQUORUM_RESTORE_FROM" type:"address of a bucket or directory" scope:"C" pass:"node" doc:"The backups for PGQUORUM_RESTORE. Default: PGQUORUM_BACKUP."`
	Follow      Secret        `env:"PGQUORUM_FOLLOW" type:"secret URL" scope:"C" pass:"node" doc:"Run as a [standby cluster](../guides/replicate.md#follow-another-server) of postgresql://USER:PASSWORD@HOST:PORT,HOST:PORT, or of backups at an address like that of PGQUORUM_BACKUP. Needs empty volumes. A cluster that takes writes ignores it until pgquorum demote."`
	FollowDelay time.Duration `env:"PGQUORUM_FOLLOW_DELAY" envDefault:"0s" type:"duration" scope:"N" pass:"node" doc:"How long a node of a standby cluster holds WAL back before it replays it."`
	S3KeyID     string        `env:"AWS_ACCESS_KEY_ID" type:"id of a key" scope:"C" pass:"node" doc:"The S3 access key for PGQUORUM_BACKUP. Default: the machine's IAM role."`
	S3Secret    Secret        `env:"AWS_SECRET_ACCESS_KEY" type:"secret" scope:"C" pass:"node" doc:"The S3 secret key. In a cluster with PGQUORUM_BACKUP, PostgreSQL does not inherit these three variables."`
	S3Token     Secret        `env:"AWS_SESSION_TOKEN" type:"secret" scope:"C" doc:"The token of temporary S3 credentials."`

	ReplicationUser string          `env:"PGQUORUM_REPLICATION_USER" envDefault:"pgquorum" type:"role name" scope:"C" doc:"The role that standbys use, for replication only."`
	HBAReplication  List            `env:"PGQUORUM_HBA_REPLICATION" type:"list of addresses" scope:"C" doc:"Further addresses from which the replication role may connect, in pg_hba.conf syntax. Members need no entry."`
	CertNames       List            `env:"PGQUORUM_CERT_NAMES" envDefault:"db" type:"list of hosts" scope:"N" doc:"Further names and addresses in the server certificate, such as gateways', for sslmode=verify-full. Use the same list on all nodes; it applies at the next start."`
	ReplicationTLS  bool            `env:"PGQUORUM_REPLICATION_TLS" envDefault:"on" type:"boolean" scope:"C" doc:"Encrypt replication. Raft traffic is always encrypted."`
	StandbyFeedback bool            `env:"PGQUORUM_STANDBY_FEEDBACK" envDefault:"off" type:"boolean" scope:"N" doc:"Turns hot_standby_feedback on unless you set it, so that [long reads on a standby finish](../guides/connect.md#dump-from-a-standby). Ignored with PGQUORUM_FOLLOW, where it would hold back VACUUM on the source. pgquorum init turns it on."`
	Reindex         bool            `env:"PGQUORUM_REINDEX" envDefault:"on" type:"boolean" scope:"N" pass:"node" doc:"A new primary takes [indexes that standbys lack](../reference/images.md#indexes-that-standbys-lack) out of use, and rebuilds them. off: queries read them, and may miss rows, until you run pgquorum reindex."`
	GatewayPort     int             `env:"PGQUORUM_GATEWAY_PORT" envDefault:"0" type:"port, 0 = off" scope:"N" doc:"Runs a [gateway](../guides/connect.md) in this node: this port (usually 6432) for the primary, the next two for standbys and passthrough. Needs PGQUORUM_GATEWAY_KEY."`
	GatewayExpected bool            `env:"PGQUORUM_GATEWAY_EXPECTED" envDefault:"off" type:"boolean" scope:"N" pass:"node" doc:"The applications on this node's machine need a gateway there, so it is a [serious problem](../guides/troubleshooting.md#problem-codes) if none is linked, even if none ever was. pgquorum init sets it, and on a data node PGQUORUM_SHARE_SOCKETS implies it."`
	GatewayName     string          `env:"PGQUORUM_GATEWAY_NAME" type:"name" scope:"N" doc:"The name by which the status shows a gateway that has a container of its own. Default: the hostname."`
	GatewayKeep     bool            `env:"PGQUORUM_GATEWAY_KEEP" envDefault:"on" type:"boolean" scope:"C" doc:"Gateways [keep sessions across a failover](../guides/connect.md#errors-at-a-failover), for which nodes send them password verifiers. off: they only forward bytes."`
	GatewayWait     time.Duration   `env:"PGQUORUM_GATEWAY_WAIT" envDefault:"10s" type:"duration" scope:"N" pass:"gateway" doc:"How long a gateway's clients wait for a primary before they get an error, 1s to 10m. With two data nodes, the time of PGQUORUM_DEGRADE is added."`
	GatewayMaxLag   OptionalTimeout `env:"PGQUORUM_GATEWAY_MAX_LAG" envDefault:"never" type:"never, or duration, 3s to 24h" scope:"N" pass:"gateway" doc:"A gateway's [readers](../guides/connect.md#read-from-standbys) leave a standby whose data is older. pgquorum init sets 30s."`
	GatewayOutcomes bool            `env:"PGQUORUM_GATEWAY_OUTCOMES" envDefault:"on" type:"boolean" scope:"N" pass:"gateway" doc:"A gateway [answers a commit whose server was lost](../guides/connect.md#commits-at-a-failover), for which it adds a statement to each transaction that writes. off: such a commit gets 08007."`
	GatewaySpares   bool            `env:"PGQUORUM_GATEWAY_SPARES" envDefault:"off" type:"boolean" scope:"N" pass:"gateway" doc:"A gateway keeps [spare logins](gateway.md#spare-logins) for its busy sessions on up to two standbys, so that they need not log in after a crash. Each takes a connection and memory there. off: it makes them only before a switchover."`
	GatewayMarkers  bool            `env:"PGQUORUM_GATEWAY_LOGICAL_MARKERS" envDefault:"off" type:"boolean" scope:"N" pass:"gateway" doc:"A gateway [marks commits in the WAL](../guides/connect.md#commits-at-a-failover) even where consumers of logical decoding can see the markers, so that more autocommit statements get an answer."`
	GatewayHBA      bool            `env:"PGQUORUM_GATEWAY_HBA" envDefault:"off" type:"boolean" scope:"N" pass:"node,gateway" doc:"Gateways [apply pg_hba.conf to each client's own address](../guides/security.md#restrict-clients-by-address). On a node, it binds every gateway that routes there. pgquorum init turns it on."`
	GatewaySockets  string          `env:"PGQUORUM_GATEWAY_SOCKETS" type:"path" scope:"N" doc:"Where a standalone gateway has the /var/run/postgresql of each node on its machine mounted, under the name of the node or its service. Its container then [stands in for a server](gateway.md#in-place-of-a-server)."`
	ShareSockets    bool            `env:"PGQUORUM_SHARE_SOCKETS" envDefault:"off" type:"boolean" scope:"N" doc:"A data node also takes commands and clients through sockets in /var/run/postgresql, for a gateway with PGQUORUM_GATEWAY_SOCKETS. As the primary, it takes those that other nodes relay."`
	GatewayTLS      string          `env:"PGQUORUM_GATEWAY_TLS" envDefault:"allow" type:"allow or require" scope:"N" pass:"gateway" doc:"require: a gateway, standalone or in a node, refuses clients without TLS on all its ports."`
	GatewayCertFile string          `env:"PGQUORUM_GATEWAY_TLS_CERT_FILE" type:"path" scope:"N" file:"no" doc:"[Your own certificate](../guides/connect.md#use-your-own-certificate) for a gateway's clients, in PEM and followed by its chain. A renewed one is in use within seconds."`
	GatewayCertKey  string          `env:"PGQUORUM_GATEWAY_TLS_KEY_FILE" type:"path" scope:"N" file:"no" doc:"The private key of that certificate, in PEM and without a passphrase."`

	ReplicationPassword Secret `env:"PGQUORUM_REPLICATION_PASSWORD" type:"secret" scope:"C" doc:"Deprecated. The password of PGQUORUM_REPLICATION_USER, only in a cluster [created by the unnumbered first release](../../CHANGELOG.md)."`

	Entrypoint string `env:"PGQUORUM_ENTRYPOINT" envDefault:"docker-entrypoint.sh" type:"path" scope:"N" doc:"The base image's entrypoint, which [creates the database](../reference/images.md#initialize-the-database). One not derived from the official image's is skipped, except by a single server with this variable set."`
	Prestart   string `env:"PGQUORUM_PRESTART" type:"shell command" scope:"N" file:"no" doc:"[Runs before PostgreSQL](../reference/images.md#run-a-command-before-each-start) at each container start, as root if the container starts as root. If it fails, the container exits with code 78."`
	LogLevel   string `env:"PGQUORUM_LOG_LEVEL" envDefault:"info" type:"debug, info, warn or error" scope:"N" pass:"node,gateway" doc:"The level of pgquorum's own log, which pgquorum log-level changes at run time. The PostgreSQL log is passed through, but errors that pgquorum causes appear only with debug."`
	LogFormat  string `env:"PGQUORUM_LOG_FORMAT" envDefault:"text" type:"text or json" scope:"N" pass:"node,gateway" doc:"The format of pgquorum's own log."`

	Postgres Postgres
	Verbatim Verbatim        // the secrets before quotes and white space were stripped
	Args     []string        // the arguments for Postgres as they were given, without the word postgres
	Self     Peer            // this node
	Members  []Peer          // all nodes, this one included, in the order of PGQUORUM_PEERS
	project  string          // COMPOSE_PROJECT_NAME
	resolved map[string]bool // variables that were given by their _FILE variable
}

// Postgres holds the base image's variables that pgquorum reads too, with the same meaning.
type Postgres struct {
	Password       Secret `env:"POSTGRES_PASSWORD" type:"secret" scope:"C" doc:"The superuser's password. It is used only when the database is created; see [changing it](../guides/security.md#change-the-superuser-password)."`
	User           string `env:"POSTGRES_USER" envDefault:"postgres" type:"role name" scope:"C" doc:"The superuser's name."`
	DB             string `env:"POSTGRES_DB" type:"name" scope:"C" doc:"The database to create. Default: the superuser's name."`
	InitdbArgs     string `env:"POSTGRES_INITDB_ARGS" type:"arguments" scope:"C" doc:"Arguments for initdb. From PostgreSQL 16 on, a new cluster has 4 MB WAL segments unless you pass --wal-segsize."`
	InitdbWALDir   string `env:"POSTGRES_INITDB_WALDIR" type:"path" scope:"N" file:"no" doc:"A separate WAL directory, which starts empty. A clone uses it only if it is on a volume."`
	HostAuthMethod string `env:"POSTGRES_HOST_AUTH_METHOD" type:"method" scope:"C" file:"no" doc:"The authentication method for remote clients, in the last line of a new pg_hba.conf."`
	DataDir        string `env:"PGDATA" type:"path" scope:"N" file:"no" doc:"The data directory."`
	Port           int    `env:"PGPORT" type:"port" scope:"N" file:"no" doc:"The port of PostgreSQL, unless an argument or configuration file sets it. Default: 5432."`
}

// Values of PGQUORUM_ROLE.
const (
	RoleData    = "data"
	RoleWitness = "witness"
	RoleLearner = "learner"
)

// Witness reports whether this node only votes.
func (c Config) Witness() bool { return c.Role == RoleWitness }

// Peer is one entry of PGQUORUM_PEERS.
type Peer struct {
	Name cluster.NodeName
	Host string
	Port int
}

// GivenNames returns the names that the user has given the cluster and its Compose project. Either may be empty.
func (c Config) GivenNames() (name, project string) {
	if c.Cluster == "pgquorum" {
		return "", c.project
	}
	return c.Cluster, c.project
}
