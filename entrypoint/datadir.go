// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/follow"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/node"
	"github.com/pgquorum/pgquorum/volume"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// Images differ in where they keep PGDATA, so a volume may hold a database in another place than the configured one.
// Running initdb beside it would look like the loss of all data. So every start searches the volume first, with package
// volume, and this file acts on the result.
//
// A standalone server uses such data where it is. A member may adopt it: it offers the data to its peers as the
// cluster's first, and moves it into its own data directory once they agree. If the right choice is not clear, the
// member stays inactive: it changes nothing, and its status says what the operator has to do (m.old.Waits).

// locateDataDir finds this member's data and state directories, and any data that other images left on its volume
// (PROTOCOL 9.3, 9.11).
func (m *member) locateDataDir(ctx context.Context) error {
	asked := volume.Request{
		DataDir: m.cfg.Postgres.DataDir, StateDir: m.cfg.StateDir, Major: strconv.Itoa(m.major), Node: string(m.cfg.Self.Name),
		Ephemeral: m.cfg.AllowEphemeral, Member: true, Replaces: m.cfg.AdoptFrom,
	}
	facts, err := volume.Inspect(asked)
	if err != nil {
		return fmt.Errorf("%w: %w", errEnvironment, err)
	}
	l := volume.FindLayout(asked, facts)
	m.dataDir, m.stateDir = l.DataDir, l.StateDir
	// A departure is the record of `pgquorum leave`. While it holds the volume, this container is no member.
	if err := (departing{m}).load(); err != nil || (departing{m}).holdsVolume() {
		return err
	}
	// After pgquorum leave, only one volume keeps the database. The outdated copy on any other is set aside here. That
	// changes what is on the volume, as does the end of an old server, so it is searched again.
	spareCopy := m.departure != nil && m.departure.Home == nil
	if spareCopy {
		if err := (departing{m}).freeVolume(ctx); err != nil {
			return err
		}
	}
	if spareCopy || m.awaitOldServer(ctx, facts, asked.ReplacedDir(facts)) {
		if facts, err = volume.Inspect(asked); err != nil {
			return err
		}
		l = volume.FindLayout(asked, facts)
		m.dataDir = l.DataDir
	}
	return m.checkLayout(ctx, asked, facts, l)
}

// checkLayout completes an interrupted move, rejects a layout that cannot work, and plans the adoption.
func (m *member) checkLayout(ctx context.Context, asked volume.Request, facts volume.Facts, l volume.Layout) (err error) {
	if volume.MoveInterrupted(l.DataDir) {
		if err := m.lockVolume(ctx); err != nil {
			return err
		}
		if err := m.user.runAs(func() error { return volume.ResumeMove(l.DataDir) }); err != nil {
			m.old = node.ExistingData{Waits: err.Error(), Member: true}
			return nil //nolint:nilerr // the node runs without Postgres and reports why
		}
		if facts, err = volume.Inspect(asked); err != nil {
			return err
		}
		// Root chowns the data directory to the postgres user, who can write the journal. So the directory must be the
		// one that is checked below.
		if l = volume.FindLayout(asked, facts); l.DataDir != m.dataDir || l.StateDir != m.stateDir {
			return fmt.Errorf("%w: after an interrupted move to %s, the data is in %s: start the container again", errEnvironment, m.dataDir, l.DataDir)
		}
	}
	var warning string
	if warning, m.volumeProblem, err = l.Check(asked, facts); err != nil {
		return fmt.Errorf("%w: %w", errEnvironment, err)
	}
	for _, text := range []string{warning, m.volumeProblem} {
		if text != "" {
			m.log.Warn("configuration", "reason", strings.ReplaceAll(text, "\n", ": "))
		}
	}
	m.planAdoption(asked, facts, l)
	return nil
}

// planAdoption decides what to do with data that another image left on the volume.
func (m *member) planAdoption(asked volume.Request, facts volume.Facts, l volume.Layout) {
	// A volume with a raft log is a member's already. l.Old are the databases found outside its data directory.
	member := fsinfo.HasEntry(m.statePath("raft"))
	if member && (len(l.Old) == 0 || fsinfo.HasEntry(m.statePath("plan.json"))) { // an interrupted clone or rewind resumes
		return
	}
	if !member && fsinfo.HasEntry(m.statePath(follow.RecordFile)) { // the data is a standby cluster's own
		return
	}
	offered := slices.ContainsFunc(facts.Data, func(d volume.Data) bool { return m.alreadyOffered(d.SystemID) })
	choice := l.ChooseAdoption(asked, facts, m.cfg.Adopt || offered, member)
	// The chown is only possible while we are root, and must not hit a running server. So the node cannot just wait for
	// it.
	if d := choice.Adopt; d != nil && d.PIDFile && m.ownedByOtherUser(d.Path) {
		if err := l.CheckAdoptable(asked, d.Path); err != nil {
			choice = volume.AdoptionChoice{
				Waits: err.Error() + "; then restart this container, which takes ownership of the files from another user",
			}
		}
	}
	m.old = node.ExistingData{Waits: choice.Waits, Member: member && choice.Waits != ""}
	if d := choice.Adopt; d != nil {
		m.old.Adopt, m.old.System, m.old.Offered = d.Path, d.SystemID, offered
		m.old.Sound = func() error { return l.CheckAdoptable(asked, d.Path) }
		m.old.Move = func() error { return volume.Adopt(asked, l, d.Path) }
	}
	// The origin is the directory in which the single server had the data.
	m.planOrigin(asked.ReplacedDir(facts))
}

