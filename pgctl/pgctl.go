// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgctl/data/tablespace"
	"github.com/pgquorum/pgquorum/pgctl/data/unlogged"
	"github.com/pgquorum/pgquorum/pgctl/replication/slotguard"
	"github.com/pgquorum/pgquorum/pgctl/server/gate"
	"github.com/pgquorum/pgquorum/pgctl/server/health"
	"github.com/pgquorum/pgquorum/pgctl/server/logfilter"
	"github.com/pgquorum/pgquorum/pgctl/server/pgconfig"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/indexcheck"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/pgformat/perimeter"
)

// Secret is a string that is never printed.
type Secret string

// String hides the secret from everything that formats it.
func (Secret) String() string { return "***" }

// GoString hides the secret from %#v.
func (Secret) GoString() string { return "***" }

// LogValue hides the secret from logs.
func (Secret) LogValue() slog.Value { return slog.StringValue("***") }

// MarshalText hides the secret from encoders.
func (Secret) MarshalText() ([]byte, error) { return []byte("***"), nil }

// Children starts and kills processes; proc.Children is the real one.
type Children interface {
	Start(proc.Spec) (*proc.Child, error)
	// KillAll kills every Postgres process at once (PROTOCOL 4.5.b).
	KillAll() error
	// Gone waits until no process is left.
	Gone(ctx context.Context) error
}

// Credentials are the server certificate and the passwords of our roles. Only Cert and Key differ between nodes.
type Credentials struct {
	Replication Secret
	Local       Secret // for our local role, if peer authentication fails (docker run --user 1234)
	Cert, Key   []byte // PEM; empty: the user configures TLS
	Root        []byte // PEM of the authority that signed Cert

	// Generations are all passwords that a node's data may have, oldest first, including those above.
	Generations []Passwords
}

// Options is what New needs. Children, DataDir, StateDir, BinDir, Incarnation and ReplUser are required.
type Options struct {
	DataDir    string   // PGDATA
	StateDir   string   // our own files, beside PGDATA
	RunDir     string   // runtime directory for our sockets; default StateDir/run
	BinDir     string   // where the image's postgres and its tools are
	ServerArgs []string // the user's arguments after "postgres"
	Env        []string // the user's environment, with the HOME of OSUser; Postgres gets a part of it
	OSUser     string   // the name of the OS user that runs Postgres; empty: the UID has none

	// InPlace is set for a node in the place of a single server: see inplace.go. Default: a member like any other.
	InPlace *pgconfig.InPlace

	// StandbyFeedback makes hot_standby_feedback default to on.
	StandbyFeedback bool
	// ManualReindex leaves the indexes that standbys lack in use on a new primary, until an operator has them rebuilt.
	ManualReindex bool
	// Tuned are defaults that fit the container (PGQUORUM_TUNE). They also replace the values that initdb wrote.
	Tuned []guc.Setting
	// Tune, if set, replaces Tuned before each start. It gets the settings that the server starts with.
	Tune func(user map[string]string) []guc.Setting

	// ReservedPorts are the ports on which pgquorum itself listens, each with the variable that sets it.
	ReservedPorts map[int]string

	Children    Children
	Node        cluster.NodeName
	Incarnation cluster.Incarnation // identifies this node's volume; a wiped node gets another
	ReplUser    string              // the role with which nodes replicate from each other
	ReplTLS     bool                // they use TLS for that
	ReplFrom    []string            // addresses the replication role may come from, as in pg_hba.conf
	// Linked returns the addresses of the members that are connected now; their standbys come from there. Default:
	// none.
	Linked func() []netip.Addr
	// Perimeter keeps the clients of other machines out (PROTOCOL 12.1.e). Default: none.
	Perimeter *perimeter.Perimeter
	// Spares are idle sessions that a gateway has opened ahead of a promotion. They outlast the closing of the gate,
	// which rejects all other clients and terminates their sessions. Default: none.
	Spares gate.Spares
	// Reached returns the addresses of this node that those members have dialled. Default: none.
	Reached func() []netip.Addr
	// Doubt returns how much longer than usual Postgres may take, because this machine is starved. Default: zero.
	Doubt func() time.Duration
	// Planned is open while the primary may end its streams on purpose, so that the errors which that causes in the
	// server log are expected. Default: never.
	Planned *logfilter.Window

	Superuser  string // default postgres
	EnsureInit string // default docker-ensure-initdb.sh
	Entrypoint string // default docker-entrypoint.sh
	Major      int    // of the postgres in BinDir; default: it is asked
	KeepOld    int    // how many data directories to retain after clones have replaced them
	// Lost explains why files at a path are lost with the container; empty: they are on a volume. Default: empty for
	// every path.
	Lost           func(path string) string
	Pulse          *poll.Pulse // paces periodic work; may be nil
	Log            *slog.Logger
	Stdout, Stderr io.Writer // of Postgres; default: ours
}

