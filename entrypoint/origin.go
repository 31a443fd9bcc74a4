// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/entrypoint/internal/origin"
	"github.com/pgquorum/pgquorum/entrypoint/node"
	"github.com/pgquorum/pgquorum/entrypoint/volume"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// When a cluster replaces a single server, one node adopts that server's data, and moves it into its own data directory
// on the same volume. The directory that the data came from is its origin. It is recorded, so that `pgquorum leave` can
// move the data back.
//
// The old container may be started again by mistake, and would run initdb in the empty origin. So that gets a guard: a
// few files with which an image skips initdb, and Postgres exits with an explanation (PROTOCOL 9.3.f).

// oldServerWait is how long a node stays root, and has no status, while a server of another user stops.
const oldServerWait = 10 * time.Minute

// awaitOldServer waits for a stopping server whose files the node has to chown. It reports whether it has waited.
func (m *member) awaitOldServer(ctx context.Context, facts volume.Facts, replaced string) (waited bool) {
	ctx, cancel := context.WithTimeout(ctx, oldServerWait)
	defer cancel()
	for _, d := range facts.Data {
		if d.PIDFile && m.ownedByOtherUser(d.Path) && (d.Path == replaced || origin.Stopping(d.Path)) {
			m.log.Info("waiting for the old server to stop", "path", d.Path)
			// After the limit, the status says what to do.
			_ = poll.Until(ctx, lockPoll, func() (bool, error) { return !exists(filepath.Join(d.Path, "postmaster.pid")), nil })
			waited = true
		}
	}
	return waited
}

// planOrigin decides which directory the data returns to. replaced is the data directory of PGQUORUM_ADOPT_FROM.
func (m *member) planOrigin(replaced string) {
	m.origin = replaced
	if replaced == "" && m.cfg.Adopt {
		m.origin = m.old.Adopt
	}
	if replaced == "" || replaced == m.dataDir || m.old.Adopt != "" || m.old.Waits != "" {
		return
	}
	// The replaced server has left no data to move. Its directory gets a guard all the same.
	m.old.Guard = func() error { return origin.Guard(replaced, m.dataDir, m.major) }
	switch {
	case m.cfg.Restore != "" || !m.cfg.Follow.Empty(): // the data comes from elsewhere
	case m.lastEnd != nil: // the guard is that of a spare copy, whose cluster has left its data on another node
	case origin.Guarded(replaced):
		m.old.Missing = "its volume has had a database, but " + m.dataDir + " is empty: correct PGDATA, or restore a backup; " +
			"if the database is to be empty, give it an empty volume"
	case !m.cfg.Adopt:
		m.log.Warn("there is no data to adopt, so unless another node has some, the database begins empty: if you expected data here, check the names of the project and the volume", "path", replaced)
	}
}

// recordOrigin remembers where pgquorum leave puts the data. It precedes the chown of the data.
func (m *member) recordOrigin() error {
	if m.origin == "" {
		return nil
	}
	o := origin.Origin{Dir: m.origin}
	if info, err := os.Stat(filepath.Join(o.Dir, "PG_VERSION")); err == nil && ownerUID(info) != m.user.UID {
		o.UID = ownerUID(info)
	}
	if err := m.user.makeDir(o.Dir, 0o700); err != nil {
		return err
	}
	return m.user.runAs(func() error {
		known, err := origin.Load(m.stateDir)
		moved := known.Dir != "" && exists(filepath.Join(m.dataDir, "PG_VERSION"))
		if err != nil || moved || (known.Dir == o.Dir && o.UID == 0) { // an earlier start has seen it as it was
			return err
		}
		return o.Save(m.stateDir)
	})
}

// renewGuards keeps the single server out of a member's volume, although its image or the mount may have changed since
// the last start. The node works without a guard, so a failure is only logged.
func (m *member) renewGuards() {
	if !exists(m.statePath("raft")) { // the data has not moved yet
		return
	}
	err := m.user.runAs(func() error {
		recorded, err := origin.Load(m.stateDir)
		if err != nil || recorded.Dir == "" {
			return err
		}
		for _, dir := range slices.Compact([]string{recorded.Dir, origin.Expected(m.cfg.AdoptFrom, recorded.Dir, m.major)}) {
			needsGuard := origin.Guarded(dir) || m.cfg.AdoptFrom != ""
			if !needsGuard || config.Inside(dir, m.dataDir) || !volume.OnSameMount(dir, m.dataDir) {
				continue
			}
			if err := durable.Mkdir(dir, 0o700); err != nil {
				return err
			}
			if err := origin.Guard(dir, m.dataDir, m.major); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		m.log.Warn("configuration", "reason", "a single server could start an empty database on this volume: "+err.Error())
	}
}

// checkMount is for a swapped project: one in which a Compose override file from `pgquorum init` puts the cluster in
// the server's place. It keeps the node from touching any volume while the override disagrees with the user's file
// about where the data is mounted. It reports whether the node may go on.
func (m *member) checkMount() bool {
	moved := origin.MovedMount(m.cfg.Postgres.DataDir, volume.IsMountPoint)
	if moved == "" {
		return true
	}
	m.dataDir = m.cfg.Postgres.DataDir
	m.old = node.ExistingData{Member: true, Waits: "your compose file now mounts the data at " + moved + ", and the override does not know that yet: " + origin.RepeatInit}
	return false
}
