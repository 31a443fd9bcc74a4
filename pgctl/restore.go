// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/restored"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// The first data of a new cluster, from a backup. Package backup supplies the files and the WAL. Recovery runs here in
// a single-user server, so that no client can see or change the data before it has reached its target.

// FetchBackup unpacks a base backup into a directory without a database; see datadir.Unpack. place creates the
// directory for a tablespace that was at source. It returns the settings with which recovery fetches WAL, and a
// function to call after recovery.
type FetchBackup func(ctx context.Context, dir string, place func(oid uint32, source string) (string, error)) (settings []string, done func() error, err error)

// Restore creates the data directory of a new cluster from a base backup, and recovers it to the target in the
// settings. What a failed attempt leaves is deleted: it is only a copy.
func (p *Postgres) Restore(ctx context.Context, fetch FetchBackup) error {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	if err := p.dir.BeginRestore(); err != nil {
		return fmt.Errorf("restore a backup: %w", err)
	}
	c, output, err := p.fetchAndRecover(ctx, fetch)
	if err == nil {
		err = p.stale.MarkReplayed()
	}
	if err != nil {
		return fmt.Errorf("restore a backup: %w", errors.Join(err, p.dir.DropRestore()))
	}
	hadSubscriptions := strings.Contains(output, `subname = "`) // what disableSubscriptionsSQL returns
	if hadSubscriptions {
		p.opt.Log.Warn("the subscriptions of the restored data are disabled: use ALTER SUBSCRIPTION ... ENABLE (docs/guides/restore.md)")
	}
	return p.dir.EndInit(c.SystemID)
}

// fetchAndRecover fills the data directory. It returns its control file, and the output of the last server that ran there.
func (p *Postgres) fetchAndRecover(ctx context.Context, fetch FetchBackup) (c wal.Control, output string, err error) {
	settings, done, err := fetch(ctx, p.opt.DataDir, p.placeRestoredTablespace)
	if err != nil {
		return c, "", err
	}
	// ApplyRestored replaces the backup's configuration by the cluster's at the time of the target.
	err = errors.Join(p.moveWAL(), p.config.ApplyRestored())
	if err == nil {
		output, err = replayBackup(ctx, p, settings)
	}
	if err := errors.Join(err, done()); err != nil {
		return c, "", err
	}
	c, err = wal.ReadControl(p.opt.DataDir)
	if err != nil {
		return c, "", err
	}
	if c.State != wal.StateShutDown {
		return c, "", fmt.Errorf("its recovery left the server %s", c.State)
	}
	// Replay has created tablespaces inside the data directory, with which no standby would start.
	return c, output, p.tablespaces.MoveOut()
}

// placeRestoredTablespace creates the directory for a tablespace that was at source. It links it at once, because
// DropRestore finds it by that link.
func (p *Postgres) placeRestoredTablespace(oid uint32, source string) (string, error) {
	dir, err := p.tablespaces.CreateCloneDir(oid, source)
	if err != nil {
		return "", err
	}
	link := p.dataFile("pg_tblspc/" + strconv.FormatUint(uint64(oid), 10))
	return dir, errors.Join(os.MkdirAll(filepath.Dir(link), 0o700), os.Symlink(dir, link))
}

// replayBackup recovers with the node's own configuration. Replay needs the libraries that wrote the WAL, and limits such
// as max_connections at least as high as they were then, so those among settings are added.
func replayBackup(ctx context.Context, p *Postgres, settings []string) (output string, err error) {
	d := restored.Dir{Path: p.opt.DataDir, Run: func(ctx context.Context, args []string, input string) (string, error) {
		return p.runTool(ctx, toolSpec{name: "postgres", args: args, env: p.envWithUserName(), input: input})
	}}
	// Needs collects, of all settings that it is given, every preloaded library and the highest value of each limit.
	// Prepare adds the backup's limits, and leaves out the libraries that do not load here.
	own := p.config.SettingsIn(d.Path)
	for name, value := range own {
		d.Needs.Add(name, value)
	}
	for _, s := range settings {
		name, value, _ := strings.Cut(s, "=")
		d.Needs.Add(name, value)
	}
	if err := d.Prepare(ctx); err != nil {
		return "", err
	}
	d.Needs.Add(restored.Preload, own[restored.Preload]) // some load only with the node's other settings
	if pgmajors.RecoverySyncMethod.In(p.dataMajor()) {   // the download has synced the volume, so a sync of each file would only take time
		settings = append(slices.Clone(settings), "recovery_init_sync_method=syncfs")
	}
	if _, err := p.runSingleUser(ctx, "", slices.Concat(settings, d.Needs.Settings())...); err != nil {
		return "", d.Explain(err)
	}
	// What the last run leaves in pg_control is the minimum of every standby, so it has no more than is needed.
	lasting := restored.Needs{Limits: d.Control.Limits}
	for name, value := range own {
		lasting.Add(name, value)
	}
	lasting.Raise(restored.MaxPrepared, d.PreparedTransactions())
	return p.runSingleUser(ctx, disableSubscriptionsSQL, append(lasting.Settings(), "allow_in_place_tablespaces=on")...)
}

// disableSubscriptionsSQL keeps a restored copy from taking the changes that are meant for the original.
const disableSubscriptionsSQL = "UPDATE pg_subscription SET subenabled = false WHERE subenabled RETURNING subname\n"

// moveWAL puts pg_wal where the user wants it, as initdb does.
func (p *Postgres) moveWAL() error {
	to := proc.Getenv(p.opt.Env, "POSTGRES_INITDB_WALDIR")
	if to == "" {
		return nil
	}
	from := p.dataFile("pg_wal")
	if entries, err := os.ReadDir(to); err == nil && len(entries) > 0 {
		return fmt.Errorf("%s (POSTGRES_INITDB_WALDIR) is not empty: it has %s", to, entries[0].Name())
	}
	for _, dir := range []string{"archive_status", "summaries"} {
		if fsinfo.HasEntry(filepath.Join(from, dir)) {
			if err := os.MkdirAll(filepath.Join(to, dir), 0o700); err != nil {
				return err
			}
		}
	}
	if err := os.RemoveAll(from); err != nil {
		return err
	}
	return errors.Join(os.Symlink(strings.TrimSuffix(to, "/"), from), durable.SyncDir(p.opt.DataDir))
}
