// SPDX-License-Identifier: Apache-2.0

package major

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/data/tablespace"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// This file runs pg_upgrade --link on one node, and makes the result fit for replication (PROTOCOL 20.5):
//
//  1. InitNew creates an empty data directory of the target version.
//  2. Link runs pg_upgrade, with settings under which nothing else writes. A standby can then reuse its own relation
//     files.
//  3. It moves the result to the timeline that the cluster has chosen, and writes "stubs": history files without a real
//     fork.
//  4. It starts and stops the server once, so that the control file has settings that standbys accept.
//
// A dry run does the same on a base backup in which large tables are empty, after Recover.

// Upgrade is one upgrade. No server may run on either directory, except while InitNew runs.
type Upgrade struct {
	OldBin, NewBin string // directories of the programs
	Major          int    // of those in NewBin
	Old, New       string // data directories; InitNew creates New
	Work           string // a private directory for settings and logs; InitNew recreates it
	Sockets        string // a directory with a short path
	User           string // the superuser that initdb made
	Settings       []guc.Setting

	// Run runs a program in Work, and returns its output. An error includes the last lines.
	Run func(ctx context.Context, path string, args []string) (string, error)

	emptyWith []string // the options with which initdb has made New; nil before that, and once pg_upgrade has begun
}

// InitNew makes the new directory, with the old one's WAL segment size and checksum setting. If an earlier upgrade, which
// may be nil, has such a directory and has not used it, that is kept or copied, which takes a fraction of initdb's time.
func (u *Upgrade) InitNew(ctx context.Context, earlier *Upgrade) error {
	if err := errors.Join(os.RemoveAll(u.Work), os.MkdirAll(u.Work, 0o700)); err != nil {
		return err
	}
	options, err := u.initdbOptions()
	if err != nil {
		return err
	}
	switch {
	case !earlier.isEmptyWith(options):
		if err = os.RemoveAll(u.New); err == nil {
			_, err = u.Run(ctx, filepath.Join(u.NewBin, "initdb"), append([]string{"--pgdata=" + u.New}, options...))
		}
	case earlier.New != u.New:
		if err = errors.Join(os.RemoveAll(u.New), os.Mkdir(u.New, 0o700)); err == nil {
			err = os.CopyFS(u.New, os.DirFS(earlier.New))
		}
	}
	if err != nil {
		return fmt.Errorf("make a new data directory: %w", err)
	}
	u.emptyWith = options
	return nil
}

func (u *Upgrade) isEmptyWith(options []string) bool {
	if u == nil || !slices.Equal(u.emptyWith, options) {
		return false
	}
	_, err := wal.ReadControl(u.New) // the deletion of a data directory begins with this file
	return err == nil
}

func (u *Upgrade) initdbOptions() ([]string, error) {
	c, err := wal.ReadControl(u.Old)
	if err != nil {
		return nil, err
	}
	args := []string{"--username=" + u.User, "--auth=trust", "--no-sync", "--wal-segsize=" + strconv.Itoa(int(c.WALSegmentSize>>20))}
	switch {
	case c.DataChecksums:
		args = append(args, "--data-checksums")
	case pgmajors.ChecksumsByDefault.In(u.Major):
		args = append(args, "--no-data-checksums")
	}
	return args, nil
}

// Link runs pg_upgrade --link. The directories then share their relation files, so only one of them may ever be used.
// The new one begins on timeline t. It is durable only after Sync.
func (u *Upgrade) Link(ctx context.Context, t cluster.Timeline) error {
	u.emptyWith = nil
	return u.withoutAutoConf(func() error { return u.link(ctx, t) })
}

// withoutAutoConf runs work with the old postgresql.auto.conf moved aside. It would override our settings, and could
// start workers that write, or send a dry run's WAL to the real archive.
func (u *Upgrade) withoutAutoConf(work func() error) error {
	file, aside := filepath.Join(u.Old, "postgresql.auto.conf"), filepath.Join(u.Old, "pgquorum_auto.conf")
	switch err := os.Rename(file, aside); {
	case errors.Is(err, os.ErrNotExist):
		return work()
	case err != nil:
		return err
	}
	return errors.Join(work(), os.Rename(aside, file))
}

