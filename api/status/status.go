// SPDX-License-Identifier: Apache-2.0

package status

import "github.com/pgquorum/pgquorum/cluster"

// Doc is the cluster as one node sees it.
type Doc struct {
	Cluster    string     `json:"cluster"` // Cluster ID. Empty before the bootstrap.
	Node       string     `json:"node"`    // The node that answers.
	Version    string     `json:"version"`
	Primary    string     `json:"primary"` // The node that accepts writes. Empty if this node knows of none.
	Epoch      uint64     `json:"epoch"`
	Phase      string     `json:"phase"` // blank, electing, promoting or promoted; outside a cluster: forming, following, waiting, plain or removed.
	Timeline   uint32     `json:"timeline"`
	Leader     string     `json:"leader"` // The raft leader. Empty if unknown.
	Paused     bool       `json:"paused"`
	Lacking    string     `json:"lacking,omitempty"` // The nodes missing for a quorum. Absent if there is one.
	WayOut     string     `json:"way_out,omitempty"` // What to do when the cluster waits for an operator.
	Redundant  bool       `json:"redundant"`         // Any one node can be lost. Unless there is a caveat, that costs neither commits nor availability.
	OneCopy    bool       `json:"one_copy"`          // An acknowledged commit may be on one node only, although the cluster has more.
	Durability Durability `json:"durability"`
	Waits      *Wait      `json:"waits,omitempty"`   // Present while commits stall waiting for standbys.
	Refuses    string     `json:"refuses,omitempty"` // Why the primary is read-only, and what to do.
	Members    []Member   `json:"members"`           // Sorted by name.
	Gateways   []Gateway  `json:"gateways"`          // The gateways linked to this node, sorted by name.
	Changes    []Change   `json:"changes"`           // Changes of primary, oldest first. An outage that ended without an election repeats the epoch before it.
	History    []Event    `json:"history"`           // Decisions, oldest first.
	Forming    string     `json:"forming,omitempty"`
	Decision   string     `json:"decision"`
	Rule       string     `json:"rule"`
	Backups    *Backups   `json:"backups,omitempty"` // Absent if backups are off, or the primary does not report them.
	Upgrade    string     `json:"upgrade,omitempty"` // Progress of a major upgrade, or which node keeps its rollback copy.
	Restore    string     `json:"restore,omitempty"` // Progress of a restore, or which node keeps the data from before it.
	Update     string     `json:"update,omitempty"`  // The nodes that still run an older pgquorum version.

	Progress string `json:"progress,omitempty"` // How far an upgrade or a restore is. Absent unless one is under way.

	ReplaceCommand string `json:"replace_command,omitempty"` // In a spread project, the command that replaces the machines of unreachable nodes. Words in capitals are placeholders.
	Pasted         bool   `json:"pasted,omitempty"`          // The compose file is from init --print.

	Problems cluster.Problems `json:"problems,omitzero"` // All that is wrong with the cluster and its reachable nodes.

	Redundancy string `json:"redundancy,omitempty"`        // yes, no, or unknown while it would rest on a stale check. Absent outside a cluster.
	Caveat     string `json:"redundancy_caveat,omitempty"` // What the loss of a node would cost although the cluster is redundant.

	ClusterName string `json:"cluster_name,omitempty"` // The Postgres setting. Absent if it is not set.

	Name        string   `json:"display_name,omitempty"` // For people: PGQUORUM_CLUSTER if it is set, or else cluster_name, or else the Compose project.
	Planned     string   `json:"planned,omitempty"`      // Planned work under way: switchover, restart, upgrade, undo, restore or undo_restore.
	Risks       []string `json:"risks,omitempty"`        // Choices that raise no alert: no_backups, no_checksums, one_machine (it has all nodes with data) and local_backups (they are on its disk too).
	LastBackups *Backups `json:"last_backups,omitempty"` // While there is no primary, what the last one reported.

	Config     *Config    `json:"config,omitempty"`  // Absent until the configuration is replicated.
	Restart    *Restart   `json:"restart,omitempty"` // Absent if there has been no rolling restart.
	Scheduled  *Scheduled `json:"scheduled_switchover,omitempty"`
	Switchover string     `json:"switchover,omitempty"` // The phase of a switchover, until its election begins.

	Followers []Follower `json:"followers,omitempty"` // The nodes of a standby cluster, sorted by name.
	Witnesses []string   `json:"witnesses,omitempty"` // Its reachable witnesses, which are not among the followers.

	MissedRules []string `json:"missed_rules,omitempty"` // Rules of pg_hba.conf that a gateway without PGQUORUM_GATEWAY_HBA does not apply to its clients. Local socket only.
}

