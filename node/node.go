// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/api/sql"
	"github.com/pgquorum/pgquorum/cluster"
	keys "github.com/pgquorum/pgquorum/cluster/store"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/secrets"
	"github.com/pgquorum/pgquorum/follow"
	"github.com/pgquorum/pgquorum/gateway"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/logqueue"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/node/archive"
	"github.com/pgquorum/pgquorum/node/gatewayproc"
	"github.com/pgquorum/pgquorum/node/guardian"
	"github.com/pgquorum/pgquorum/node/operator"
	"github.com/pgquorum/pgquorum/node/sockets"
	"github.com/pgquorum/pgquorum/node/watchdog"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/server/logfilter"
	"github.com/pgquorum/pgquorum/pgformat/perimeter"
	"github.com/pgquorum/pgquorum/pgformat/wal"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/fsm"
	"github.com/pgquorum/pgquorum/raft/transport"
	"github.com/pgquorum/pgquorum/volume/format1"
)

// The life of one node, in order: it reads its state files, starts the watchdog, and listens for peers and operators. It
// then forms or joins a cluster, starts raft, and runs the agent until that has stopped Postgres. The agent is the state
// machine that makes all decisions; its "shell" carries them out. The watchdog is a second process, which stops Postgres
// when the primary's lease ends, even if this one hangs.

// Options configure a node. The caller has validated them.
type Options struct {
	Agent    agent.Options // the node adds the persisted state
	Postgres pgctl.Options // without Linked and Doubt

	Config       config.Config                                         // for peers, secrets, ports and timeouts
	Formed       cluster.FormationSettings                             // with which it would form a cluster
	RestoresOnce bool                                                  // Config.Restore is that of PGQUORUM_RESTORE_ONCE
	Reread       func() (cfg config.Config, notes []string, err error) // reads the secret files again; may be nil

	Old        ExistingData // existing data on the volume
	Registered func() error // called once raft has this start; truncates the volume's list of starts
	KernelBoot string       // boot id of the host's kernel
	PID1       bool         // PID 1 of a PID namespace of its own

	Reincarnate func() (cluster.Incarnation, error) // gives the volume a new incarnation, for the next start; may be nil

	LastEnd *cluster.Demotion // of the cluster that the volume has left; nil: none

	// Left is called before Run returns if pgquorum leave has ended the cluster. It may be nil.
	Left    func(*secrets.Keeper)
	Secrets *secrets.Keeper // what Left has got in this process, which spares the stretching; nil: those of Config

	Grown  func()                // called before Run returns if it has adopted the data of a node in place
	Report func(guardian.Report) // called before Run returns on a node in place

	Children *proc.Children
	Stop     <-chan struct{} // a value for each request to stop
	Reload   <-chan struct{} // a value for each request to reload Postgres
	Log      *slog.Logger
	LogQueue *logqueue.Queue // through which Log and the children write; may be nil
}

// node is one run of a member.
type node struct {
	opt   Options
	log   *slog.Logger
	files *stateFiles

	pg      postgres
	server  *localServer          // nil: this node runs no Postgres
	clients *pgctl.GatewayClients // likewise, which its methods allow for
	idAges  *pgctl.IDAges         // likewise

	tr          atomic.Pointer[transport.Transport]
	links       *links
	gateways    *gateway.NodeServer
	secrets     *secrets.Keeper
	gatewayProc *gatewayproc.Supervisor // nil: this node has no gateway

	perimeter *perimeter.Perimeter // nil: this node lacks PGQUORUM_TUNNEL, or Postgres
	tunnels   *gatewayTunnels      // likewise

	relayed *sockets.Receiver // nil: this node shares no sockets

	collations collationCheck
	adoption   *adoption // takes over a single server's data; nil: this node runs no Postgres

	earlyRestore *earlyRestore // set before the agent starts

	follower   *follow.Follower               // nil: this node neither follows another server nor has done so
	followSeed string                         // stands for the cluster's secret seed in a standby cluster
	standby    atomic.Pointer[standbyCluster] // nil: it is not following now
	demotion   demotion
	inPlace    *inPlace   // nil: this is no node in place
	mount      *dataMount // nil: no node has the data mount of a swapped project on this host
	entry      entry      // entering a cluster and an earlier pgquorum leave exclude each other

	raft      *raft.Node
	fsm       fsm.FSM
	persisted persistedState
	loop      *agent.Loop
	shell     *shell
	watchdog  atomic.Pointer[watchdog.Client]
	fatal     chan error
	fresh     freshness // notices checks that hang or keep failing
	ticker    *sharedTicker
	pulse     poll.Pulse       // of the ticker
	pulseAt   time.Duration    // when the raft leader's message last set the tick; only for the agent's loop
	planned   logfilter.Window // open while the primary may end its streams on purpose
	endPlan   func()           // closes it; nil: it is closed
	doubt     atomic.Int64     // a time.Duration that is added to timeouts, since this node has run late
	unused    atomic.Bool      // polls of Postgres are rare

	configChanged chan struct{} // wakes replicateConfig

	backups        atomic.Pointer[archive.Supervisor] // nil: there are none
	finishBackups  func()                             // waits until the last WAL is archived
	stopKit        func()                             // ends the copy of the binaries
	backupAdvanced chan struct{}                      // from the agent to the supervisor

	operator  *operator.Service
	counters  *api.Counters
	kv        *keys.Service
	sqlServer *sql.Server

	clusterID      atomic.Pointer[string]
	formerClusters []string                   // IDs of the clusters from which this one was recovered
	forming        atomic.Pointer[waitReason] // nil: part of a cluster, or just started
	hasLeader      atomic.Bool                // raft has a leader, so a majority is up
	isLeader       atomic.Bool                // this node is the raft leader
}

