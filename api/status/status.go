// SPDX-License-Identifier: Apache-2.0

package status

// Doc is the cluster as one node sees it.
type Doc struct {
	Cluster    string     `json:"cluster"` // empty before formation
	Node       string     `json:"node"`    // who answers
	Version    string     `json:"version"`
	Primary    string     `json:"primary"` // who serves clients; empty: nobody, as far as this node knows
	Epoch      uint64     `json:"epoch"`
	Phase      string     `json:"phase"` // of the cluster: blank, electing, promoting, promoted; or a Phase of below
	Timeline   uint32     `json:"timeline"`
	Leader     string     `json:"leader"` // of raft; empty: none known
	Paused     bool       `json:"paused"`
	Lacking    string     `json:"lacking,omitempty"` // which nodes are needed before anything can be decided; absent: enough are there
	WayOut     string     `json:"way_out,omitempty"` // what the operator can do when the cluster waits for an order
	Redundant  bool       `json:"redundant"`         // any one node may be lost without losing a commit or the service
	OneCopy    bool       `json:"one_copy"`          // a commit may be on a single node when it returns, although the cluster has more
	Durability Durability `json:"durability"`
	Waits      *Wait      `json:"waits,omitempty"`   // commits that wait for standbys without progress; absent: they do not
	Refuses    string     `json:"refuses,omitempty"` // why no new writes are taken, and what to do
	Members    []Member   `json:"members"`           // sorted by name
	Gateways   []Gateway  `json:"gateways"`          // that are linked to Node, sorted by name
	Changes    []Change   `json:"changes"`           // of the primary, oldest first
	History    []Event    `json:"history"`           // oldest first
	Forming    string     `json:"forming,omitempty"`
	Decision   string     `json:"decision"`
	Rule       string     `json:"rule"`
	Backups    *Backups   `json:"backups,omitempty"` // absent: there are none, or the primary does not say
	Upgrade    string     `json:"upgrade,omitempty"` // how far an upgrade to another major version is, and who keeps the data from before the last one
	Update     string     `json:"update,omitempty"`  // which nodes run an older version, so that the newest rules do not count yet
}

// Backups is how the backups are, as the primary knows it. Times are as in 2026-12-23T17:05:12.345Z.
type Backups struct {
	BehindS int64  `json:"behind_s"`          // for how long there has been WAL that the archive lacks
	Last    string `json:"last,omitempty"`    // when the newest base backup began; absent: there is none yet
	By      string `json:"by,omitempty"`      // the node that made it
	Bytes   int64  `json:"bytes,omitempty"`   // of its data
	Since   string `json:"since,omitempty"`   // any moment from here on can be restored
	Tried   string `json:"tried,omitempty"`   // when a backup was last restored as a trial
	TriedS  int64  `json:"tried_s,omitempty"` // how long that took
	Doing   string `json:"doing,omitempty"`   // what is being done now, and by which node
	Lacking string `json:"lacking,omitempty"` // which nodes have no PGQUORUM_BACKUP, although others do

	Requests *BackupRequests `json:"requests,omitempty"` // absent: nobody has asked this primary for a backup, or its version does not tell
}

// BackupRequests is how far the primary is with the base backups that operators have asked for. It counts them from its start.
type BackupRequests struct {
	Asked    int    `json:"asked"`
	Answered int    `json:"answered"`          // a backup that began after so many requests has ended
	Failure  string `json:"failure,omitempty"` // why that one cannot be restored; absent: it can
	Blocked  string `json:"blocked,omitempty"` // the error that keeps any backup from being completed now
}

// Durability says which nodes must hold a commit before it is acknowledged.
type Durability struct {
	Mode    string      `json:"mode"`
	Set     []string    `json:"set"`     // includes the primary
	K       int         `json:"k"`       // acknowledgements needed beside the primary
	Pending *Durability `json:"pending"` // the change under way
}

// Wait is how long commits have made no progress, and why.
type Wait struct {
	MS  int64    `json:"ms"`
	For []string `json:"for"` // the nodes whose acknowledgements are missing
	Why string   `json:"why"` // a sentence
}

