// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"path/filepath"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/entrypoint/archive"
)

// backupComponents run until Postgres has exited, so that its last WAL is archived.
func (n *node) backupComponents() []component {
	if n.opt.Agent.Witness {
		return nil
	}
	list := []component{{"backup settings", infallible(n.reportBackupSettings)}}
	if n.opt.Config.Backup != "" {
		n.backups.Store(n.backupSupervisor())
		list = append(list, component{"backups", infallible(n.backups.Load().Run)})
	}
	return list
}

func (n *node) reportBackupSettings(context.Context) {
	lost, err := archive.BackupSettingMissing(&n.opt.Config, n.opt.Postgres.StateDir, n.opt.Postgres.DataDir)
	if err != nil {
		n.log.Warn("the volume does not record whether backups are expected", "err", err)
	}
	if lost {
		n.log.Warn("configuration", "reason", "PGQUORUM_BACKUP was set on this node and is missing now: set it again, or set it to off")
	}
	n.loop.Post(agent.BackupSettings{Lost: lost, Restore: n.opt.Config.Restore != ""})
}

// archiveLastWAL completes the backups of data that is about to be upgraded.
func (n *node) archiveLastWAL(ctx context.Context) {
	if k := n.backups.Load(); k != nil {
		k.ArchiveLastWAL(ctx)
	}
}

// backupSupervisor configures the supervisor of this node's backup process.
func (n *node) backupSupervisor() *archive.Supervisor {
	image, _ := n.pg.backup.Majors()
	store := &storeCopy{store: &n.fsm.Store, file: filepath.Join(n.opt.Postgres.RunDir, "store.json"), log: n.log}
	return &archive.Supervisor{
		Config: &n.opt.Config, Postgres: &n.opt.Postgres, Major: image, Children: n.opt.Children, Log: n.log,
		StoreFile: store.file, Changed: n.backupAdvanced,
		Look: func() backup.ClusterState {
			s := archive.ClusterState(apiNode{n}.View(), n.pg.backup.Local())
			if s.Primary {
				s.StoreCopy = store.refresh(time.Now(), storeCopyInterval)
			}
			return s
		},
		Last: func() backup.ClusterState {
			s := archive.FinalClusterState(n.fsm.State(), n.opt.Agent.Self)
			s.StoreCopy = store.refresh(time.Now(), 0)
			return s
		},
		Tell: func(a cluster.Archive) { n.loop.Post(agent.ArchiveSeen{Archive: a}) },
	}
}