// Exit codes of a node.
const (
	exitOK      = 0
	exitFailure = 1
	exitTemp    = 75
	exitConfig  = 78
)

// Now is CLOCK_BOOTTIME, the only clock of a node (PROTOCOL 4.5.a).
func Now() time.Duration {
	var ts unix.Timespec
	// A raw system call: it never blocks, so Go's scheduler need not wake its monitor thread.
	if _, _, e := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&ts)), 0); e != 0 {
		panic(fmt.Sprintf("read CLOCK_BOOTTIME: %v", e)) // available since Linux 2.6.39
	}
	return time.Duration(ts.Nano())
}

// Run runs a member until it stops, and returns the exit code of PID 1. If its cluster is demoted to a standby cluster,
// the node starts again as a part of that, in the same process.
func Run(ctx context.Context, opt Options) int {
	reloaded := opt.Secrets // a demotion must not bring back the secrets of the start
	for {
		n := &node{opt: opt, secrets: reloaded, log: opt.Log, fatal: make(chan error, 8), configChanged: make(chan struct{}, 1),
			backupAdvanced: make(chan struct{}, 1)}
		if code := n.runToExit(ctx); code != exitOK || !n.demotion.continues(ctx) {
			return code
		}
		if n.demotion.left { // pgquorum leave has ended the cluster, so no standby cluster follows
			if opt.Left != nil {
				opt.Left(n.secrets)
			}
			return exitOK
		}
		reloaded = n.secrets
		opt.Old, opt.Config = ExistingData{}, *reloaded.Current().Config
	}
}

func (n *node) runToExit(ctx context.Context) int {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	n.counters = api.NewCounters(n.refusedLinks)
	n.fsm.Program, n.fsm.Changed, n.fsm.Log = n.opt.Agent.Program, n.stateChanged, n.log
	n.startStoreService()
	code, err := n.run(ctx)
	if errors.Is(err, errDemoted) {
		return exitOK
	}
	if errors.Is(err, errGrown) {
		n.opt.Grown()
		return exitOK
	}
	if n.opt.Config.InPlace {
		return n.reportInPlace(code, err)
	}
	if err != nil {
		if errors.Is(err, raft.ErrCorrupt) {
			err = fmt.Errorf("%w%s", err, damagedFix)
		}
		n.log.Error("node exiting", "err", err)
		var outdated *cluster.OutdatedError
		switch {
		case errors.As(err, &outdated), errors.Is(err, format1.ErrSecret), errors.Is(err, errTwoOrigins):
			code = exitConfig
		case errors.Is(err, errNotFormed), errors.Is(err, errSetAside):
			code = exitTemp
		case code == exitOK:
			code = exitFailure
		}
	}
	return code
}