// ownedByOtherUser reports whether the data belongs to another UID, as that of an Alpine image does. A chown would
// crash a server that still runs on it.
func (m *member) ownedByOtherUser(path string) bool {
	info, err := os.Stat(filepath.Join(path, "PG_VERSION"))
	return err != nil || ownerUID(info) != m.user.UID
}

// alreadyOffered reports whether an earlier start offered this data for bootstrap. The peers may then have formed the
// cluster with it.
func (m *member) alreadyOffered(id cluster.SystemID) bool {
	var o cluster.Offer
	text, err := os.ReadFile(m.statePath("offer.json"))
	return err == nil && json.Unmarshal(text, &o) == nil && o.HasData && o.System == id
}

// prepareInactive prepares a node that must not touch its volume. To talk to its peers it still needs a state
// directory, which it creates inside the container. The identity there is used only once.
func (m *member) prepareInactive() error {
	if m.chooseSocketDir() != nil {
		return fmt.Errorf("%w: %s", errEnvironment, m.old.Waits)
	}
	m.stateDir = filepath.Join(m.runDir, "waiting")
	err := m.user.dropPrivileges()
	if err == nil {
		err = errors.Join(os.RemoveAll(m.stateDir), durable.Mkdir(m.stateDir, 0o700))
	}
	if err != nil {
		return err
	}
	m.id, err = loadIdentity(m.stateDir, m.cfg.Role)
	return err
}

// singleDataDir returns the data directory of a standalone server: PGDATA, or wherever an older image left data on the
// volume. It moves no data, except to finish a move that a cluster member began.
func singleDataDir(ctx context.Context, env []string) (string, error) {
	pgdata := config.Lookup(env, "PGDATA")
	asked, ok := volumeRequest(env, pgdata)
	// A guarded directory has lost its data to a cluster, and has files instead that make Postgres exit with a message.
	if !ok || origin.Guarded(pgdata) {
		return pgdata, nil // the image's entrypoint reports what is missing, and Postgres where the data has gone
	}
	facts, err := inspectVolume(asked)
	if errors.Is(err, os.ErrPermission) && !asked.HasCustomDataDir() && !fsinfo.HasEntry(filepath.Join(pgdata, "PG_VERSION")) {
		return "", fmt.Errorf("%w\n  A new database would be created next to it. Give these files to the user who runs Postgres in this image, or set PGDATA", err)
	} else if errors.Is(err, os.ErrPermission) {
		return pgdata, nil
	}
	if err != nil {
		return "", err
	}
	l := volume.FindLayout(asked, facts)
	if volume.MoveInterrupted(l.DataDir) {
		var lock volumeLock // the member that began the move may still run
		defer lock.Close()
		if path := filepath.Join(l.StateDir, lockFile); fsinfo.HasEntry(path) {
			if err := lock.acquire(ctx, path, lockWait, func() {}); err != nil {
				return "", err
			}
		}
		user, err := findUser(os.ReadFile)
		if err == nil {
			err = user.runAs(func() error { return volume.ResumeMove(l.DataDir) })
		}
		if err != nil {
			return "", err
		}
		if facts, err = volume.Inspect(asked); err != nil {
			return "", err
		}
		l = volume.FindLayout(asked, facts)
	}
	return l.StandaloneDataDir(asked, facts)
}

// volumeRequest describes a standalone server to package volume. It returns false if PGDATA or the binaries are
// unknown.
func volumeRequest(env []string, pgdata string) (volume.Request, bool) {
	bin, err := binDir(env)
	return volume.Request{DataDir: filepath.Clean(pgdata), Major: imageMajor(env, bin), InPlace: config.InPlace(env)}, pgdata != "" && err == nil
}

// inspectVolume inspects the volume, as the postgres user if root lacks CAP_DAC_OVERRIDE.
func inspectVolume(asked volume.Request) (f volume.Facts, err error) {
	if f, err = volume.Inspect(asked); !errors.Is(err, os.ErrPermission) {
		return f, err
	}
	user, none := findUser(os.ReadFile)
	if none != nil {
		return f, err
	}
	err = user.runAs(func() error {
		f, err = volume.Inspect(asked)
		return err
	})
	return f, err
}

// peekDataDir returns PGDATA for a command that may start Postgres itself. It moves and reports nothing.
func peekDataDir(env []string) string {
	pgdata := config.Lookup(env, "PGDATA")
	asked, ok := volumeRequest(env, pgdata)
	if !ok || origin.Guarded(pgdata) {
		return pgdata
	}
	facts, err := inspectVolume(asked)
	if err != nil {
		return pgdata
	}
	if found, err := volume.FindLayout(asked, facts).StandaloneDataDir(asked, facts); err == nil {
		return found
	}
	return pgdata
}

// ephemeralReason returns why a path does not outlive the container. It returns "" if it does, or if
// PGQUORUM_ALLOW_EPHEMERAL is set.
func (m *member) ephemeralReason(path string) string {
	if m.cfg.AllowEphemeral {
		return ""
	}
	return volume.EphemeralReason(path)
}
