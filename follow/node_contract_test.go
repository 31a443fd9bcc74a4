// SPDX-License-Identifier: Apache-2.0

//go:build contract

package follow

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// node is a volume, and calls its Follower as package node does.
type node struct {
	*sites
	db     *pgtest.Server // only for clients: pgctl runs it
	inc    cluster.Incarnation
	volume string
	log    *os.File
	opt    Options

	// These last from boot to kill.
	*Follower
	pg      *pgctl.Postgres
	procs   *processes
	cancel  context.CancelFunc
	working sync.WaitGroup
}

// newNode returns a node with an empty volume, which does not run yet.
func (s *sites) newNode(name string, follows ...*pgtest.Server) *node {
	var err error
	if s.children == nil {
		s.children, err = proc.New(proc.Options{})
		s.must(err)
		s.t.Cleanup(s.children.Close)
	}
	volume, port := filepath.Join(s.lab.Dir, name), pgtest.FreePort(s.t)
	n := &node{sites: s, volume: volume, inc: cluster.Incarnation(port)}
	n.db = &pgtest.Server{Lab: s.lab, Name: name, Data: filepath.Join(volume, "data"), Port: port}
	s.must(os.Mkdir(volume, 0o700))
	n.log, err = os.Create(n.db.LogPath())
	s.must(err)
	n.opt = Options{
		DataDir: n.db.Data, StateDir: filepath.Join(volume, "state"),
		Slot: SlotName("seed", cluster.NodeName(name)), Log: slog.New(slog.NewTextHandler(n.log, nil)),
	}
	if follows != nil {
		n.opt.Address = addressOf(follows...)
	}
	s.t.Cleanup(func() {
		if s.t.Failed() {
			s.t.Logf("the log of %s ends with:\n%s", name, n.db.LogTail())
		}
		n.kill()
		n.log.Close()
	})
	return n
}

// streamingNode returns a node that has cloned a new source.
func (s *sites) streamingNode(name string, follows ...*pgtest.Server) *node {
	s.t.Helper()
	n := s.newNode(name, follows...)
	n.start()
	n.awaitRows(cluster.FollowStreaming, "first")
	return n
}

// boot opens the volume as a new PID 1 does.
func (n *node) boot() {
	n.t.Helper()
	n.procs = &processes{all: n.children, held: make(chan proc.Spec, 1), dead: make(chan struct{})}
	var err error
	n.pg, err = pgctl.New(pgctl.Options{
		DataDir: n.opt.DataDir, StateDir: n.opt.StateDir, BinDir: n.lab.Bin, Env: os.Environ(), OSUser: pgtest.User,
		ServerArgs: []string{"-c", "port=" + strconv.Itoa(n.db.Port), "-c", "listen_addresses=127.0.0.1", "-c", "unix_socket_directories=" + n.lab.Dir},
		Children:   n.procs, Node: cluster.NodeName(n.db.Name), Incarnation: n.inc, ReplUser: "pgquorum",
		Log: n.opt.Log, Stdout: n.log, Stderr: n.log,
	})
	n.must(err)
	n.pg.SetCredentials(pgctl.Credentials{Replication: "replication", Local: "local"})
	n.opt.Postgres = n.pg
	n.Follower, err = Open(n.opt)
	n.must(err)
	n.must(n.pg.Recover(n.t.Context()))
}

// start boots the node, and lets it follow.
func (n *node) start() {
	n.t.Helper()
	n.boot()
	n.work(n.followSource)
}

func (n *node) followSource(ctx context.Context) { n.Run(ctx, func() error { return nil }) }

// work runs a job in the background until endWork.
func (n *node) work(job func(context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	n.working.Go(func() { job(ctx) })
}

func (n *node) endWork() {
	if n.cancel != nil {
		n.cancel()
	}
	n.working.Wait()
}

func (n *node) stopFollowing() {
	n.t.Helper()
	n.endWork()
	n.must(n.Stop(n.t.Context()))
}

// promote is the command, in a standby cluster of this node and its peers.
func (n *node) promote(mayLose bool, peers ...*node) error {
	var offers []cluster.Offer
	var settings cluster.FormationSettings
	all := append([]*node{n}, peers...)
	for _, m := range all {
		settings.Peers = append(settings.Peers, cluster.NodeName(m.db.Name))
	}
	for i, m := range all {
		status, system := m.Status()
		offers = append(offers, cluster.Offer{Name: settings.Peers[i], Inc: m.inc, Settings: settings, Waits: "it follows", Follow: &status, System: system})
	}
	_, err := n.Promote(n.t.Context(), offers, mayLose)
	return err
}

// finalEnd is the end of WAL that a promoted node offers, by which the founder is chosen.
func (n *node) finalEnd() cluster.Position {
	n.t.Helper()
	offer, err := n.FinalOffer(n.t.Context())
	n.must(err)
	return offer.End
}

// found makes a promoted node that no longer follows the primary of a new cluster.
func (n *node) found() {
	n.t.Helper()
	if status, _ := n.Status(); !status.Promoted || n.finalEnd().LSN == 0 {
		n.t.Fatalf("%s is not promoted, or offers no copy: %+v", n.db.Name, status)
	}
	n.must(n.pg.EndRecovery(n.t.Context()))
	n.startPrimary()
}

func (n *node) startPrimary() {
	n.t.Helper()
	n.must(n.pg.Prepare(n.t.Context()))
	n.must(n.pg.Start(n.t.Context(), pgctl.StartSpec{}))
}

// takeOver is a whole promotion.
func (n *node) takeOver(mayLose bool) {
	n.t.Helper()
	n.must(n.promote(mayLose))
	n.stopFollowing()
	n.found()
}