func (n *node) run(ctx context.Context) (int, error) {
	dogCtx, stopDog := context.WithCancel(ctx)
	defer stopDog()
	n.demotion.n = n
	n.links, n.gateways = newLinks(n), gateway.NewNodeServer(n.service, n.log)
	n.gateways.Shut, n.gateways.Nodes, n.gateways.Pulse = n.gatewayTrustProblem, n.links.gatewayNodes, &n.pulse
	n.gateways.Volumes = n.links.volumes
	n.gateways.Screen, n.gateways.ClientTCP = gatewayClients{n}.screen, gatewayClients{n}.tcpSettings
	n.gateways.Listening = gatewayClients{n}.listening
	if n.opt.Config.AdvertisePort != 0 {
		n.gateways.DirectPort = n.opt.Config.ServerPort()
	}
	n.gateways.Check, n.gateways.RequireCheck = gatewayClients{n}.check, n.opt.Config.GatewayHBA
	if n.opt.Config.GatewayKeep { // gateways may keep sessions connected across a change of primary
		n.gateways.Login = n.gatewayLogin
		n.gateways.Replicated = func(ctx context.Context) (flushed, replicated cluster.LSN, err error) {
			return n.pg.Replication().Positions(ctx)
		}
		n.gateways.Guard = gatewayCommits{n}
		n.gateways.Open = n.links.setOpenTransactions
		n.gateways.Moves, n.gateways.Commits = gatewayClients{n}, gatewayCommits{n}
		n.gateways.Query, n.gateways.SpareRoom = gatewayClients{n}.query, gatewayClients{n}.spareRoom
		n.gateways.ReaderLogins, n.gateways.OwnsXIDs = gatewayClients{n}.allowsReaderLogins, gatewayClients{n}.ownsXIDs
	}
	if n.opt.Config.ShareSockets && !n.opt.Config.Witness() {
		n.relayed = newRelayReceiver(n)
	}
	if n.opt.Old.Member { // a member's volume that cannot be used until an operator acts
		return n.runInactive(ctx)
	}
	if err := n.loadStateFiles(); err != nil {
		return exitFailure, err
	}
	if err := n.demotion.load(); err != nil {
		return exitFailure, err
	}
	// A volume is excluded if `pgquorum recover` has continued its cluster without it.
	why, err := n.files.exclusionReason(fsinfo.HasEntry(filepath.Join(n.opt.Postgres.DataDir, "PG_VERSION")))
	if err != nil {
		return exitFailure, err
	}
	if why != "" {
		n.opt.Old.Waits = why
		return n.runInactive(ctx)
	}
	if n.needsWatchdog() {
		if err := n.startWatchdog(dogCtx); err != nil {
			return exitFailure, err
		}
	}
	if err := n.prepare(ctx); err != nil {
		return exitFailure, err
	}
	servers, err := n.servers(ctx)
	if err != nil {
		_ = n.tr.Load().Close(true)
		return exitFailure, err
	}
	stop := n.startComponents(ctx, servers)
	defer stop()
	stopped, err := n.bootstrap(ctx)
	if err != nil || stopped {
		_ = n.tr.Load().Close(true)
		return exitOK, err
	}
	if err := n.startRaft(); err != nil {
		// With a corrupt raft log, the node may wait until it can join again as a different member.
		if s := (succession{n}); errors.Is(err, raft.ErrCorrupt) && n.inPlace == nil && s.allowed() {
			err = s.run(ctx, err)
		}
		_ = n.tr.Load().Close(true)
		return exitOK, err
	}
	code, err := n.runAgent(ctx)
	// The watchdog is about to exit, and this process may still block on its log.
	if err != nil && !errors.Is(err, errRecover) && n.inPlace == nil {
		_ = n.pg.Kill()
	}
	_ = n.tr.Load().Close(err == nil) // goodbye only after a planned stop (PROTOCOL 6.1)
	_ = n.raft.Close()
	if err == nil && code != agent.ExitOutdatedState {
		n.finishBackups() // archive the last WAL; peers no longer wait for us
	}
	if errors.Is(err, errRecover) { // lets `pgquorum recover` exit before the container does
		waitForExecs(procfs.List)
	}
	return code, err
}

// loadStateFiles reads the state files. If the volume needs a newer version, it fails before anything is changed.
func (n *node) loadStateFiles() (err error) {
	if n.files, err = openStateFiles(n.opt.Postgres.StateDir, n.opt.KernelBoot); err != nil {
		return err
	}
	return n.opt.Agent.Program.Meets(n.files.needs)
}