// The values of Doc.Risks.
const (
	RiskNoBackups    = "no_backups"
	RiskNoChecksums  = "no_checksums"
	RiskOneMachine   = "one_machine"
	RiskLocalBackups = "local_backups"
)

// Follower is a node of a standby cluster.
type Follower struct {
	Name          string  `json:"name"`
	State         string  `json:"state"`                    // unreachable, waiting, cloning, rewinding, starting, streaming, detached (it serves reads, and gets no WAL) or promoting.
	Source        string  `json:"source"`                   // The server or bucket that it follows.
	Leader        bool    `json:"leader"`                   // It passes /standby-leader.
	LSN           string  `json:"lsn,omitempty"`            // Its replay position.
	LagBytes      *uint64 `json:"lag_bytes,omitempty"`      // Absent while the source does not answer.
	LagMS         *int64  `json:"lag_ms,omitempty"`         // Likewise.
	RetainedBytes uint64  `json:"retained_bytes,omitempty"` // WAL that the nodes' replication slots hold on its source.
	DataCopy      int     `json:"data_copy,omitempty"`      // 1 when its container starts, and one more with each finished reinit. Absent if unknown.
	Task          string  `json:"task,omitempty"`
	Trouble       string  `json:"trouble,omitempty"`

	Config *MemberConfig `json:"config,omitempty"` // Absent until its Postgres has run.
}

// Backups is the backup status as the primary knows it. Times look like 2026-12-23T17:05:12.345Z.
type Backups struct {
	BehindS int64  `json:"behind_s"`          // Age in seconds of the oldest WAL not yet archived.
	Last    string `json:"last,omitempty"`    // Start of the newest base backup. Absent if there is none.
	By      string `json:"by,omitempty"`      // The node that took it.
	Bytes   int64  `json:"bytes,omitempty"`   // Its size.
	Since   string `json:"since,omitempty"`   // Earliest target for point-in-time recovery.
	Tried   string `json:"tried,omitempty"`   // Time of the last restore test.
	TriedS  int64  `json:"tried_s,omitempty"` // Its duration in seconds.
	Doing   string `json:"doing,omitempty"`   // The current backup activity and its node.
	Lacking string `json:"lacking,omitempty"` // The nodes that lack PGQUORUM_BACKUP while others have it.

	ArchivedLSN string `json:"archived_lsn,omitempty"` // The WAL before this position is archived. Absent if unknown.

	Restorable     string `json:"restorable"`                // yes, no or unknown: whether every time from since on can be restored.
	Encrypted      string `json:"encrypted"`                 // yes, no or unknown: whether all data stored from encrypted_since on is encrypted.
	EncryptedSince string `json:"encrypted_since,omitempty"` // Absent unless encrypted is yes.
	Checked        string `json:"checked,omitempty"`         // Time of the audit of the bucket that both rest on.

	Requests *BackupRequests `json:"requests,omitempty"` // Absent if no backup was requested from this primary.
}

// BackupRequests counts the base backups that operators have requested since the primary started.
type BackupRequests struct {
	Asked    int    `json:"asked"`
	Answered int    `json:"answered"`          // The number of requests covered by a finished backup.
	Failure  string `json:"failure,omitempty"` // Why that backup cannot be restored. Absent if it can.
	Blocked  string `json:"blocked,omitempty"` // The error that currently blocks all backups.
}

// Durability defines which nodes must have a commit before it is acknowledged.
type Durability struct {
	Mode    string      `json:"mode"`
	Set     []string    `json:"set"`     // The nodes that count, including the primary.
	K       int         `json:"k"`       // How many standbys must acknowledge.
	Pending *Durability `json:"pending"` // The change in progress.
}

// Wait is how long commits have stalled, and why.
type Wait struct {
	MS  int64    `json:"ms"`
	For []string `json:"for"` // The nodes whose acknowledgements are missing.
	Why string   `json:"why"` // The cause, as a sentence.
}