// Member is one node. A node that was replaced and its successor share a name and differ in incarnation.
type Member struct {
	Name        string  `json:"name"`
	Incarnation string  `json:"incarnation"`
	Role        string  `json:"role"`
	State       string  `json:"state"`
	Timeline    uint32  `json:"timeline"`  // 0: unknown
	LSN         string  `json:"lsn"`       // on disk; empty: unknown
	LagBytes    *uint64 `json:"lag_bytes"` // behind the primary; null: unknown, or the primary itself
	Streaming   bool    `json:"streaming"`
	Sync        bool    `json:"sync"`     // its acknowledgement counts
	LeaseMS     int64   `json:"lease_ms"` // left, as primary
	Epoch       uint64  `json:"epoch"`
	Linked      bool    `json:"linked"`
	Version     string  `json:"version"`         // that it runs, or ran when it was there last; empty: unknown
	Image       int     `json:"image,omitempty"` // the major version of Postgres in its image; absent: unknown, as while its Postgres is down
	Data        int     `json:"data,omitempty"`  // and that of its data
	Task        string  `json:"task,omitempty"`  // what it is doing, with progress
	WhyNot      string  `json:"why_not,omitempty"`
	Trouble     string  `json:"trouble,omitempty"` // what needs an operator
	Said        string  `json:"said,omitempty"`    // what a user's script printed that caused the trouble; only the local socket has it
	// Differs says where the versions in its image are not those that made the data. Such a node takes over only when no other
	// node can. The text names databases, so only the local socket has it.
	Differs []string `json:"differs,omitempty"`
	// NotCopied says what the standbys of this primary do not have, and what to do. Only the local socket has it, too.
	NotCopied []string `json:"not_copied,omitempty"`
	// Advice says what could be done for the data, and which index is being checked or rebuilt. Only the local socket has it, too.
	Advice   []string `json:"advice,omitempty"`
	DiskLeft string   `json:"disk_left,omitempty"` // what is free for it; absent: enough
	// WALKept is what the primary keeps for it while it is away.
	WALKept *Kept `json:"wal_kept,omitempty"`
	// Host and Port are where Node reaches its Postgres; absent: unknown.
	Host string `json:"host,omitempty"`
	Port int    `json:"port,omitempty"`
}

// Kept is the WAL that the primary keeps for a node that is away, so that the node can go on where it stopped.
type Kept struct {
	Bytes uint64 `json:"bytes"`
	Most  uint64 `json:"most"` // more is not kept: the node is cloned when it comes back
	Gone  bool   `json:"gone"` // nothing is kept: it would have been more, or the node has never followed
}

// Gateway is a gateway as it describes itself.
type Gateway struct {
	Name    string        `json:"name"`              // its container's hostname; several may have the same
	Address string        `json:"address,omitempty"` // from which it is linked; only the local socket has it
	Ports   []GatewayPort `json:"ports"`
}

// GatewayPort is one port of a gateway. The numbers after Waiting count since the gateway began.
type GatewayPort struct {
	Leads    string            `json:"leads"` // to: primary, standby or passthrough
	Clients  int               `json:"clients"`
	Waiting  int               `json:"waiting"`           // for a server
	Waited   uint64            `json:"waited"`            // clients that had to wait, and then got a server
	WaitedMS uint64            `json:"waited_ms"`         // all of them together
	Refused  map[string]uint64 `json:"refused,omitempty"` // clients, by reason
}

// The phases of a node that is not part of a cluster.
const (
	PhaseForming = "forming" // a cluster is being formed, or joined
	PhaseWaiting = "waiting" // the node takes no part until somebody has decided about its volume
	PhaseRemoved = "removed" // it was a member, or its name was removed: Forming says how it comes back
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
	StateServing     = "serving"     // primary, lets clients in
	StateAdmitting   = "admitting"   // promoted, waits to let clients in
	StatePromoting   = "promoting"   //
	StateStreaming   = "streaming"   //
	StateCatchingUp  = "catching up" // follows, is not level yet
	StateCloning     = "cloning"     //
	StateRewinding   = "rewinding"   //
	StateFounding    = "founding"    // makes the first data
	StateStarting    = "starting"    //
	StateFenced      = "fenced"      // runs, follows nobody
	StateStopping    = "stopping"    //
	StateDown        = "down"        // its Postgres does not run
	StateWaiting     = "waiting"     // for formation, or to be let in
	StateVoting      = "voting"      // a witness that does its work
	StateUnreachable = "unreachable" // no link, or nothing heard
)

