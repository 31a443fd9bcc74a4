// SPDX-License-Identifier: Apache-2.0

package config

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Config is everything that a node is told from outside. The tags are the table of variables:
//
//	env, envDefault  name and default
//	type             what a value looks like, for people
//	scope            C: the same on all nodes, seeds the cluster when it is formed; N: of this node
//	doc              one or two sentences
type Config struct {
	Peers      List   `env:"PGQUORUM_PEERS" type:"list of [name=]host[:port]" scope:"C" doc:"All members of the cluster, this node included. When a cluster begins, every node needs the same list; later, see [grow.md](grow.md). It turns cluster mode on. Names are looked up at every connection. An IP address must be one that stays, such as a machine's own with host networking."`
	Secret     Secret `env:"PGQUORUM_SECRET" type:"secret" scope:"C" doc:"At least 32 random characters, the same on every node. Whoever knows them can join the cluster: the nodes recognise each other by certificates that are derived from this secret."`
	SecretAlso Secret `env:"PGQUORUM_SECRET_ALSO" type:"secret" scope:"C" doc:"A second secret that this node accepts too, only while PGQUORUM_SECRET is being changed. See [security.md](security.md#a-new-pgquorum_secret-without-an-outage)."`
	GatewayKey Secret `env:"PGQUORUM_GATEWAY_KEY" type:"secret" scope:"C" doc:"At least 32 random characters, the same on every node and gateway, and not PGQUORUM_SECRET. Whoever knows them can ask the nodes who is primary. Unset on a node: no gateway is let in. See [gateway.md](gateway.md)."`
	Node       string `env:"PGQUORUM_NODE" type:"name" scope:"N" doc:"This node's name or host in PGQUORUM_PEERS. Default: the hostname."`

	Cluster        string `env:"PGQUORUM_CLUSTER" envDefault:"pgquorum" type:"name" scope:"C" doc:"The cluster's name. It keeps a node from joining the wrong cluster."`
	Role           string `env:"PGQUORUM_ROLE" envDefault:"data" type:"data, witness or learner" scope:"N" doc:"What this node does. data: it runs Postgres and votes. witness: it only votes, and has no Postgres. learner: it is a copy for reading, on which nothing waits, and which never becomes primary. The settings for Postgres have no effect on a witness. See [members.md](members.md)."`
	StateDir       string `env:"PGQUORUM_STATE_DIR" type:"path" scope:"N" doc:"Where this node keeps its identity, its votes and its log. It must be on the volume, beside the data directory and never inside it. Default: /var/lib/postgresql/pgquorum for the data directory /var/lib/postgresql/18/docker; otherwise the directory pgquorum beside the data directory."`
	Adopt          bool   `env:"PGQUORUM_ADOPT" envDefault:"no" type:"boolean" scope:"N" doc:"Begin the new cluster with the data that another image or an older layout has left on this node's volume. It has no effect later. See [moving-in.md](moving-in.md)."`
	AllowEphemeral bool   `env:"PGQUORUM_ALLOW_EPHEMERAL" envDefault:"false" type:"boolean" scope:"N" doc:"Allow an empty volume that is lost with the container. Only for tests: such a node forgets its votes and its data."`
	Advertise      string `env:"PGQUORUM_ADVERTISE" type:"host" scope:"N" doc:"The name or address at which the other nodes reach this one. Default: its entry in PGQUORUM_PEERS."`
	Listen         string `env:"PGQUORUM_LISTEN" type:"address" scope:"N" doc:"The address on which PGQUORUM_RAFT_PORT, PGQUORUM_API_PORT and PGQUORUM_GATEWAY_PORT listen. Default: all addresses, IPv4 and IPv6."`
	RaftPort       int    `env:"PGQUORUM_RAFT_PORT" envDefault:"7432" type:"port" scope:"C" doc:"The port for the links between the nodes. An entry of PGQUORUM_PEERS can name another one."`
	APIPort        int    `env:"PGQUORUM_API_PORT" envDefault:"8008" type:"port, 0 = off" scope:"C" doc:"The port of the HTTP API: a page for browsers, metrics, health checks with the same paths as Patroni's, and orders. See [http.md](http.md)."`
	APIToken       Secret `env:"PGQUORUM_API_TOKEN" type:"secret" scope:"C" doc:"At least 32 random characters, and no other secret. Whoever sends them to PGQUORUM_API_PORT over TLS may give orders, such as a switchover, and use the store. Unset: nobody may. See [http.md](http.md#orders)."`

	Durability      string        `env:"PGQUORUM_DURABILITY" envDefault:"quorum" type:"quorum or async" scope:"C" doc:"quorum: a commit returns when enough members have it on disk that no failover loses it. async: a commit does not wait for other members, and a failover may lose the last commits."`
	Degrade         Patience      `env:"PGQUORUM_DEGRADE" envDefault:"never" type:"never, or duration, 30s to 24h" scope:"C" doc:"If there have been too few standbys for commits to return for this long, the cluster goes on with one copy. It has an effect only where two nodes hold the data, not counting read replicas, and not while automatic failover is off. See [members.md](members.md#go-on-with-one-copy)."`
	CommitTimeout   Patience      `env:"PGQUORUM_COMMIT_TIMEOUT" envDefault:"never" type:"never, or duration, 5s to 24h" scope:"C" doc:"If too few standbys can be reached, commits wait. After this long they end with an error, and the cluster takes no new writes until enough standbys are back. What had waited may have been committed or not. See [read-only.md](read-only.md#commits-that-wait)."`
	Failover        string        `env:"PGQUORUM_FAILOVER" envDefault:"auto" type:"auto or manual" scope:"C" doc:"auto: the cluster replaces a failed primary by itself. manual: it waits for an operator's command, pgquorum switchover. This counts when the cluster is formed; later, pgquorum pause and pgquorum resume change it."`
	FastFailover    bool          `env:"PGQUORUM_FAST_FAILOVER" envDefault:"on" type:"boolean" scope:"C" doc:"on: if the old primary's kernel has closed its connections, the primary is dead, and another one takes over at once. off: the cluster always waits until the old primary's lease has ended."`
	Priority        int           `env:"PGQUORUM_PRIORITY" envDefault:"50" type:"0 to 100" scope:"N" doc:"Among equally good nodes, the one with the highest priority becomes primary. With 0 this node never does."`
	Lease           time.Duration `env:"PGQUORUM_LEASE" envDefault:"2s" type:"duration, 1s to 60s" scope:"C" doc:"How long a primary may serve without hearing from a majority. It is also about the longest wait before another one takes over. A new value counts once every node was restarted with it."`
	ElectionTimeout time.Duration `env:"PGQUORUM_ELECTION_TIMEOUT" envDefault:"500ms" type:"duration, 200ms to 60s" scope:"C" doc:"How long the nodes wait for a sign of raft's leader before they elect another one. At least ten times PGQUORUM_HEARTBEAT."`
	Heartbeat       time.Duration `env:"PGQUORUM_HEARTBEAT" envDefault:"50ms" type:"duration" scope:"C" doc:"How often raft's leader gives a sign."`
	MaxLag          Size          `env:"PGQUORUM_MAX_LAG" envDefault:"16MB" type:"size" scope:"C" doc:"Only with PGQUORUM_DURABILITY=async: a standby that is further behind the primary than this does not take over. What the primary wrote in its last seconds may be lost on top of that. If all are too far behind, the cluster waits for the old primary. It also waits unless a majority of the nodes remembers the primary's position: of three nodes, both others must have run when it died, and ever since. If they have not, and the old primary comes back with an empty volume, the best standby takes over."`

	StopTimeout      time.Duration `env:"PGQUORUM_STOP_TIMEOUT" envDefault:"8s" type:"duration" scope:"N" doc:"How long a planned stop may take, the change of primary included. Keep it below the container's stop grace period (Docker: 10s)."`
	StopMode         string        `env:"PGQUORUM_STOP_MODE" envDefault:"fast" type:"fast or smart" scope:"N" doc:"How a planned stop treats open sessions. fast: it ends them. smart: it lets nobody in any more, gives the sessions up to PGQUORUM_STOP_TIMEOUT to end by themselves, and then ends them. A primary that hands over to another node always ends its sessions."`
	StopGuard        time.Duration `env:"PGQUORUM_STOP_GUARD" envDefault:"0" type:"duration, 0 = off" scope:"N" doc:"A planned stop first waits until all other nodes are in sync, at most this long. Meanwhile the node keeps working. So nodes that an orchestrator restarts all at once stop one after the other. The container's stop grace period must be longer than this and PGQUORUM_STOP_TIMEOUT together. If all nodes are stopped for good, each waits the whole time. Not for nodes on an overlay network of Docker Swarm: nobody finds them there while they wait. See [swarm.md](swarm.md)."`
	Rejoin           List          `env:"PGQUORUM_REJOIN" envDefault:"rewind,clone" type:"list of rewind, clone; or manual" scope:"N" doc:"What this node may do by itself when its data have diverged from the primary's. rewind: repair them. clone: copy all data anew, also after a rewind that failed. manual: neither; an operator decides. An empty data directory is always filled."`
	RejoinKeep       int           `env:"PGQUORUM_REJOIN_KEEP" envDefault:"1" type:"0 to 9" scope:"N" doc:"How many old data directories are kept after a clone has replaced them, as PGDATA.old-N; one more if a copy was replaced before it had streamed. Each takes the space of a whole copy. Before a clone, the oldest are deleted until there is one less than this."`
	BootstrapTimeout time.Duration `env:"PGQUORUM_BOOTSTRAP_TIMEOUT" envDefault:"0" type:"duration, 0 = for ever" scope:"N" doc:"How long to wait for the other nodes when the cluster is formed. After that the node ends with code 75. It tries again when it is started again."`

	Backup      string        `env:"PGQUORUM_BACKUP" type:"address of a bucket or directory" scope:"C" doc:"Where to keep backups: s3://BUCKET/PREFIX?endpoint=HOST, or file:///DIRECTORY for a mounted share. Any moment can be restored from there. Unset: there are none, and a node that had it before reports trouble. off: there are none on purpose. See [backups.md](backups.md)."`
	BackupKeep  time.Duration `env:"PGQUORUM_BACKUP_KEEP" envDefault:"14d" type:"duration, at least 1d" scope:"C" doc:"How far back the cluster can be restored."`
	BackupTrial bool          `env:"PGQUORUM_BACKUP_TRIAL" envDefault:"yes" type:"boolean" scope:"C" doc:"Restore a backup beside the data once a week, and report trouble if that has not happened for 9 days. Set it to no if you test restores elsewhere."`
	BackupOff   bool          // PGQUORUM_BACKUP is off; Backup is empty then
	Restore     string        `env:"PGQUORUM_RESTORE" type:"latest, partial, or time" scope:"C" doc:"Begin the new cluster with its backup: as late as possible, or as it was at a time, such as 2026-12-17T05:59:00+01:00. If a file of WAL is missing or damaged, latest fails, and partial restores what lies before it. If the bucket has backups of several clusters, put the id of one before it: 3f9a2c1b-18@latest. It counts only while no node has data."`
	RestoreFrom string        `env:"PGQUORUM_RESTORE_FROM" type:"address of a bucket or directory" scope:"C" doc:"Where the backup is that PGQUORUM_RESTORE means. Default: PGQUORUM_BACKUP."`
	S3KeyID     string        `env:"AWS_ACCESS_KEY_ID" type:"id of a key" scope:"C" doc:"For PGQUORUM_BACKUP in S3. Without it, the machine's role is used."`
	S3Secret    Secret        `env:"AWS_SECRET_ACCESS_KEY" type:"secret" scope:"C" doc:"The secret of this key. In a cluster with PGQUORUM_BACKUP, Postgres does not get these three."`
	S3Token     Secret        `env:"AWS_SESSION_TOKEN" type:"secret" scope:"C" doc:"The token of a temporary key."`

	ReplicationUser string `env:"PGQUORUM_REPLICATION_USER" envDefault:"pgquorum" type:"role name" scope:"C" doc:"The role that the standbys use. It may replicate and nothing else."`
	HBAReplication  List   `env:"PGQUORUM_HBA_REPLICATION" type:"list of addresses" scope:"C" doc:"Further addresses from which the replication role may connect, written as in pg_hba.conf. The members' own addresses need no entry."`
	CertNames       List   `env:"PGQUORUM_CERT_NAMES" envDefault:"db" type:"list of hosts" scope:"N" doc:"Names and addresses under which clients reach the cluster, beside the nodes' own: those of gateways. Postgres' certificate is valid for them too, from the node's next start, so that clients can verify the server (sslmode=verify-full). Give every node the same list."`
	ReplicationTLS  bool   `env:"PGQUORUM_REPLICATION_TLS" envDefault:"on" type:"boolean" scope:"C" doc:"Encrypt replication. The links between the nodes are always encrypted."`
	GatewayPort     int    `env:"PGQUORUM_GATEWAY_PORT" envDefault:"0" type:"port, 0 = off" scope:"N" doc:"The port of a gateway inside this node, which leads to the primary. The next two are as those of any gateway. Customary: 6432. It needs PGQUORUM_GATEWAY_KEY. See [gateway.md](gateway.md)."`
	GatewayKeep     bool   `env:"PGQUORUM_GATEWAY_KEEP" envDefault:"on" type:"boolean" scope:"C" doc:"Gateways keep sessions when the primary changes. For that the nodes tell them how passwords are checked. off: they pass bytes through. See [gateway.md](gateway.md#what-happens-at-a-failover)."`
	GatewayTLS      string `env:"PGQUORUM_GATEWAY_TLS" envDefault:"allow" type:"allow or require" scope:"N" doc:"For a gateway, also one inside this node. require: it refuses clients that do not use TLS, on all its ports."`

	ReplicationPassword Secret `env:"PGQUORUM_REPLICATION_PASSWORD" type:"secret" scope:"C" doc:"Deprecated. The password of PGQUORUM_REPLICATION_USER, only in a cluster that release 950565f formed. See [updates.md](updates.md#from-release-950565f)."`

	Entrypoint string `env:"PGQUORUM_ENTRYPOINT" envDefault:"docker-entrypoint.sh" type:"path" scope:"N" doc:"The entrypoint of the base image. It creates the database at the first start. If it is not made from the official image's, a cluster does without it; a single server does so too, unless this is set. See [images.md](images.md#the-first-start)."`
	Prestart   string `env:"PGQUORUM_PRESTART" type:"shell command" scope:"N" file:"no" doc:"A command that runs at each start of the container, before Postgres and as root if the container starts as root. If it fails, the container ends with code 78. See [images.md](images.md#a-command-before-each-start)."`
	LogLevel   string `env:"PGQUORUM_LOG_LEVEL" envDefault:"info" type:"debug, info, warn or error" scope:"N" doc:"How much pgquorum itself logs. Postgres' own lines are always passed on."`
	LogFormat  string `env:"PGQUORUM_LOG_FORMAT" envDefault:"text" type:"text or json" scope:"N" doc:"The format of pgquorum's own log lines."`

	Postgres Postgres
	Verbatim Verbatim
	Args     []string        // the arguments for Postgres as they were given, without the word postgres
	Self     Peer            // this node
	Members  []Peer          // all nodes, this one included, in the order of PGQUORUM_PEERS
	resolved map[string]bool // variables that were given by their _FILE variable
}

