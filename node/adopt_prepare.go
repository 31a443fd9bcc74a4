// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/data/adopted"
	"github.com/pgquorum/pgquorum/volume"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// The steps that run Postgres' own programs on a single server's data before a cluster begins with it, which is called
// adopting it: crash recovery, a check of its settings and access rules, and pg_checksums. Until the data has moved, the
// old server may be started on it again, so each check is repeated just before that.

// recoveringFile exists while this node runs crash recovery on the old server's data.
const recoveringFile = "recovering"

// adoption runs Postgres' programs on existing data, before and after the cluster begins with it.
type adoption struct {
	n         *node
	pg        pgctl.Standalone
	oldServer origin.KillWatch
	reportDue atomic.Bool // this process has adopted the data, and not yet logged what it found
}

// recoverKilled completes the shutdown of a replaced server that was killed in it, as Compose does after ten seconds
// (PROTOCOL 9.3.g). It returns an error while that server may be alive.
func (a *adoption) recoverKilled(ctx context.Context) error {
	dir, marker := a.n.opt.Old.Adopt, filepath.Join(a.n.opt.Postgres.StateDir, recoveringFile)
	resumes := fsinfo.HasEntry(marker)
	if resumes && origin.HasPostmaster(dir) { // it may be a new one
		return durable.Remove(marker)
	}
	// The container of a node in place held the lock that this node has now.
	wasInPlace := adopted.RanInPlace(dir) && fsinfo.HasEntry(filepath.Join(dir, "postmaster.pid"))
	if !resumes && !wasInPlace && !a.oldServer.Killed(dir, Now()) {
		if a.oldServer.Watching() {
			return fmt.Errorf("the old server on %s is stopping; if it was killed meanwhile, this node recovers its data after %s", dir, origin.SilenceLimit)
		}
		return nil
	}
	a.oldServer.Close()
	if fsinfo.HasEntry(filepath.Join(dir, "standby.signal")) || fsinfo.HasEntry(filepath.Join(dir, "recovery.signal")) {
		return errors.New("the data in " + dir + " is a standby's: take the volume of its primary")
	}
	a.n.log.Warn("the old server was killed while it stopped, recovering its data", "path", dir)
	a.n.forming.Store(&waitReason{why: "form a cluster: recovering the data of the old server"})
	if err := durable.WriteFile(marker, nil); err != nil {
		return err
	}
	if err := a.pg.RecoverKilled(ctx, dir); err != nil {
		return fmt.Errorf("recover the data in %s: %w", dir, err)
	}
	return durable.Remove(marker)
}

// checkSettings returns an error if the old server's access rules would not stay in force, or if clients would notice that
// it has been replaced. a may be nil.
func (a *adoption) checkSettings() error {
	if a == nil {
		return nil
	}
	dir := a.n.opt.Old.Adopt
	if err := a.checkReplaced(dir); err != nil {
		return err
	}
	if err := a.pg.CheckAccess(dir); err != nil {
		return fmt.Errorf("there is data in %s whose access rules would be lost: %w", dir, err)
	}
	return nil
}

// checkReplaced compares the server that this node replaces with what the node and its gateway are about to use
// (PROTOCOL 9.3.i).
func (a *adoption) checkReplaced(dir string) error {
	cfg := &a.n.opt.Config
	if cfg.AdoptFrom == "" || dir == a.n.opt.Postgres.DataDir {
		return nil
	}
	if err := origin.CheckOptions(dir, cfg.Args); err != nil {
		return err
	}
	port := a.pg.ConfiguredPort(dir)
	if port != 0 && port != cfg.ServerPort() {
		return fmt.Errorf("the server on %s listened on port %d, and the gateway would not, so the data is untouched: "+
			"add PGPORT=%[2]d to the service's environment in your compose file, %s", dir, port, origin.RepeatInit)
	}
	return nil
}

// recordSettings precedes the move. The old server may have run since the data was offered, so it checks again. a may
// be nil.
func (a *adoption) recordSettings() error {
	if a == nil {
		return nil
	}
	old := a.n.opt.Old
	if !fsinfo.HasEntry(filepath.Join(old.Adopt, "global")) || volume.MoveInterrupted(a.n.opt.Postgres.DataDir) {
		return nil // an earlier attempt has recorded them, and begun to move the data
	}
	if err := old.Sound(); err != nil {
		return err
	}
	if err := a.checkSettings(); err != nil {
		return err
	}
	return a.pg.RecordSettings(old.Adopt)
}

// enableChecksums may take hours, so a request to stop ends it.
func (a *adoption) enableChecksums(ctx context.Context) (stopped bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() {
		var logged waitLog
		done <- a.pg.EnableChecksums(ctx, func(line string) {
			a.n.reportWaiting(&logged, waitReason{why: "form a cluster: enabling data checksums: " + strings.TrimSpace(line)})
		})
	}()
	select {
	case <-a.n.opt.Stop:
		cancel()
		<-done //nolint:errcheck // The error is that of the cancellation.
		return true, nil
	case err = <-done:
	}
	if err != nil {
		err = fmt.Errorf("enable data checksums: %w; to go on without them, remove PGQUORUM_ADOPT_CHECKSUMS", err)
	}
	return false, err
}

// findings adds to what a primary has found in its databases, and logs all of it once after an adoption.
func (a *adoption) findings(ctx context.Context, unlogged []string) ([]string, error) {
	all, err := a.pg.Advice(ctx)
	all = append(all, unlogged...)
	if err == nil && a.reportDue.Swap(false) {
		for _, text := range all {
			a.n.log.Warn("adopted data", "found", text)
		}
	}
	return all, err
}
