// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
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
	"github.com/pgquorum/pgquorum/guc"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/datadir"
	"github.com/pgquorum/pgquorum/pgctl/kit"
	"github.com/pgquorum/pgquorum/pgctl/major"
	"github.com/pgquorum/pgquorum/pgctl/proc"
	"github.com/pgquorum/pgquorum/pgctl/procfs"
	"github.com/pgquorum/pgquorum/pgctl/tablespace"
	"github.com/pgquorum/pgquorum/pgctl/upstream"
	"github.com/pgquorum/pgquorum/pgctl/wal"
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
	// KillAll ends every process of Postgres at once (PROTOCOL 4.5.b).
	KillAll() error
	// Gone waits until no process is left.
	Gone(ctx context.Context) error
}

// Credentials are the certificate that Postgres shows, and the passwords of our roles. All nodes have the same,
// except for Cert and Key.
type Credentials struct {
	Replication Secret
	Local       Secret // for our local role, where peer authentication fails because our OS user has no name (docker run --user 1234)
	Cert, Key   []byte // PEM; empty: the user configures TLS
	Root        []byte // PEM of the authority that signed Cert
}

// Options is what New needs. Children, DataDir, StateDir, BinDir, Incarnation and ReplUser are required.
type Options struct {
	DataDir    string   // PGDATA
	StateDir   string   // our own files, beside PGDATA
	RunDir     string   // runtime directory for our sockets; default StateDir/run
	BinDir     string   // where the image's postgres and its tools are; see Programs
	ServerArgs []string // the user's arguments after "postgres"
	Env        []string // the user's environment, with the HOME of OSUser; Postgres gets a part of it
	OSUser     string   // the name of the user that runs Postgres; empty: his user id has none

	Children    Children
	Node        cluster.NodeName
	Incarnation cluster.Incarnation
	ReplUser    string
	ReplTLS     bool
	ReplFrom    []string // addresses the replication role may come from, as in pg_hba.conf
	// Linked returns the addresses of the members that are connected now; their standbys come from there. Default:
	// none.
	Linked func() []netip.Addr

	Superuser  string // default postgres
	EnsureInit string // default docker-ensure-initdb.sh
	Entrypoint string // default docker-entrypoint.sh
	KeepOld    int    // how many data directories that clones replaced are kept
	// Lost says why files at a path are lost with the container; empty: they are on a volume. Default: empty for every
	// path.
	Lost           func(path string) string
	Log            *slog.Logger
	Stdout, Stderr io.Writer // of Postgres; default: ours
}

// Postgres is the database server of this node. Its methods may be called from any goroutine. Those that change files
// or the process (Init, Prepare, Start, Stop, Rewind, Clone, Recover) wait for one another.
type Postgres struct {
	opt     Options
	dir     *datadir.Dir
	args    conf.Args
	env     []string // of the postmaster
	image   int      // major version of the image's postgres
	exits   chan Exit
	file    *upstream.File
	parking *upstream.Parking
	spaces  *tablespace.Keeper
	trust   trust
	rules   userRules

	work     sync.Mutex // held by methods that must not run at the same time
	gate     sync.Mutex // held while the gate is being opened or closed
	setting  sync.Mutex // held while the managed file is written, or pg_hba.conf unless the gate is being opened or closed
	files    sync.Mutex // held while a file is written
	making   sync.Mutex // held while a replication slot is made or dropped
	plugging sync.Mutex // held while stub history files are written, and during a promotion

	credentials atomic.Pointer[Credentials] // nil: not set yet

	shut, hungWAL, hungTables procfs.Hang // see Status

	kills      atomic.Uint64 // counts calls of Kill, so that a Start that began earlier starts nothing after it
	mu         sync.Mutex
	kits       map[int]kit.Programs // those that were tried, by major version
	server     *server              // nil: not running
	upgrade    *major.Upgrade       // what MakeNew has prepared
	shutdown   string               // the last checkpoint of the data that Upgrade has upgraded
	applied    Settings             // as in the managed file
	copies     bool                 // this standby copies the primary's logical slots
	refuses    bool                 // new writes, likewise
	started    map[string]string    // the user's settings at the last start
	extra      []guc.Setting
	limits     map[string]int // of the data, at the last start in recovery
	raised     []guc.Setting  // those of which the user sets less
	closed     bool           // whether the gate is closed, as last written
	admitted   []string       // the addresses from which the replication role may come, as last written
	unproved   bool           // it was closed while no probe got an answer
	closing    *procfs.Ending // the sessions of before it was closed; nil: it is open, or was closed from the start
	checked    bool           // a new session has shown the settings that were applied last
	kept       [keptCount]*session
	homes      homes
	evictions  atomic.Uint64 // changes when sessions of ours are ended: see evicted
	renewed    atomic.Int64  // the second in which renew has tried last
	connecting chan struct{} // held while connecting to template1
	lookingUp  chan struct{} // held while a password is looked up for a gateway
	autoSeen   fileStamp
	undoing    atomic.Bool      // an override may be gone from its file, and still be in force
	created    []wal.Tablespace // tablespaces that the next start creates when it replays the WAL; see Position
	unfenced   time.Time        // since when fences wait for a WAL receiver to end; zero: they do not

	lacked lack // under work

	killAfter time.Duration // default killAfter
	rowsLimit time.Duration // default rowsLimit
}