// Member is one node. A node that was replaced and its successor share a name and differ in incarnation.
type Member struct {
	Name        string  `json:"name"`
	Incarnation string  `json:"incarnation"`
	Role        string  `json:"role"`
	State       string  `json:"state"`
	Timeline    uint32  `json:"timeline"`              // 0 if unknown.
	LSN         string  `json:"lsn"`                   // End of the WAL on disk. Empty if unknown.
	LagBytes    *uint64 `json:"lag_bytes"`             // Lag behind the primary. Null if unknown, and for the primary.
	LagSeconds  *int64  `json:"lag_seconds,omitempty"` // The age of the data that its readers see. Absent if unknown, and for the primary.
	Streaming   bool    `json:"streaming"`
	Sync        bool    `json:"sync"`     // It is a synchronous standby.
	LeaseMS     int64   `json:"lease_ms"` // Time left of the primary's lease.
	Epoch       uint64  `json:"epoch"`
	Linked      bool    `json:"linked"`
	Version     string  `json:"version"`         // Its last known pgquorum version. Empty if unknown.
	Image       int     `json:"image,omitempty"` // Postgres major version of its image. Absent if unknown, as while Postgres is down.
	Data        int     `json:"data,omitempty"`  // Postgres major version of its data.
	Task        string  `json:"task,omitempty"`  // The current task and its progress.
	WhyNot      string  `json:"why_not,omitempty"`
	Trouble     string  `json:"trouble,omitempty"` // The text of its first problem that is not a warning.
	Said        string  `json:"said,omitempty"`    // Output of the user script that caused the trouble. Local socket only.
	// Differs lists the versions in its image that differ from those that created the data. Such a node is promoted
	// only as a last resort. Local socket only, because it names databases.
	Differs []string `json:"differs,omitempty"`
	// NotCopied lists what this primary's standbys lack, and what to do. Local socket only.
	NotCopied []string `json:"not_copied,omitempty"`
	// Advice lists recommended maintenance, and the index being checked or rebuilt. Local socket only.
	Advice   []string `json:"advice,omitempty"`
	DiskLeft string   `json:"disk_left,omitempty"` // Its free disk space. Absent if there is enough.
	// WALKept is the WAL that the primary retains while the node is absent.
	WALKept *Kept `json:"wal_kept,omitempty"`
	// Host and Port are where the answering node reaches its Postgres. Absent if unknown.
	Host string `json:"host,omitempty"`
	Port int    `json:"port,omitempty"`

	DiskFree uint64 `json:"disk_free_bytes,omitempty"` // Free space on the volume of its WAL. Absent if unknown, or if there is none.
	Joining  bool   `json:"joining,omitempty"`         // It is a learner only until it has caught up.
	DataCopy int    `json:"data_copy,omitempty"`       // 1 when its container starts, and one more with each finished clone. Absent if unknown.

	UnreachableS int64 `json:"unreachable_s,omitempty"` // Seconds since it was last heard. Absent if it is reachable, or if that is unknown.
	LinkRefused  bool  `json:"link_refused,omitempty"`  // It runs, but is unreachable because it or the answering node refuses the link.

	Stopped bool   `json:"stopped,omitempty"` // It is unreachable, and had announced that it stops.
	Machine string `json:"machine,omitempty"` // Its PGQUORUM_MACHINE, which is its address in a spread project. Absent if unknown.

	TaskNote    string `json:"task_note,omitempty"`    // The progress of its task alone.
	NotCompared string `json:"not_compared,omitempty"` // Why its image could not be compared with the data. Local socket only.

	Config *MemberConfig `json:"config,omitempty"` // Absent if unknown.
	Scrub  *Scrub        `json:"scrub,omitempty"`  // Absent if none is known.
}

// Scrub is a node's search for damaged pages.
type Scrub struct {
	Running     bool     `json:"running"` // One is due or under way.
	Progress    string   `json:"progress,omitempty"`
	Failure     string   `json:"failure,omitempty"`      // Why the pages cannot be verified.
	HeadersOnly bool     `json:"headers_only,omitempty"` // The data has no checksums.
	Ended       string   `json:"ended,omitempty"`        // When the last complete one ended.
	Repaired    string   `json:"repaired,omitempty"`     // When damaged data was replaced by the present copy.
	Damage      []string `json:"damage,omitempty"`       // The first damaged pages. It names tables, so only authenticated readers get it.
}

// Kept is the WAL that the primary retains so that an absent node can catch up.
type Kept struct {
	Bytes uint64 `json:"bytes"`
	Most  uint64 `json:"most"` // The limit. Beyond it, the node is cloned when it returns.
	Gone  bool   `json:"gone"` // No WAL is retained: the limit was exceeded, or the node never replicated.
}

