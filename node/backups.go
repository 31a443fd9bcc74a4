// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/mounts"
	"github.com/pgquorum/pgquorum/node/archive"
	"github.com/pgquorum/pgquorum/pgctl/data/initdb"
)

// Backups run in a child process, so that compression and uploads cannot delay this one, which renews the primary's
// lease. This file starts that child's supervisor, and connects it to the node: Look and Last tell the child about the
// cluster, and Tell passes its status to the agent.

// backupComponents run until Postgres has exited, so that its last WAL is archived.
func (n *node) backupComponents() []component {
	if n.server == nil {
		return nil
	}
	list := []component{{"backup settings", infallible(n.reportBackupSettings)}}
	if n.opt.Config.Backup == "" {
		return append(list, component{"restore test", infallible(n.dropRestoreTest)})
	}
	n.backups.Store(n.server.backupSupervisor())
	return append(list, component{"backups", infallible(n.backups.Load().Run)})
}

// dropRestoreTest deletes the copy that a stop has left during a restore test. With backups, their process does that.
func (n *node) dropRestoreTest(context.Context) {
	if err := os.RemoveAll(archive.TrialDir(n.opt.Postgres.StateDir)); err != nil {
		n.log.Warn("could not delete the data of an interrupted restore test", "err", err)
	}
}

func (n *node) reportBackupSettings(ctx context.Context) {
	lost, err := archive.BackupSettingMissing(&n.opt.Config, n.opt.Postgres.StateDir, n.opt.Postgres.DataDir)
	if err != nil {
		n.log.Warn("the volume does not record whether backups are expected", "err", err)
	}
	if lost {
		n.log.Warn("configuration", "reason", "PGQUORUM_BACKUP was set on this node and is missing now: set it again, or set it to off")
	}
	dir, isDirectory := strings.CutPrefix(n.opt.Config.Backup, "file://")
	// The agent shows these in the status. Restore is a standing PGQUORUM_RESTORE, and not a one-time order.
	settings := agent.BackupSettings{Lost: lost, Restore: n.opt.Config.Restore != "" && !n.opt.RestoresOnce, OnDisk: isDirectory && mounts.OnDisk(dir)}
	n.loop.Post(settings)
	n.watchRestoreOrder(ctx, settings)
}

// archiveLastWAL completes the backups of data that is about to be upgraded, or replaced by a restore.
func (n *node) archiveLastWAL(ctx context.Context) {
	if k := n.backups.Load(); k != nil {
		k.ArchiveLastWAL(ctx)
	}
}

// backupSupervisor configures the supervisor of this node's backup process.
func (s *localServer) backupSupervisor() *archive.Supervisor {
	image, _ := s.pg.Majors()
	// The key-value store lives in raft's log, so it reaches the backups through a file.
	store := &storeCopy{store: &s.n.fsm.Store, file: filepath.Join(s.n.opt.Postgres.RunDir, "store.json"), log: s.n.log}
	options := s.n.opt.Postgres
	if options.OSUser == "" { // the single-user server of a restore test needs a name
		options.Env = slices.Concat(options.Env, initdb.NSSWrapperEnv(filepath.Join(options.RunDir, "passwd"), durable.Replace))
	}
	return &archive.Supervisor{
		Config: s.n.secrets.Current().Config, Postgres: &options, Major: image, Children: s.n.opt.Children, Log: s.n.log,
		StoreFile: store.file, Changed: s.n.backupAdvanced,
		Look: func() backup.ClusterState {
			state := archive.ClusterState(apiNode{s.n}.View(), s.pg.Local())
			state.Judged = s.pages.Answer() // the scrubber's answer to the last Inquiry
			if state.Primary {
				state.StoreCopy = store.refresh(time.Now(), storeCopyInterval)
			}
			return state
		},
		Last: func() backup.ClusterState { // for the last WAL, when Postgres has stopped
			state := archive.FinalClusterState(s.n.fsm.State(), s.n.opt.Agent.Self)
			state.StoreCopy = store.refresh(time.Now(), 0)
			return state
		},
		Tell: func(a cluster.Archive) {
			if a.Inquiry != nil { // a base backup has found invalid pages: the scrubber judges whether they are damaged
				s.pages.Inquire(*a.Inquiry)
			}
			s.n.loop.Post(agent.ArchiveSeen{Archive: a})
		},
	}
}