// Postgres are variables of the base image that we read too. They mean the same as there.
type Postgres struct {
	Password       Secret `env:"POSTGRES_PASSWORD" type:"secret" scope:"C" doc:"The superuser's password, the same on every node. It counts only when the database is created. To change it, see [security.md](security.md#a-new-password-for-the-superuser)."`
	User           string `env:"POSTGRES_USER" envDefault:"postgres" type:"role name" scope:"C" doc:"The superuser's name."`
	DB             string `env:"POSTGRES_DB" type:"name" scope:"C" doc:"The database to create. Default: the superuser's name."`
	InitdbArgs     string `env:"POSTGRES_INITDB_ARGS" type:"arguments" scope:"C" doc:"Arguments for initdb. Without --wal-segsize a new cluster has WAL segments of 4 MB, from Postgres 16 on."`
	InitdbWALDir   string `env:"POSTGRES_INITDB_WALDIR" type:"path" scope:"N" file:"no" doc:"A directory of its own for the write-ahead log. In a cluster, only the node that makes the first data uses it: a copy has its log beside the tables."`
	HostAuthMethod string `env:"POSTGRES_HOST_AUTH_METHOD" type:"method" scope:"C" file:"no" doc:"How clients from other hosts log in: the method in the last line of the new pg_hba.conf."`
	DataDir        string `env:"PGDATA" type:"path" scope:"N" file:"no" doc:"The data directory."`
	Port           int    `env:"PGPORT" type:"port" scope:"N" file:"no" doc:"Postgres' port, if neither arguments nor configuration files set it. Default: 5432."`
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
