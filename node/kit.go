// SPDX-License-Identifier: Apache-2.0

package node

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
)

const (
	kitPollInterval = 250 * time.Millisecond
	kitPatience     = 30 * time.Second // for a settled cluster
	kitRecheck      = 10 * time.Second // after a start, until a kit is compared with the image
	kitFirstRetry   = 10 * time.Second
	kitLastRetry    = time.Hour
)

// kitSaver saves the image's Postgres binaries, the "kit", to the volume (PROTOCOL 20.1). The next container may have the
// image of another major version at any time, and cannot start the data without them.
type kitSaver struct {
	running func() bool // this node's Postgres
	settled func() bool // a primary serves, and the cluster has no newcomer
	save    func(context.Context) error
	log     *slog.Logger
	delay   time.Duration // before the first attempt

	ran time.Duration // for how long Postgres was seen running
}

func (n *node) kitComponents() []component {
	if n.server == nil { // a witness has no data
		return nil
	}
	settled := func() bool {
		v := apiNode{n}.View()
		return v.ServingPrimary() != 0 && !hasNewcomer(v)
	}
	k := &kitSaver{running: n.pg.Running, settled: settled, save: n.runKitCommand, log: n.log}
	// The copy of an earlier image runs the data too, so the clients that return after a restart go first.
	if _, data := n.server.pg.Majors(); fsinfo.HasEntry(filepath.Join(n.opt.Postgres.StateDir, kit.Dir, strconv.Itoa(data))) {
		k.delay = kitRecheck
	}
	return []component{{"kit", infallible(k.run)}}
}

// hasNewcomer reports whether a linked member is on its way into the durability set.
func hasNewcomer(v *view.View) bool {
	return slices.ContainsFunc(v.State.Members, func(m cluster.Member) bool {
		return !m.Witness && !m.Learner && v.Linked(m.Inc) && !slices.Contains(v.State.D.Set, m.Inc)
	})
}

// run returns when the kit is saved, or when ctx ends. Clients wait during a restart, so no stop waits for the copy.
func (k *kitSaver) run(ctx context.Context) {
	poll.Sleep(ctx, k.delay)
	for retry := kitFirstRetry; k.awaitTurn(ctx); retry = min(2*retry, kitLastRetry) {
		err := k.save(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}
		k.log.Info("could not save the postgres binaries for a major upgrade", "err", err)
		poll.Sleep(ctx, retry)
	}
}

// awaitTurn waits until Postgres runs here and no failover or clone needs the disk. It returns false if ctx ends first.
func (k *kitSaver) awaitTurn(ctx context.Context) bool {
	for ; ctx.Err() == nil; poll.Sleep(ctx, kitPollInterval) {
		if !k.running() {
			continue
		}
		k.ran += kitPollInterval
		if k.settled() || k.ran > kitPatience {
			return true
		}
	}
	return false
}

// runKitCommand runs "pgquorum kit", and kills it when ctx ends.
func (n *node) runKitCommand(ctx context.Context) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	var output bytes.Buffer
	err = n.opt.Children.Run(ctx, proc.Spec{
		Path: program, Args: []string{"kit"}, Stderr: &output, Setpgid: true, Aside: true,
		Env: append(slices.Clone(n.opt.Postgres.Env), "PGQUORUM_STATE_DIR="+n.opt.Postgres.StateDir),
	})
	if err != nil {
		return fmt.Errorf("%w: %s", err, strings.TrimSpace(output.String()))
	}
	return nil
}
