// SPDX-License-Identifier: Apache-2.0

package past

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/internal/pgmajors"
	"github.com/pgquorum/pgquorum/pgctl/kit"
	"github.com/pgquorum/pgquorum/pgctl/proc"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// dataDir is restored data, on which servers run without its own configuration.
type dataDir struct {
	job       *Job
	path      string
	programs  kit.Programs
	major     int
	libraries string
	control   wal.Control // servers get its limits
}

const (
	autoFile    = "postgresql.auto.conf"
	maxPrepared = "max_prepared_transactions"
	// roomy is for limits that replay may exceed, because they were raised after the base backup or are unknown.
	roomy = 500
)

func (d *dataDir) file(name string) string { return filepath.Join(d.path, name) }

func (d *dataDir) placeTablespace(oid uint32, _ string) (string, error) {
	at := d.file("pgquorum_tablespaces/" + strconv.FormatUint(uint64(oid), 10))
	return at, os.MkdirAll(at, 0o700)
}

func (d *dataDir) recover(ctx context.Context, p *backup.RestorePlan) (err error) {
	if d.control, err = wal.ReadControl(d.path); err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	d.control.Limits[maxPrepared] = max(d.control.Limits[maxPrepared], roomy)
	settings, done, err := p.StartRecovery(ctx, d.path, self)
	if err != nil {
		return err
	}
	_, err = d.singleUser(ctx, disableSubscriptions, settings...)
	return cmp.Or(done(), err) // after damage, Postgres' own message would mislead
}

// neededSettings are those without which no server may start on the data.
func (d *dataDir) neededSettings() []string {
	all := []string{"shared_preload_libraries=" + d.libraries, "allow_in_place_tablespaces=on", "max_replication_slots=" + strconv.Itoa(roomy)}
	if pgmajors.OriginLimit.In(d.major) {
		all = append(all, "max_active_replication_origins="+strconv.Itoa(roomy))
	}
	for _, name := range slices.Sorted(maps.Keys(d.control.Limits)) {
		all = append(all, name+"="+strconv.Itoa(d.control.Limits[name]))
	}
	return all
}

// serverArgs are those of a server that reads no postgresql.conf.
func (d *dataDir) serverArgs(settings ...string) []string {
	args := []string{"-D", d.path}
	// Without track_commit_timestamp, Postgres would delete those that the data has.
	own := []string{"config_file=/dev/null", "shared_buffers=64MB", "log_min_messages=warning", "track_commit_timestamp=on"}
	for _, s := range slices.Concat(own, d.control.WALSizeSettings(), d.neededSettings(), settings) {
		args = append(args, "-c", s)
	}
	return args
}

// singleUser runs statements, one per line. Such a server starts no workers, and ignores the settings of databases and
// roles.
func (d *dataDir) singleUser(ctx context.Context, input string, settings ...string) (out string, err error) {
	aside := d.file(autoFile + ".aside")
	if err := os.Rename(d.file(autoFile), aside); err == nil {
		defer func() { _ = os.Rename(aside, d.file(autoFile)) }()
	} else if !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	args := d.serverArgs(append(settings, "search_path=pg_catalog,pg_temp", "exit_on_error=on", "log_min_error_statement=panic")...)
	for _, db := range []string{"template1", "postgres", "template0"} { // users may drop any (PROTOCOL 12.6)
		out, err = d.run(ctx, "postgres", input, slices.Concat([]string{"--single"}, args, []string{db})...)
		if err == nil || !strings.Contains(err.Error(), `"`+db+`"`) {
			break
		}
	}
	return out, err
}

// command describes a run of a program of the data's version.
func (d *dataDir) command(name string, args ...string) proc.Spec {
	return proc.Spec{Path: filepath.Join(d.programs.Bin, name), Args: args, Env: d.programs.Environ(d.job.Env), Dir: "/", Setpgid: true}
}

func (d *dataDir) run(ctx context.Context, name, input string, args ...string) (string, error) {
	var out, log bytes.Buffer
	spec := d.command(name, args...)
	spec.Stdin, spec.Stdout, spec.Stderr = strings.NewReader(input), &out, &log
	if err := d.job.Children.Run(ctx, spec); err != nil {
		return "", fmt.Errorf("run %s on the restored data: %w: %s", name, err, lastLines(&log))
	}
	return out.String(), nil
}

func lastLines(log *bytes.Buffer) string {
	lines := strings.Split(strings.TrimSpace(log.String()), "\n")
	return strings.Join(lines[max(0, len(lines)-3):], "; ")
}

// isolation keeps a server from acting as the original: it archives nothing, waits for no standby, and has no background
// workers, which run subscriptions and scheduled jobs.
var isolation = []string{"archive_mode=off", "synchronous_standby_names=", "max_worker_processes=0", "max_logical_replication_workers=0"}
