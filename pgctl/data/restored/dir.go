// SPDX-License-Identifier: Apache-2.0

package restored

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A backup may be replayed beside a running server, as for a restore test or a dump of an earlier time. Its own
// configuration must not apply there: it could take the server's port and memory, archive WAL, or name files that do
// not exist. So PostgreSQL is run here without the backup's configuration files, and given only its Needs: the
// preloaded libraries and the limits without which its WAL cannot be replayed.

// AutoFile is read by every server, whatever its config_file.
const AutoFile = "postgresql.auto.conf"

// Dir is an extracted base backup.
type Dir struct {
	Path  string
	Run   func(ctx context.Context, args []string, input string) (string, error) // runs postgres; its error has the end of the log
	Needs Needs                                                                  // of all the WAL that is replayed

	Control    wal.Control // as Prepare found it, and so of the base backup
	unloadable []string    // the libraries that Prepare has taken out of Needs
}

// File returns the path of a file in the directory.
func (d *Dir) File(name string) string { return filepath.Join(d.Path, name) }

// PlaceTablespace makes the directory of a tablespace inside this one.
func (d *Dir) PlaceTablespace(oid uint32, _ string) (string, error) {
	at := d.File("pgquorum_tablespaces/" + strconv.FormatUint(uint64(oid), 10))
	return at, os.MkdirAll(at, 0o700)
}

// Prepare completes Needs by the limits of the base backup. It leaves out libraries that do not load here: one may have been
// a typing mistake, and replay needs only those that have written WAL.
func (d *Dir) Prepare(ctx context.Context) (err error) {
	if d.Control, err = wal.ReadControl(d.Path); err != nil {
		return err
	}
	for name, limit := range d.Control.Limits {
		d.Needs.Raise(name, limit)
	}
	wanted := d.Needs.Libraries
	if len(wanted) == 0 || d.loads(ctx, wanted) {
		return nil
	}
	d.Needs.Libraries = nil
	for _, library := range wanted {
		if with := append(slices.Clone(d.Needs.Libraries), library); d.loads(ctx, with) {
			d.Needs.Libraries = with
		} else {
			d.unloadable = append(d.unloadable, library)
		}
	}
	return ctx.Err()
}

// loads reports whether these libraries can be preloaded. It appends one that does not exist, so that the server exits
// before it touches the data: if the error names that one, all before it have loaded. With a malformed list, the server
// exits for lack of a socket.
func (d *Dir) loads(ctx context.Context, libraries []string) bool {
	const end = "pgquorum_end_of_list"
	_, err := d.run(ctx, d.ServerArgs(Preload+"="+strings.Join(libraries, ",")+","+end, "listen_addresses=", "unix_socket_directories=", "lc_messages=C"), "")
	return err != nil && strings.Contains(err.Error(), `"`+end+`"`)
}

// PreparedTransactions counts those of data that was shut down cleanly.
func (d *Dir) PreparedTransactions() int {
	files, _ := os.ReadDir(d.File("pg_twophase"))
	return len(files)
}

// Explain adds the libraries that were left out to the error of a server.
func (d *Dir) Explain(err error) error {
	if err == nil || len(d.unloadable) == 0 {
		return err
	}
	return fmt.Errorf("%w; the cluster preloaded %q, which this image cannot load: use an image that can", err, strings.Join(d.unloadable, ", "))
}

// ServerArgs are those of a server that reads no postgresql.conf.
func (d *Dir) ServerArgs(settings ...string) []string {
	args := []string{"-D", d.Path}
	// Without track_commit_timestamp, Postgres would delete those that the data has.
	own := []string{"config_file=/dev/null", "shared_buffers=64MB", "log_min_messages=warning", "track_commit_timestamp=on", "allow_in_place_tablespaces=on"}
	for _, s := range slices.Concat(own, d.Control.WALSizeSettings(), d.Needs.Settings(), settings) {
		args = append(args, "-c", s)
	}
	return args
}

// run hides AutoFile from the server.
func (d *Dir) run(ctx context.Context, args []string, input string) (out string, err error) {
	aside := d.File(AutoFile + ".aside")
	if err = os.Rename(d.File(AutoFile), aside); err == nil {
		defer func() { err = errors.Join(err, os.Rename(aside, d.File(AutoFile))) }()
	} else if !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	return d.Run(ctx, args, input)
}

// Query runs statements, one per line, in a single-user server. That starts no workers, and ignores the settings of databases
// and roles. It syncs nothing, because most of these directories are soon deleted: one that stays needs durable.SyncVolume.
func (d *Dir) Query(ctx context.Context, database, input string, settings ...string) (string, error) {
	args := d.ServerArgs(slices.Concat(settings, []string{"search_path=pg_catalog,pg_temp", "exit_on_error=on", "log_min_error_statement=panic", "fsync=off"})...)
	// A database name may begin with a dash, and -r would write to any file.
	return d.run(ctx, slices.Concat([]string{"--single"}, args, []string{"--", database}), input)
}

// QueryAny is Query in the first database that can be entered: users may drop any (PROTOCOL 12.6).
func (d *Dir) QueryAny(ctx context.Context, input string, settings ...string) (string, error) {
	var first error
	for _, database := range []string{"template1", "postgres", "template0"} {
		out, err := d.Query(ctx, database, input, settings...)
		if err == nil {
			return out, nil
		}
		first = cmp.Or(first, err)
		// Postgres removes this file at the end of recovery. One that has failed would only fail again.
		if _, err := os.Stat(d.File("recovery.signal")); ctx.Err() != nil || !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	return "", d.Explain(first)
}

// WhileSpaceLasts cancels work once check fails. How much replay adds to the data is not always known in advance, and
// others write to the volume too.
func WhileSpaceLasts(ctx context.Context, check func() error, work func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		cancel(poll.Until(ctx, 100*time.Millisecond, func() (bool, error) { return false, check() }))
	}()
	err := work(ctx)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
