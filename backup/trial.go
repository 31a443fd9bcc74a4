// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// trial is how it went when a backup was restored beside the data.
type trial struct {
	At    time.Time     `json:"at"`
	Base  string        `json:"base"`
	Took  time.Duration `json:"took"`
	Error string        `json:"error,omitempty"`

	Skipped string `json:"skipped,omitempty"` // why the one after it was not made
}

// lateTrial is when an operator is told. A trial follows the first daily backup after tryEvery.
const lateTrial = tryEvery + 2*baseEvery

// overdue is the trouble of a line that has gone too long without a trial; empty: it has not (PROTOCOL 19.15).
func (t trial) overdue(now, lineBegan time.Time) string {
	since := cmp.Or(t.At, lineBegan)
	if now.Sub(since) <= lateTrial {
		return ""
	}
	text := "no trial restore since " + since.Format(time.DateOnly)
	if t.Skipped == "" {
		return text + ": run pgquorum backup --wait, which makes one"
	}
	return text + ": " + t.Skipped + ". Enlarge the volumes and run pgquorum backup --wait, or test restores elsewhere and set PGQUORUM_BACKUP_TRIAL=no"
}

func (t trial) trouble() string {
	if t.Error == "" {
		return ""
	}
	// The cause may quote Postgres, and name a database. What stands behind "ERROR:" is not shown to strangers.
	return "the trial restore of " + t.At.Format(time.RFC3339) + " failed: ERROR: " + t.Error
}

func (l *Line) trialKey() string { return l.key("trial.json") }

// lastTrial is zero if there was none.
func (l *Line) lastTrial(ctx context.Context) (t trial, err error) {
	if err = readJSON(ctx, l.bucket, l.trialKey(), &t); errors.Is(err, bucket.ErrNotFound) {
		err = nil
	}
	return t, err
}

// tryRestore restores the newest backup if that has not been done for a week, and if there is room. An error means that the bucket
// may not show how the last trial went.
func (a *Archiver) tryRestore(ctx context.Context, l *Line, doing func(string)) error {
	last, err := l.lastTrial(ctx)
	if err != nil || a.NoTrial || last.Error == "" && time.Since(last.At).Abs() < tryEvery {
		return err
	}
	t := trial{At: time.Now().UTC()}
	p, err := l.find(ctx, Moment{}) // if this fails, so would a restore
	if err == nil {
		t.Base, err = p.Base.ID, a.room(p.Base.Bytes)
	}
	if err == nil {
		doing("restoring a backup of " + cluster.RoughSize(uint64(p.Base.Bytes)) + " as a trial")
		err = a.whileRoom(ctx, func(ctx context.Context) error { return a.restoreBeside(ctx, p) })
	}
	if errors.Is(err, errNoRoom) {
		a.Log.Warn("no trial restore", "reason", err.Error())
		last.Skipped = a.Node + " has too little free space for a second copy of the data"
		if err := l.writeJSON(ctx, l.trialKey(), last, false); err != nil { // the last result is still there
			a.Log.Warn("the reason for the skipped trial restore is not stored", "err", err)
		}
		return nil
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if t.Took = time.Since(t.At); err != nil {
		t.Error = err.Error()
	}
	a.Log.Info("a backup was restored as a trial", "id", t.Base, "took", t.Took.Round(time.Second).String(), "err", t.Error)
	return l.writeJSON(ctx, l.trialKey(), t, false)
}

var errNoRoom = errors.New("there is no room for a second copy beside the data")

// room says whether a copy fits beside the data, and leaves a fifth of the disk free.
func (a *Archiver) room(bytes int64) error {
	var vol syscall.Statfs_t
	if err := syscall.Statfs(filepath.Dir(a.TrialDir), &vol); err != nil {
		return err
	}
	free, size := int64(vol.Bavail)*vol.Frsize, int64(vol.Blocks)*vol.Frsize
	if free-bytes < size/5 {
		return errNoRoom
	}
	return nil
}

// whileRoom ends some work if a fifth of the disk is not free any more. A replay takes room that nobody knows before, and others write there too.
func (a *Archiver) whileRoom(ctx context.Context, work func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		for ; ctx.Err() == nil; wait(ctx, nil, lookEvery) {
			if err := a.room(0); err != nil {
				cancel(err)
			}
		}
	}()
	err := work(ctx)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// restoreBeside restores a backup, and asks every database of it something.
func (a *Archiver) restoreBeside(ctx context.Context, p *Point) (err error) {
	dir := a.TrialDir
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	spaces := func(oid uint32, _ string) (string, error) {
		at := filepath.Join(dir, "pgquorum_tablespaces", strconv.FormatUint(uint64(oid), 10))
		return at, os.MkdirAll(at, 0o700)
	}
	if err := p.Unpack(ctx, dir, spaces, func(int64) {}); err != nil {
		return err
	}
	settings, done, err := p.Recovery(ctx, dir, a.Program)
	if err != nil {
		return err
	}
	out, err := a.ask(ctx, dir, p, "template1", settings, "SELECT 'name ' || encode(namesend(datname), 'hex') || ' end' FROM pg_database WHERE datallowconn AND datconnlimit <> -2")
	if err = errors.Join(err, done()); err != nil {
		return err
	}
	names := databases().FindAllStringSubmatch(out, -1)
	if len(names) == 0 {
		return fmt.Errorf("the restored server names no database: %q", out)
	}
	for _, name := range names {
		db, err := hex.DecodeString(name[1])
		if err == nil {
			_, err = a.ask(ctx, dir, p, string(db), nil, "SELECT count(*) FROM pg_class")
		}
		if err != nil {
			return fmt.Errorf("database %q: %w", db, err)
		}
	}
	return nil
}

var databases = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`"name ([0-9a-f]+) end"`) })

// ask runs the image's postgres for one question. It listens nowhere, and needs little memory.
func (a *Archiver) ask(ctx context.Context, dir string, p *Point, db string, settings []string, question string) (string, error) {
	c, err := wal.ReadControl(dir)
	if err != nil {
		return "", err
	}
	if err := os.WriteFile(filepath.Join(dir, "postgresql.auto.conf"), nil, 0o600); err != nil {
		return "", err
	}
	args := []string{
		"--single", "-D", dir, "-c", "config_file=/dev/null", "-c", "shared_buffers=64MB", "-c", "search_path=pg_catalog,pg_temp", "-c", "log_min_messages=warning",
		"-c", "shared_preload_libraries=" + p.Base.Libraries, "-c", "exit_on_error=on",
	}
	for _, s := range c.Room() {
		args = append(args, "-c", s)
	}
	for name, value := range c.Limits {
		args = append(args, "-c", name+"="+strconv.Itoa(value))
	}
	for _, s := range settings {
		args = append(args, "-c", s)
	}
	return a.Run(ctx, append(args, "--", db), question+"\n") // a name may begin with a minus: -r would write into any file
}