// New checks the options and returns a Postgres that is not running.
func New(opt Options) (*Postgres, error) {
	if opt.Children == nil || opt.DataDir == "" || opt.StateDir == "" || opt.BinDir == "" ||
		opt.Incarnation == 0 || opt.ReplUser == "" {
		return nil, errors.New("make postgres: a required option is missing")
	}
	args, err := conf.ParseArgs(opt.ServerArgs)
	if err != nil {
		return nil, err
	}
	if opt.ReplUser == conf.LocalRole || strings.HasPrefix(opt.ReplUser, "/") {
		return nil, fmt.Errorf("make postgres: replication user %q cannot be used", opt.ReplUser)
	}
	setDefaults(&opt)
	p := &Postgres{
		opt: opt, args: args, kits: map[int]kit.Programs{}, exits: make(chan Exit, 16), killAfter: killAfter, rowsLimit: rowsLimit,
		connecting: make(chan struct{}, 1), lookingUp: make(chan struct{}, 1),
	}
	if args.DataDir != "" && args.ConfigFile == "" {
		// As in the images of Supabase: -D names the directory of the configuration, which says where the data are.
		p.args.ConfigFile = filepath.Join(args.DataDir, "postgresql.conf")
	}
	p.spaces = tablespace.New(tablespace.Options{DataDir: opt.DataDir, Node: opt.Node, Incarnation: opt.Incarnation, Lost: opt.Lost})
	p.dir = datadir.New(datadir.Options{Path: opt.DataDir, State: opt.StateDir, KeepOld: opt.KeepOld, Spaces: p.spaces, Log: opt.Log})
	if p.image, err = p.version(kit.Programs{Bin: opt.BinDir}); err != nil {
		return nil, err
	}
	p.loadHomes()
	p.env = serverEnv(opt.Env, p.serviceFile())
	for _, dir := range []string{opt.StateDir, p.confDir(), opt.RunDir} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, fmt.Errorf("make postgres: %w", err)
		}
	}
	if err := p.openUpstream(); err != nil {
		return nil, fmt.Errorf("make postgres: %w", err)
	}
	return p, nil
}

// SetCredentials must be called before anything that starts Postgres or connects to it.
func (p *Postgres) SetCredentials(c Credentials) { p.credentials.Store(&c) }

func (p *Postgres) creds() Credentials {
	if c := p.credentials.Load(); c != nil {
		return *c
	}
	return Credentials{}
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
		o.Entrypoint = "docker-entrypoint.sh"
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

func (p *Postgres) confDir() string              { return filepath.Join(p.opt.StateDir, "pg") }
func (p *Postgres) confFile(name string) string  { return filepath.Join(p.confDir(), name) }
func (p *Postgres) stateFile(name string) string { return filepath.Join(p.opt.StateDir, name) }
func (p *Postgres) dataFile(name string) string  { return filepath.Join(p.opt.DataDir, name) }
func (p *Postgres) serviceFile() string          { return p.confFile("service.conf") }

// SlotName is the physical slot that the member with this incarnation uses on its upstream.
func SlotName(i cluster.Incarnation) string { return cluster.SlotName(i) }

// userFile is the path of one of the user's configuration files.
func (p *Postgres) userFile(name string) string { return p.userFileBy(name, p.userSettings) }

// userFileBy is userFile for a caller that has read the settings already.
func (p *Postgres) userFileBy(name string, user func() map[string]string) string {
	switch name {
	case "postgresql.conf":
		if p.args.ConfigFile != "" {
			return p.args.ConfigFile
		}
	case "pg_hba.conf":
		if f := user()["hba_file"]; f != "" {
			return f
		}
	case "pg_ident.conf":
		if p.args.IdentFile != "" {
			return p.args.IdentFile
		}
		if f := user()["ident_file"]; f != "" {
			return f
		}
	}
	return p.dataFile(name)
}

// userSettings are the settings of the user's files, ALTER SYSTEM and the command line. A file that cannot be read is
// left out: Postgres reports it at its start.
func (p *Postgres) userSettings() map[string]string { return p.settingsIn(p.opt.DataDir) }

// settingsIn are those that a server on this data directory would have.
func (p *Postgres) settingsIn(dir string) map[string]string {
	out, err := conf.Load(conf.Disk{}, cmp.Or(p.args.ConfigFile, filepath.Join(dir, "postgresql.conf")))
	if err != nil {
		out = map[string]string{}
	}
	if auto, err := conf.Load(conf.Disk{}, filepath.Join(dir, "postgresql.auto.conf")); err == nil {
		for k, v := range auto {
			out[k] = v
		}
	}
	for _, s := range p.args.Settings {
		out[s.Name] = s.Value
	}
	return out
}

// serverEnv is the environment of the postmaster. libpq inside the WAL receiver obeys environment variables (PROTOCOL
// 1.8), and every superuser can read those of a backend, so many are left out.
func serverEnv(env []string, serviceFile string) []string {
	var out []string
	for _, kv := range env {
		if !strings.HasPrefix(kv, "POSTGRES_PASSWORD") && !strings.HasPrefix(kv, "PGQUORUM_") {
			out = append(out, kv)
		}
	}
	return upstream.Env(out, serviceFile)
}