// Postgres manages the database server of this node. Its methods may be called from any goroutine. Those that change
// the data directory or the process (Init, Prepare, Start, Stop, Rewind, Clone, Recover) are serialized.
//
// The mutable state is in parts, each declared with its mutex in the file of its job. The methods of Postgres
// coordinate them. Locks are taken in this order:
//
//	lifecycleMu, promoter.mu, those of pgconfig.Manager, writer.mu, supervisor.mu, sessions.mu
//
// slotLock.mu, trust.mu and databases.surveyMu are held across SQL statements, and come before writer.mu. Every other
// mutex is a leaf: no lock of this package is taken while it is held.
type Postgres struct {
	// Set by New.
	opt         Options
	dir         *datadir.Dir
	tablespaces *tablespace.Manager
	config      *pgconfig.Manager
	stale       *indexcheck.Stale
	unlogged    *unlogged.Stage
	env         []string          // of the postmaster
	imageMajor  int               // major version of the image's postgres
	rowsLimit   time.Duration     // time limit for exporting discarded rows; tests raise it
	complaints  chan cluster.Page // damage.go

	credentials atomic.Pointer[Credentials] // nil: not set yet
	borrowed    atomic.Pointer[string]      // borrowedrole.go
	probedXID   atomic.Uint64               // commitprobe.go
	unloggedID  atomic.Uint64               // unlogged.go
	lifecycleMu sync.Mutex                  // serializes changes of the data directory and of the process

	keys       keyState           // passwords_rotation.go
	supervisor supervisor         // server.go
	sessions   sessionPool        // sessionpool.go
	databases  databaseChooser    // sessiondb.go
	trust      trustCache         // trust.go
	fencer     fencer             // fence.go
	promoter   promoter           // promote.go
	idleSlots  idleSlots          // slots.go
	leftSlots  idleSlots          // slots.go
	slotLock   slotLock           // slots.go
	slotGuard  slotguard.Guard    // logical_lost.go
	converter  slotConverter      // logical_convert.go
	checker    health.Checker     // diagnose.go
	ending     logfilter.Window   // serverlog.go
	abandoning logfilter.Window   // session.go
	hangs      hangDetector       // status.go
	kits       kitCache           // programs.go
	writer     fileWriter         // files.go
	pending    pendingTablespaces // tablespaces.go
	upgrade    upgradeState       // upgrade.go
	surveyed   imageAnswer        // imagesurvey.go; guarded by lifecycleMu
	shortfall  spaceShortfall     // clone.go; guarded by lifecycleMu
}

// New checks the options and returns a Postgres that is not running.
func New(opt Options) (*Postgres, error) {
	if opt.Children == nil || opt.DataDir == "" || opt.StateDir == "" || opt.BinDir == "" ||
		opt.Incarnation == 0 || opt.ReplUser == "" {
		return nil, errors.New("set up postgres: a required option is missing")
	}
	args, err := conf.ParseArgs(opt.ServerArgs)
	if opt.InPlace != nil {
		args, err = conf.ArgsInPlace(opt.ServerArgs), nil
	}
	if err != nil {
		return nil, err
	}
	if opt.ReplUser == conf.LocalRole || strings.HasPrefix(opt.ReplUser, "/") {
		return nil, fmt.Errorf("set up postgres: replication user %q cannot be used", opt.ReplUser)
	}
	setDefaults(&opt)
	p := &Postgres{
		opt: opt, rowsLimit: rowsLimit, complaints: make(chan cluster.Page, 8),
		supervisor: supervisor{exits: make(chan Exit, 16)},
		sessions:   sessionPool{templateLogin: make(chan struct{}, 1), passwordLookup: make(chan struct{}, 1)},
		fencer:     fencer{killAfter: killAfter},
	}
	if args.DataDir != "" && args.ConfigFile == "" {
		// As in the images of Supabase: -D names the directory of the configuration, which says where the data is.
		args.ConfigFile = filepath.Join(args.DataDir, "postgresql.conf")
	}
	p.tablespaces = tablespace.New(tablespace.Options{DataDir: opt.DataDir, Node: opt.Node, Incarnation: opt.Incarnation, Lost: opt.Lost, Pulse: opt.Pulse})
	p.dir = datadir.New(datadir.Options{
		Path: opt.DataDir, State: opt.StateDir, KeepOld: opt.KeepOld, WALDir: opt.separateWALDir(), Node: string(opt.Node), Spaces: p.tablespaces, Log: opt.Log,
	})
	p.imageMajor = opt.Major
	if opt.Major == 0 {
		if p.imageMajor, err = p.probeMajor(kit.Programs{Bin: opt.BinDir}); err != nil {
			return nil, err
		}
	}
	p.databases.load(p.databasesFile())
	p.loadBorrowedRole()
	p.config = p.newConfig(args)
	p.stale = &indexcheck.Stale{Ask: p.queryDatabase, Dir: opt.StateDir, Manual: opt.ManualReindex, Unusable: isUnusableDatabase}
	p.unlogged = &unlogged.Stage{DataDir: opt.DataDir, Pipe: filepath.Join(opt.RunDir, "unlogged"), SetRecoveryEndCommand: p.config.SetRecoveryEndCommand}
	p.env = serverEnv(opt.Env, p.serviceFile())
	for _, dir := range []string{opt.StateDir, p.confDir(), opt.RunDir} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, fmt.Errorf("set up postgres: %w", err)
		}
	}
	if err := p.openUpstream(); err != nil {
		return nil, fmt.Errorf("set up postgres: %w", err)
	}
	return p, nil
}

func setDefaults(o *Options) {
	if o.RunDir == "" {
		o.RunDir = filepath.Join(o.StateDir, "run")
	}
	if o.Superuser == "" {
		o.Superuser = "postgres"
	}
	if o.EnsureInit == "" {
		o.EnsureInit = "docker-ensure-initdb.sh"
	}
	if o.Entrypoint == "" {
		o.Entrypoint = officialEntrypoint
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Stdout == nil {
		o.Stdout = os.Stdout
	}
	if o.Stderr == nil {
		o.Stderr = os.Stderr
	}
}

// SetCredentials must be called before anything that starts Postgres or connects to it.
func (p *Postgres) SetCredentials(c Credentials) { p.credentials.Store(&c) }

func (p *Postgres) creds() Credentials {
	if c := p.credentials.Load(); c != nil {
		return *c
	}
	return Credentials{}
}

// Close closes what New has opened. Postgres must have exited.
func (p *Postgres) Close() error {
	p.config.Close()
	return p.fencer.parking.Close()
}
