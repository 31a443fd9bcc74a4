// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"log/slog"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/node/archive"
	"github.com/pgquorum/pgquorum/pgctl"
)

// A node that lists no peers waits some seconds before it forms a cluster, in case it belongs to an existing one. If it is
// to restore a backup, it downloads that meanwhile (PROTOCOL 19.9).
//
// Nothing but the download happens before the agent orders the restore. So the data directory counts as unfinished, and no
// crash can leave data that the node would bring into an existing cluster. For the same reason the backup's key-value
// store waits under another name.

// earlyRestore is a restore that has begun before the agent's order. A nil one has not begun.
type earlyRestore struct {
	cancel  context.CancelFunc
	ordered chan struct{} // closed by finish
	ended   chan struct{} // closed once err is set
	err     error

	mu   sync.Mutex
	note string       // the latest progress
	show func(string) // nil until the order
}

// restoreSteps are the parts of a restore. fetch writes the key-value store to the file that it is given.
type restoreSteps struct {
	restore   func(context.Context, pgctl.FetchBackup) error
	fetch     func(show func(string), storeFile string) pgctl.FetchBackup
	storeFile string
}

func (s *localServer) restoreSteps() restoreSteps {
	fetch := func(show func(string), storeFile string) pgctl.FetchBackup {
		return archive.RestoreDataDir(&s.n.opt.Config, s.n.log, show, storeFile)
	}
	return restoreSteps{restore: s.pg.Restore, fetch: fetch, storeFile: s.n.restoredStoreFile()}
}

// mayRestoreEarly reports whether a node with this offer will restore a backup, unless it finds an existing cluster.
func (n *node) mayRestoreEarly(o cluster.Offer) bool {
	isAlone := len(o.Settings.Peers) == 1 && n.server != nil && !o.Learner
	needsData := !o.HasData && o.Waits == "" && n.follower == nil
	return isAlone && needsData && n.opt.Config.Restore != ""
}

func beginEarlyRestore(ctx context.Context, steps restoreSteps, log *slog.Logger) *earlyRestore {
	ctx, cancel := context.WithCancel(ctx)
	r := &earlyRestore{cancel: cancel, ordered: make(chan struct{}), ended: make(chan struct{})}
	waitingStore := steps.storeFile + ".early"
	fetch := steps.fetch(r.report, waitingStore)
	fetchAndWait := func(ctx context.Context, dir string, place func(uint32, string) (string, error)) ([]string, func() error, error) {
		settings, done, err := fetch(ctx, dir, place)
		if err != nil {
			return nil, nil, err
		}
		select {
		case <-r.ordered:
			err = durable.Rename(waitingStore, steps.storeFile)
		case <-ctx.Done():
			err = ctx.Err()
		}
		if err != nil {
			return nil, nil, errors.Join(err, done())
		}
		return settings, done, nil
	}
	go func() {
		defer close(r.ended)
		defer cancel()
		r.err = errors.Join(steps.restore(ctx, fetchAndWait), durable.Remove(waitingStore))
		if r.err != nil {
			log.Debug("the early restore has ended", "err", r.err)
		}
	}()
	return r
}

func (r *earlyRestore) report(note string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.note = note
	if r.show != nil {
		r.show(note)
	}
}

// isRunning is false after a failure. The restore then begins again at the order: a bucket that starts together with the
// node may not have been up yet.
func (r *earlyRestore) isRunning() bool {
	if r == nil {
		return false
	}
	select {
	case <-r.ended:
		return false
	default:
		return true
	}
}

// finish lets a running restore go on after its download, and returns its result.
func (r *earlyRestore) finish(ctx context.Context, show func(string)) error {
	r.mu.Lock()
	r.show = show
	if r.note != "" {
		show(r.note)
	}
	r.mu.Unlock()
	close(r.ordered)
	defer context.AfterFunc(ctx, r.cancel)()
	<-r.ended
	return r.err
}

// abandon ends the restore, and waits until what it has downloaded is deleted.
func (r *earlyRestore) abandon() {
	if r == nil {
		return
	}
	r.cancel()
	<-r.ended
}