// prepare opens the files of the state directory, makes the certificates, and starts to listen for peers.
func (n *node) prepare(ctx context.Context) error {
	o := n.opt
	if err := n.migrateFormat1(); err != nil { // the state of the first release
		return err
	}
	if err := n.applyForcedRecovery(); err != nil {
		return err
	}
	if err := n.hideBootsIfRolledBack(); err != nil {
		return err
	}
	own := nodeSecrets{n}
	if err := own.open(); err != nil {
		return err
	}
	if err := n.deriveFollowSeed(n.secrets.Current().Members.Current); err != nil {
		return err
	}
	server := own.serverTLS()
	if err := n.openPostgres(); err != nil {
		return err
	}
	n.shell = newShell(n)
	n.persisted.level = n.files.needs.Level
	empty := ""
	n.clusterID.Store(&empty)
	if g, err := n.files.genesis(); err == nil {
		n.clusterID.Store(&g.ClusterID)
		if s, err := cluster.DecodeState(g.State); err == nil {
			n.formerClusters = s.Former
		}
	} else if !errors.Is(err, os.ErrNotExist) {
		return err
	}
	var err error
	if n.mount, err = openDataMount(n); err != nil {
		return err
	}
	n.operator = newOperator(n)
	// The watchdog holds a copy of each link's socket, so that peers can take the end of a link for the container's
	// death.
	var holder transport.Holder
	if n.needsWatchdog() { // only the death of a primary needs to be that certain (PROTOCOL 6.2.b)
		holder = n
	}
	listen := net.JoinHostPort(o.Config.Listen, strconv.Itoa(o.Config.Self.Port))
	if o.Config.InPlace {
		listen = ""
	}
	n.links.openBook()
	tr, err := transport.New(transport.Options{
		Self: o.Agent.Name, Listen: listen, Peers: n.links.peers,
		ServerTLS: server, CurrentClientTLS: own.clientTLS, Hello: n.hello, Accept: n.acceptPeer,
		Handler: n.links, Mismatch: n.links.mismatch, Holder: holder, Guest: n.announceFormat1(server), Logger: n.log,
		Doubt: n.currentDoubt, Pulse: &n.pulse, OtherAddresses: n.links.otherAddresses, Divert: n.tunnels.diversions(),
	})
	if err != nil {
		return fmt.Errorf("listen for peers: %w", err)
	}
	n.tr.Store(tr)
	tr.Rehold()
	return n.pg.Recover(ctx)
}

// machineOptions adds the persisted state to the agent's options.
func (n *node) machineOptions() agent.Options {
	o := n.opt.Agent
	// The promise is the oldest epoch whose primary this node may help. The floor is the WAL that it must regain after
	// a rewind or clone. servedHere says that a primary has run here since the host's last reboot.
	o.Promise, o.Floor, o.LastServed = n.files.promise, n.files.floor, n.files.servedHere
	// An error is reported by whoever needs the data.
	if d, err := n.pg.Disk(context.Background()); err == nil {
		o.HasData = d.Kind == pgctl.Present
	}
	if c, err := wal.ReadControl(n.opt.Postgres.DataDir); err == nil && c.State == wal.StateShutDown {
		o.StoppedFor = time.Since(c.CheckpointTime)
	}
	o.Watchdog = n.watchdog.Load() != nil
	return o
}

// runAgent runs the loop until the node stops on purpose or something fatal happens.
func (n *node) runAgent(ctx context.Context) (int, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan int, 1)
	go func() { done <- n.loop.Run(ctx) }()
	n.links.attach(n.loop)
	n.tr.Load().RefreshHello()
	n.stopKit = n.startComponents(ctx, n.kitComponents())
	defer n.stopKit() // a departure deletes its files next
	n.startComponents(ctx, n.watchers())
	n.finishBackups = n.startComponents(ctx, n.backupComponents())
	select {
	case code := <-done:
		return code, nil
	case err := <-n.fatal:
		return exitFailure, err
	case <-ctx.Done():
		return exitFailure, ctx.Err()
	}
}

// forwardEvents passes stop requests and exits of Postgres to the agent, and handles reload requests.
func (n *node) forwardEvents(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.opt.Stop:
			n.demotion.stopRequested.Store(true)
			n.mount.stopping()
			go n.stopKit() // a stopped standby waits for all processes, its ldd among them
			n.loop.Post(agent.StopRequested{})
		case <-n.opt.Reload:
			n.reload()
		case x := <-n.pg.Exits():
			if n.inPlace != nil { // the container ends with its server, as before the swap
				n.inPlace.exit.Store(&x.Status)
				n.loop.Post(agent.StopRequested{})
			}
			n.loop.Post(exitEvent(x))
		}
	}
}
