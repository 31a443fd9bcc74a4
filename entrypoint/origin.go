// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/node"
	"github.com/pgquorum/pgquorum/volume"
	"github.com/pgquorum/pgquorum/volume/datamount"
	"github.com/pgquorum/pgquorum/volume/origin"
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
// facts.Data are the data directories found on the volume, and replaced is that of the server which the node replaces.
func (m *member) awaitOldServer(ctx context.Context, facts volume.Facts, replaced string) (waited bool) {
	ctx, cancel := context.WithTimeout(ctx, oldServerWait)
	defer cancel()
	for _, d := range facts.Data {
		if d.PIDFile && m.ownedByOtherUser(d.Path) && (d.Path == replaced || origin.Stopping(d.Path)) {
			m.log.Info("waiting for the old server to stop", "path", d.Path)
			// After the limit, the status says what to do.
			_ = poll.Until(ctx, lockPoll, func() (bool, error) { return !fsinfo.HasEntry(filepath.Join(d.Path, "postmaster.pid")), nil })
			waited = true
		}
	}
	return waited
}

// planOrigin decides which directory the data returns to. replaced is the data directory of the replaced server, by
// PGQUORUM_ADOPT_FROM, or "". m.old is what the search of the volume has found: Adopt is the directory with data to
// adopt, and Waits is why the node stays inactive until an operator decides. Without either, this sets Guard, which
// runs when the node enters a cluster, and perhaps Missing, a reason to join a cluster but form no empty one.
func (m *member) planOrigin(replaced string) {
	m.origin = replaced
	if replaced == "" && m.cfg.Adopt { // PGQUORUM_ADOPT=yes: the origin is wherever the data was found
		m.origin = m.old.Adopt
	}
	if replaced == "" || replaced == m.dataDir || m.old.Adopt != "" || m.old.Waits != "" {
		return
	}
	// The replaced server has left no data to move. Its directory gets a guard all the same.
	m.old.Guard = func() error { return origin.Guard(replaced, m.dataDir, m.major) }
	switch {
	case m.cfg.Restore != "" || !m.cfg.Follow.Empty(): // the data comes from elsewhere
	// lastEnd is set if `pgquorum leave` has ended this volume's last cluster. That gave the data back on another node,
	// so a guard here is no sign of a lost database.
	case m.lastEnd != nil: // nothing is missing
	case origin.Guarded(replaced): // data has moved out of it before, and is gone
		m.old.Missing = "its volume has had a database, but " + m.dataDir + " is empty: correct PGDATA, or restore a backup; " +
			"if the database is to be empty, move its volume aside"
	case !m.cfg.Adopt: // with PGQUORUM_ADOPT=yes, the node waits for data instead
		m.log.Warn("there is no data to adopt, so unless another node has some, the database begins empty: if you expected data here, check the names of the project and the volume", "path", replaced)
	}
}

// recordOrigin remembers where pgquorum leave puts the data, and its owner if that is not the node's user. So it
// precedes the chown of the data.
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
		moved := known.Dir != "" && fsinfo.HasEntry(filepath.Join(m.dataDir, "PG_VERSION"))
		// The record stays once the data has moved. It also stays if no other owner is seen, because an earlier start
		// may have recorded one before its chown.
		if err != nil || moved || (known.Dir == o.Dir && o.UID == 0) { // keep the record
			return err
		}
		return o.Save(m.stateDir)
	})
}

// renewGuards keeps the single server out of a member's volume, although its image or the mount may have changed since
// the last start. The node works without a guard, so a failure is only logged.
func (m *member) renewGuards() {
	if !fsinfo.HasEntry(m.statePath("raft")) { // the data has not moved yet
		return
	}
	err := m.user.runAs(func() error {
		recorded, err := origin.Load(m.stateDir)
		if err != nil || recorded.Dir == "" {
			return err
		}
		// Expected is where a server of the present image would look, which may differ from where the data came from.
		for _, dir := range slices.Compact([]string{recorded.Dir, origin.Expected(m.cfg.AdoptFrom, recorded.Dir, m.dataDir, m.major)}) {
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

// completeAside empties the node's directory if the user has decided against its data (PROTOCOL 9.19.c).
func (m *member) completeAside() error {
	if m.cfg.OriginalNode == "" {
		return nil
	}
	data := m.cfg.Postgres.DataDir
	layout := volume.FindLayout(volume.Request{DataDir: data, StateDir: m.cfg.StateDir}, volume.Facts{}) // as configured
	v := datamount.Volume{DataDir: data, StateDir: layout.StateDir}
	return m.user.runAs(func() error {
		aside, err := v.CompleteAside(time.Now())
		if aside != "" {
			m.log.Warn("the earlier data is set aside: delete it if you do not need it", "path", aside)
		}
		return err
	})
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
	// The node only reports this reason, and reads none of its state files.
	m.old = node.ExistingData{Member: true, Waits: "your compose file now mounts the data at " + moved + ", and the override does not know that yet: " + origin.RepeatInit}
	return false
}