// Event is one decision that was made.
type Event struct {
	Index   uint64   `json:"index"`
	Epoch   uint64   `json:"epoch"`
	At      string   `json:"at,omitempty"` // by the clock of the node that proposed it, as in 2026-12-23T17:05:12.345Z; absent: unknown
	What    string   `json:"what"`
	Rule    string   `json:"rule,omitempty"`
	Detail  string   `json:"detail,omitempty"`
	Timings []Timing `json:"timings,omitempty"`
	Reports []string `json:"reports,omitempty"` // of an election: what each node had, and why it could not win
}

// Change is the beginning of an epoch. The times are those of the nodes' clocks, so the outage is only about right.
type Change struct {
	Epoch    uint64 `json:"epoch"`
	Primary  string `json:"primary"`
	Before   string `json:"before,omitempty"` // the primary until then
	Why      string `json:"why,omitempty"`
	Down     string `json:"down,omitempty"`      // when Before was heard last; absent: it is not known
	Served   string `json:"served,omitempty"`    // when clients were let in; absent: they were not, or it is unknown
	OutageMS *int64 `json:"outage_ms,omitempty"` // between the two
	MayLack  bool   `json:"may_lack,omitempty"`  // commits that were acknowledged before it may be missing
}

// Timing is how long one step took.
type Timing struct {
	Name string `json:"name"`
	MS   int64  `json:"ms"`
}

// Facts are what a node finds around itself when `pgquorum doctor` asks.
type Facts struct {
	At       int64             `json:"at"` // by its clock, in ms since 1970
	Checks   []Check           `json:"checks"`
	Settings map[string]string `json:"settings,omitempty"` // of Postgres, where they are not the default; a hash stands for what may be secret

	Discarded []Discarded `json:"discarded,omitempty"` // the newest first
}

// Discarded is what a node had written that the cluster went on without. It was set aside when the node came back. Times are as in
// 2026-12-23 17:05:12.345678 UTC.
type Discarded struct {
	At           int64            `json:"at"`              // when it was set aside, in ms since 1970
	Epoch        uint64           `json:"epoch,omitempty"` // the first one without it
	Acked        bool             `json:"acked,omitempty"` // the cluster may have acknowledged some of it
	Dir          string           `json:"dir"`             // on that node, with the WAL and the rows
	Bytes        int64            `json:"bytes"`           // of WAL
	Left         int              `json:"left,omitempty"`  // WAL files that were too much to keep
	Why          string           `json:"why,omitempty"`   // what could not be found out, and why
	Transactions int              `json:"transactions"`
	More         bool             `json:"more,omitempty"`  // there are more than were counted
	First        string           `json:"first,omitempty"` // when the first of them committed
	Last         string           `json:"last,omitempty"`
	Tables       []DiscardedTable `json:"tables,omitempty"`
	Others       int              `json:"others,omitempty"` // tables that are not in the list
	Schema       bool             `json:"schema,omitempty"` // tables, columns or roles were changed
}

// DiscardedTable is what was done to a table. Without a Name it was dropped or rewritten afterwards, or its database could not be asked.
type DiscardedTable struct {
	Database string `json:"database,omitempty"`
	Name     string `json:"name,omitempty"` // as it is written in SQL
	Inserted int    `json:"inserted,omitempty"`
	Updated  int    `json:"updated,omitempty"`
	Deleted  int    `json:"deleted,omitempty"`
	File     string `json:"file,omitempty"` // in Dir: the rows as they were left
}

// Check is one thing that was looked at.
type Check struct {
	Name  string `json:"name"`
	State string `json:"state"`
	Text  string `json:"text"`
}

// Outcome answers an order (cluster.Request) and a health check.
type Outcome struct {
	OK         bool   `json:"ok"`
	Message    string `json:"message"`
	DurationMS int64  `json:"duration_ms"`
}

// The paths on the local socket, and the socket's name in its directory.
const (
	SocketName  = "api.sock"
	PathStatus  = "/v1/status"
	PathRequest = "/v1/request"
	PathCA      = "/v1/ca"
	PathHealth  = "/v1/health" // ?ready=1
	PathFacts   = "/v1/facts"  // ?node=pg2; without it, of this node
	PathStore   = "/v1/store"  // docs/store.md
)