func (u *Upgrade) link(ctx context.Context, t cluster.Timeline) error {
	c, err := wal.ReadControl(u.Old)
	if err != nil {
		return err
	}
	if c.State != wal.StateShutDown {
		return fmt.Errorf("the server was not shut down, but is %s", c.State)
	}
	if err := u.configure(c); err != nil {
		return err
	}
	old, err := readMajor(u.Old)
	if err != nil {
		return err
	}
	// Only for the dump and restore of the schema: what StartAndStop leaves in pg_control becomes the minimum of every standby.
	jobs := jobsFor(c.Limits, runtime.NumCPU())
	options := func(major int) string {
		return fmt.Sprintf("-c config_file=%s -c %s=%d", u.ConfigFile(), conf.MaxLocks, jobs*pgmajors.SameLocks(c.Limits[conf.MaxLocks], old, major))
	}
	args := []string{
		"--link", "--username=" + u.User, "--socketdir=" + u.Sockets, "--old-bindir=" + u.OldBin, "--new-bindir=" + u.NewBin,
		"--old-datadir=" + u.Old, "--new-datadir=" + u.New, "--old-options=" + options(old), "--new-options=" + options(u.Major),
		"--jobs=" + strconv.Itoa(jobs),
	}
	if pgmajors.UpgradeNoSync.In(u.Major) {
		args = append(args, "--no-sync")
	}
	if _, err = u.Run(ctx, filepath.Join(u.NewBin, "pg_upgrade"), args); err != nil {
		return fmt.Errorf("%w%s", err, u.failureReason())
	}
	if c, err = wal.ReadControl(u.New); err != nil {
		return err
	}
	// pg_upgrade begins at timeline 1 again.
	next := wal.SegmentName(t, c.Redo+cluster.LSN(c.WALSegmentSize), c.WALSegmentSize)
	if _, err = u.Run(ctx, filepath.Join(u.NewBin, "pg_resetwal"), []string{"--next-wal-file=" + next, "--pgdata=" + u.New}); err != nil {
		return err
	}
	if err := wal.WriteStubs(filepath.Join(u.New, "pg_wal"), 1, t+1); err != nil { // standbys ask for the history of t
		return err
	}
	if err := u.StartAndStop(ctx, nil); err != nil {
		return err
	}
	for _, name := range []string{"pg_upgrade_output.d", "postmaster.opts"} { // postmaster.opts describes the temporary server
		if err := os.RemoveAll(filepath.Join(u.New, name)); err != nil {
			return err
		}
	}
	return nil
}

// Sync makes the new directory durable.
func (u *Upgrade) Sync() error { return syncVolumes(u.New) }

const (
	maxJobs = 4
	// maxLockTable keeps the lock table of parallel jobs at some tens of megabytes.
	maxLockTable = 100_000
)

// jobsFor is the number of databases that pg_upgrade converts at once. The dump of one may need the whole lock table that the
// server had, so each job gets as much.
func jobsFor(limits map[string]int, cpus int) int {
	const connectionsPerJob = 2
	connections := limits["max_connections"]
	return max(1, min(cpus, maxJobs, connections/connectionsPerJob, maxLockTable/max(1, limits[conf.MaxLocks]*connections)))
}

// StartAndStop starts and stops the new server. Until then pg_control has wal_level=minimal, which standbys refuse.
// With nil args it uses the upgrade's settings.
func (u *Upgrade) StartAndStop(ctx context.Context, args []string) error {
	if args == nil {
		args = []string{"-c", "config_file=" + u.ConfigFile()}
	}
	args = append(append([]string{"--single"}, args...), "-D", u.New, "-c", "data_directory="+u.New, "template1") // a configuration file would override -D
	_, err := u.Run(ctx, filepath.Join(u.NewBin, "postgres"), args)
	return err
}

// Recover recovers a base backup to the cleanly shut down state that Link needs. Relation files may lack their content.
func (u *Upgrade) Recover(ctx context.Context) error {
	c, err := wal.ReadControl(u.Old)
	if err == nil {
		err = errors.Join(u.configure(c), os.WriteFile(filepath.Join(u.Old, "recovery.signal"), nil, 0o600))
	}
	if err != nil {
		return err
	}
	workers := "max_worker_processes=" + strconv.Itoa(c.Limits["max_worker_processes"]) // recovery needs at least the primary's value
	return u.withoutAutoConf(func() error {
		_, err := u.Run(ctx, filepath.Join(u.OldBin, "postgres"), []string{
			"--single", "-c", "config_file=" + u.ConfigFile(), "-c", "restore_command=false", "-c", "hot_standby=off",
			"-c", "ignore_invalid_pages=on", "-c", workers, "-c", "fsync=off", // the copy is deleted
			"-D", u.Old, "template1",
		})
		return err
	})
}

