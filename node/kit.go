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

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
)

const (
	kitPollInterval = 250 * time.Millisecond
	kitPatience     = 30 * time.Second // for a serving primary
	kitGrace        = 30 * time.Second // at the node's exit, when Postgres has stopped and no peer waits for it
	kitFirstRetry   = 10 * time.Second
	kitLastRetry    = time.Hour
)

// kitSaver saves the image's Postgres binaries, the "kit", to the volume (PROTOCOL 20.1). The next container may have the
// image of another major version at any time, and cannot start the data without them.
type kitSaver struct {
	running func() bool // this node's Postgres
	serving func() bool // the cluster's primary
	save    func(context.Context) error
	log     *slog.Logger
	grace   time.Duration // for how long it goes on at the node's exit

	ran time.Duration // for how long Postgres was seen running
}

func (n *node) kitComponents() []component {
	if n.server == nil { // a witness has no data
		return nil
	}
	serving := func() bool { return apiNode{n}.View().ServingPrimary() != 0 }
	k := &kitSaver{running: n.pg.Running, serving: serving, save: n.runKitCommand, log: n.log}
	// The copy of an earlier image runs the data too, so a restart need not wait for a comparison with it.
	if _, data := n.server.pg.Majors(); !fsinfo.HasEntry(filepath.Join(n.opt.Postgres.StateDir, kit.Dir, strconv.Itoa(data))) {
		k.grace = kitGrace
	}
	return []component{{"kit", infallible(k.run)}}
}

// run returns when the kit is saved, or shortly after ctx ends. The node may be stopping for the very image that needs
// the kit, so one that has run Postgres still tries to finish it.
func (k *kitSaver) run(ctx context.Context) {
	lasting, cancel := withGrace(ctx, k.grace)
	defer cancel()
	for retry := kitFirstRetry; ; retry = min(2*retry, kitLastRetry) {
		k.awaitTurn(ctx)
		if k.ran == 0 {
			return
		}
		err := k.save(lasting)
		if err == nil {
			return
		}
		k.log.Info("could not save the postgres binaries for a major upgrade", "err", err)
		if ctx.Err() != nil {
			return
		}
		poll.Sleep(ctx, retry)
	}
}

// awaitTurn waits until Postgres runs here and no failover needs the disk, or until ctx ends.
func (k *kitSaver) awaitTurn(ctx context.Context) {
	for ctx.Err() == nil {
		if k.running() {
			k.ran += kitPollInterval
			if k.serving() || k.ran > kitPatience {
				return
			}
		}
		poll.Sleep(ctx, kitPollInterval)
	}
}

// withGrace returns a context that ends some time after its parent.
func withGrace(parent context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(parent))
	stop := context.AfterFunc(parent, func() { time.AfterFunc(grace, cancel) })
	return ctx, func() {
		stop()
		cancel()
	}
}

// runKitCommand runs "pgquorum kit", which has the lowest priority.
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