// Gateway holds the statistics that a gateway reports.
type Gateway struct {
	Name    string        `json:"name"`              // The container's hostname. Not unique.
	Address string        `json:"address,omitempty"` // The address that it connects from. Local socket only.
	Ports   []GatewayPort `json:"ports"`

	Machine string `json:"machine,omitempty"` // Its PGQUORUM_MACHINE, as for a node.

	OtherVersions []string `json:"other_versions,omitempty"` // Of what it has another version than the node that answers: pgquorum, or postgres in its image.

	Pinned map[string]int `json:"pinned,omitempty"` // Sessions on the primary port that a failover would end, by reason.

	NoSpares map[string]int `json:"no_spares,omitempty"` // With PGQUORUM_GATEWAY_SPARES=on, sessions that cannot get a spare login on some standby, by reason.

	Limits     []GatewayLimit `json:"limits,omitempty"`      // Databases whose connected sessions a failover would end, or leave without an answer.
	MoreLimits int            `json:"more_limits,omitempty"` // How many further ones the gateway has left out.
}

// GatewayLimit is something that a gateway could not do at a failover in one database.
type GatewayLimit struct {
	Database string `json:"database,omitempty"` // Local socket only.
	Code     string `json:"code"`               // catalog_hidden, login_refused, hidden_state, unknown_code, no_probe, no_markers, reads_query, unlogged_tables or other.
	Object   string `json:"object,omitempty"`   // One function, foreign-data wrapper or role that causes it. Local socket only.
	Summary  string `json:"summary"`            // The consequence and its cause, for people.
}

// GatewayPort is one port of a gateway. The fields after Waiting count since the gateway started.
type GatewayPort struct {
	Leads    string            `json:"leads"` // primary, standby or passthrough.
	Clients  int               `json:"clients"`
	Waiting  int               `json:"waiting"`           // Clients queued for a server.
	Waited   uint64            `json:"waited"`            // Clients that got a server after waiting.
	WaitedMS uint64            `json:"waited_ms"`         // Their total wait.
	Refused  map[string]uint64 `json:"refused,omitempty"` // Rejected clients, by reason.
}

// The phases of a node that is not part of a cluster.
const (
	PhaseForming   = "forming"   // bootstrapping or joining a cluster
	PhaseFollowing = "following" // part of a standby cluster
	PhaseWaiting   = "waiting"   // inactive until an operator decides about its volume
	PhasePlain     = "plain"     // Postgres runs without its node in place; Forming is why
	PhaseRemoved   = "removed"   // removed from the cluster; Forming explains how to rejoin
)

// The roles of a member.
const (
	RolePrimary = "primary"
	RoleStandby = "standby"
	RoleLearner = "learner"
	RoleWitness = "witness"
	RoleUnknown = "unknown"
	RoleNone    = "none" // a member with the data of another cluster
)

// The states of a member.
const (
	StateServing     = "serving"     // primary, accepts clients
	StateAdmitting   = "admitting"   // promoted, does not accept clients yet
	StatePromoting   = "promoting"   //
	StateStreaming   = "streaming"   //
	StateCatchingUp  = "catching up" // replicates, but is still behind
	StateCloning     = "cloning"     //
	StateRewinding   = "rewinding"   //
	StateFounding    = "founding"    // initializes the database
	StateStarting    = "starting"    //
	StateFenced      = "fenced"      // runs without an upstream
	StateStopping    = "stopping"    //
	StateDown        = "down"        // its Postgres does not run
	StateWaiting     = "waiting"     // for the bootstrap, or to join
	StateVoting      = "voting"      // a healthy witness
	StateUnreachable = "unreachable" // no link, or no status received
)

// Event is one recorded decision.
type Event struct {
	Index   uint64   `json:"index"`
	Epoch   uint64   `json:"epoch"`
	At      string   `json:"at,omitempty"` // By the proposing node's clock, as in 2026-12-23T17:05:12.345Z. Absent if unknown.
	What    string   `json:"what"`
	Rule    string   `json:"rule,omitempty"`
	Detail  string   `json:"detail,omitempty"`
	Timings []Timing `json:"timings,omitempty"`
	Reports []string `json:"reports,omitempty"` // For an election: each node's position, and why it could not win.
}