// syncVolumes makes a data directory and its tablespaces durable.
func syncVolumes(dir string) error {
	links, err := tablespace.Links(dir)
	for _, l := range links {
		err = errors.Join(err, durable.SyncVolume(l.Path))
	}
	return errors.Join(err, durable.SyncVolume(dir))
}

// ConfigFile has the settings of the upgrade's temporary servers, once Link has run.
func (u *Upgrade) ConfigFile() string { return u.file("server.conf") }

func (u *Upgrade) file(name string) string { return filepath.Join(u.Work, name) }

// configure writes the settings of the upgrade's temporary servers. Only pg_upgrade may change anything, because the
// second node reuses its own relation files.
func (u *Upgrade) configure(c wal.Control) error {
	set := []guc.Setting{
		{Name: "hba_file", Value: u.file("hba")}, {Name: "ident_file", Value: u.file("ident")}, {Name: "listen_addresses"}, {Name: "wal_level", Value: "replica"},
		{Name: "autovacuum", Value: "off"}, {Name: "max_worker_processes", Value: "0"}, {Name: "synchronous_standby_names"},
		{Name: "logging_collector", Value: "off"}, {Name: "log_destination", Value: "stderr"},
	}
	if old, err := readMajor(u.Old); err != nil {
		return err
	} else if pgmajors.LoginTriggers.In(old) { // one might write
		set = append(set, guc.Setting{Name: "event_triggers", Value: "off"})
	}
	for name, n := range c.Limits { // standbys compare them with their own
		if name != "max_worker_processes" {
			set = append(set, guc.Setting{Name: name, Value: strconv.Itoa(n)})
		}
	}
	var text strings.Builder
	text.WriteString(strings.Join(c.WALSizeSettings(), "\n") + "\n")
	for _, s := range append(u.Settings, set...) {
		fmt.Fprintf(&text, "%s = %s\n", s.Name, conf.Quote(s.Value))
	}
	return errors.Join(
		os.WriteFile(u.ConfigFile(), []byte(text.String()), 0o600),
		os.WriteFile(u.file("hba"), []byte("local all all trust\n"), 0o600), os.WriteFile(u.file("ident"), nil, 0o600))
}

// failureReason extracts the cause of a failure from pg_upgrade's logs: its lists of unsupported objects, and server
// errors.
func (u *Upgrade) failureReason() string {
	var lists, errs []string
	_ = filepath.WalkDir(filepath.Join(u.New, "pg_upgrade_output.d"), func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil //nolint:nilerr // an unreadable log is skipped
		}
		text, _ := os.ReadFile(path)
		for line := range strings.Lines(string(text)) {
			switch line = strings.TrimSpace(line); {
			case line == "":
			case strings.HasSuffix(path, ".txt"):
				lists = append(lists, line)
			case strings.Contains(line, "ERROR: ") || strings.Contains(line, "FATAL: "):
				errs = append(errs, line)
			}
		}
		return nil
	})
	const most = 5
	all := slices.Compact(append(lists, errs...))
	if len(all) == 0 {
		return ""
	}
	output := strings.Join(all[:min(most, len(all))], "; ")
	if strings.Contains(output, "unrecognized") {
		output += ". The new image may have been published before your old one, and then cannot read its data: pull the latest image of the new version"
	}
	return ": " + output
}

// Describe returns the version, system identifier and end of WAL of a cleanly shut down data directory.
func Describe(dir string) (d cluster.Upgraded, err error) {
	end, c, err := wal.EndOfDirectory(dir)
	if err != nil {
		return d, err
	}
	d.System, d.End = c.SystemID, end.Position
	d.Major, err = readMajor(dir)
	return d, err
}

func readMajor(dir string) (int, error) {
	text, err := os.ReadFile(filepath.Join(dir, "PG_VERSION"))
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(string(text)))
}
