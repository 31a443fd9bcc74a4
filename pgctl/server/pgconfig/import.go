// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"context"
	"maps"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
)

// A standby cluster is a set of nodes that replicate from an outside server, their source, and run no raft. So their
// configuration comes from that source. This file reads and writes the user's files for such a node, up to the
// promotion that makes it a member of a cluster of its own (PROTOCOL 23.8).

// Import applies a source's changes to the files of its copy, except to those that are mounted (PROTOCOL 23.8). edits gets
// what the files have now.
func (m *Manager) Import(edits func(found cluster.ConfigValues) cluster.ConfigEdits) error {
	files := m.configFiles()
	found, err := files.Values()
	if err != nil {
		return err
	}
	all, mounted := edits(found), files.Mounted()
	maps.DeleteFunc(all, func(k cluster.ConfigKey, _ *string) bool { return slices.Contains(mounted, k.File()) })
	if err := files.Apply(all, false); err != nil {
		return err
	}
	return m.writeUserFiles(files)
}

// InFiles returns the settings of the user's files, arguments and PGQUORUM_TUNE, all under postgresql.conf, and the rules
// with their includes. That is all that the node would use after a promotion, so it can be compared with the source.
func (m *Manager) InFiles() cluster.ConfigValues {
	files, values := m.configFiles(), cluster.ConfigValues{}
	user := m.UserSettings()
	for name, value := range user {
		values[cluster.FileConf.Key(name)] = value
	}
	for _, s := range conf.TunedFor(m.tuned(), user) {
		values[cluster.FileConf.Key(s.Name)] = s.Value
	}
	for _, file := range []cluster.ConfigFile{cluster.FileHBA, cluster.FileIdent} {
		text, _ := files.ReadFile(files.Paths[file]) // no file, no rules
		values[file.Key("")] = files.FlatRules(files.Paths[file], string(text))
	}
	return values
}

// Values returns only those settings and rules of the files that a cluster keeps equal on its nodes.
func (m *Manager) Values() (cluster.ConfigValues, error) { return m.configFiles().Values() }

// LeaveCluster is called at the promotion. The nodes share their configuration as a series of numbered versions. It
// writes the current version into the files of a stopped server, and forgets the numbers, because the cluster that the
// nodes form next counts from the beginning.
func (m *Manager) LeaveCluster(ctx context.Context) error {
	m.syncBeforeStart(ctx)
	c := &m.config
	c.mu.Lock()
	defer c.mu.Unlock()
	// Without a cluster the files are left alone. The record is the node's memory of the version that they have.
	c.cluster.Store(nil)
	c.record, c.status = confsync.Record{}, nil
	return durable.Remove(m.dataFile(datadir.ConfigRecordFile))
}