// Change is a change of primary. The times come from different nodes' clocks, so the outage is approximate.
type Change struct {
	Epoch    uint64 `json:"epoch"`
	Primary  string `json:"primary"`          // Ends in " (former)" if its volume has left the cluster.
	Before   string `json:"before,omitempty"` // The previous primary.
	Why      string `json:"why,omitempty"`
	Cause    string `json:"cause,omitempty"`     // The same as a code: evidence, lease_lapsed, postgres_down, no_progress, timeout, switchover, operator, recovery, upgrade, undo, restore or undo_restore. Absent if no election followed an earlier primary.
	Down     string `json:"down,omitempty"`      // When the previous primary was last seen. Absent if unknown.
	Served   string `json:"served,omitempty"`    // When the new primary first accepted clients. Absent if never or unknown.
	OutageMS *int64 `json:"outage_ms,omitempty"` // The time from down to served.
	MayLack  bool   `json:"may_lack,omitempty"`  // Commits acknowledged before the change may be lost.
	Planned  bool   `json:"planned,omitempty"`   // It was a restore or an undo, or a switchover or an upgrade that lost nothing.

	Machine string `json:"machine,omitempty"` // That of the primary. Absent if unknown.
}

// Timing is how long one step took.
type Timing struct {
	Name string `json:"name"`
	MS   int64  `json:"ms"`
}

// Facts are a node's local findings for `pgquorum doctor`.
type Facts struct {
	At       int64             `json:"at"` // Unix time in ms, by the node's clock
	Checks   []Check           `json:"checks"`
	Settings map[string]string `json:"settings,omitempty"` // non-default Postgres settings; possible secrets are hashed

	Discarded []Discarded `json:"discarded,omitempty"` // newest first
}

// Discarded describes the diverged transactions that a node set aside when it rejoined. Times look like 2026-12-23
// 17:05:12.345678 UTC.
type Discarded struct {
	At           int64            `json:"at"`              // when they were set aside, as Unix time in ms
	Epoch        uint64           `json:"epoch,omitempty"` // the first epoch without them
	Acked        bool             `json:"acked,omitempty"` // some may have been acknowledged
	Dir          string           `json:"dir"`             // on that node; holds the WAL and the rows
	Bytes        int64            `json:"bytes"`           // of WAL
	Left         int              `json:"left,omitempty"`  // WAL files dropped for exceeding the limit
	Why          string           `json:"why,omitempty"`   // what could not be determined, and why
	Transactions int              `json:"transactions"`
	More         bool             `json:"more,omitempty"`  // the count is a lower bound
	First        string           `json:"first,omitempty"` // commit time of the first
	Last         string           `json:"last,omitempty"`
	Tables       []DiscardedTable `json:"tables,omitempty"`
	Others       int              `json:"others,omitempty"` // tables not listed
	Schema       bool             `json:"schema,omitempty"` // tables, columns or roles were changed
}

// DiscardedTable counts the discarded changes to a table. Name is empty if the table was later dropped or rewritten, or
// its database could not be queried.
type DiscardedTable struct {
	Database string `json:"database,omitempty"`
	Name     string `json:"name,omitempty"` // as an SQL identifier
	Inserted int    `json:"inserted,omitempty"`
	Updated  int    `json:"updated,omitempty"`
	Deleted  int    `json:"deleted,omitempty"`
	File     string `json:"file,omitempty"` // in Dir: the final state of the rows
}

// Check is the result of one doctor check.
type Check struct {
	Name  string `json:"name"`
	State string `json:"state"`
	Text  string `json:"text"`
}

// Outcome is the result of a command (cluster.Request) or a health check.
type Outcome struct {
	OK         bool   `json:"ok"`
	Message    string `json:"message"`
	DurationMS int64  `json:"duration_ms"`

	// Of a command: done, refused (nothing has changed), failed (something may have), or unknown (it may still take effect).
	Outcome string `json:"outcome,omitempty"`
	// The message says what would be lost, and has the command that goes ahead.
	NeedsConfirmation bool `json:"needs_confirmation,omitempty"`
}

// The paths on the local socket, and the socket's name in its directory.
const (
	SocketName  = "api.sock"
	PathStatus  = "/v1/status"
	PathRequest = "/v1/request"
	PathCA      = "/v1/ca"
	PathHealth  = "/v1/health" // ?ready=1, ?rejoined=1
	PathFacts   = "/v1/facts"  // ?node=pg2; default: this node
	PathStore   = "/v1/store"  // docs/reference/api.md
)
