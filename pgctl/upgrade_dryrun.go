// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/major"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// The dry run of a major upgrade. The real pg_upgrade runs during an outage, and on data that it uses up, so it must not
// be the first to find a missing extension or a rejected setting. The dry run takes a base backup in which large tables
// are empty, upgrades that, and starts the result with the user's settings. Its directories and sessions are called
// "rehearsal"; a later release must still find and delete them under that name.

// DryRunUpgrade upgrades a copy of the running server's data, and reports how long that took. Large tables are empty in
// the copy: pg_upgrade does not read them.
func (p *Postgres) DryRunUpgrade(ctx context.Context) (note string, err error) {
	copied, upgraded := p.dryRunDirs()
	defer func() { err = errors.Join(err, p.removeDryRunDirs()) }()
	user, err := p.bootstrapSuperuser(ctx)
	if err != nil {
		return "", err
	}
	if err := p.prepareDryRun(ctx, user); err != nil {
		return "", err
	}
	upgradeSteps(ctx).Begin("starting the copy")
	u, err := p.newUpgrade(copied, upgraded, user)
	if err != nil {
		return "", err
	}
	if err := u.Recover(ctx); err != nil {
		return "", fmt.Errorf("start the copy: %w", err)
	}
	upgradeSteps(ctx).Begin("running pg_upgrade")
	began := time.Now()
	if err := u.Link(ctx, 1); err != nil {
		return "", err
	}
	took := time.Since(began)
	if took > cluster.UpgradeLimit/2 {
		return "", fmt.Errorf("pg_upgrade took %s on a copy, and the real one would time out after %s: try at a quieter time, or see docs/guides/upgrade.md#upgrade-by-dump-and-restore", took.Round(time.Second), cluster.UpgradeLimit)
	}
	if err := major.LinkUserFiles(copied, upgraded); err != nil {
		return "", err
	}
	if err := u.StartAndStop(ctx, append(p.userArgs(), "-c", "logging_collector=off")); err != nil {
		return "", fmt.Errorf("postgres %d does not start with your settings: %w", p.imageMajor, err)
	}
	return fmt.Sprintf("pg_upgrade took %.1f s on a copy", took.Seconds()) + locksAdvice(p.config.UserSettings()[conf.MaxLocks], p.dataMajor(), p.imageMajor), nil
}

// prepareDryRun makes both directories at once: the new one takes only what the copy has in common with its original.
func (p *Postgres) prepareDryRun(ctx context.Context, user string) error {
	copied, upgraded := p.dryRunDirs()
	target, err := p.newUpgrade(p.opt.DataDir, upgraded, user)
	if err != nil {
		return err
	}
	initialised := make(chan error)
	go func() { initialised <- target.InitNew(ctx, p.upgrade.unused()) }()
	if err = p.copyCatalogs(ctx, copied); err != nil {
		err = fmt.Errorf("copy the catalogs: %w", err)
	}
	return cmp.Or(err, <-initialised)
}

// CheckUpgradeSettings fails if this image's version rejects a setting of this node, or has no place in its tablespaces. It
// reads no data.
func (p *Postgres) CheckUpgradeSettings(ctx context.Context) error {
	own, err := p.programsFor(p.imageMajor)
	if err != nil {
		return err
	}
	args := append([]string{"-C", "port", "-D", p.opt.DataDir}, p.userArgs()...)
	if _, err := p.runTool(ctx, toolSpec{name: filepath.Join(own.Bin, "postgres"), args: args, env: own.Environ(p.env)}); err != nil {
		return fmt.Errorf("postgres %d does not start with your settings on %s: %w", p.imageMajor, p.opt.Node, err)
	}
	return p.tablespaces.CheckUpgrade(p.imageMajor)
}

// userArgs give a server the user's configuration without ours.
func (p *Postgres) userArgs() []string {
	return append(slices.Clone(p.config.Args.Keep), "-c", "config_file="+cmp.Or(p.config.Args.ConfigFile, p.dataFile("postgresql.conf")))
}

// locksAdvice continues the note of a dry run if the user's max_locks_per_transaction holds fewer locks afterwards.
func locksAdvice(value string, from, to int) string {
	n, set := guc.Int(value)
	if same := pgmajors.SameLocks(n, from, to); set && same > n {
		return fmt.Sprintf("; Postgres %d needs %s = %d for as many locks as %d holds now, so raise it", to, conf.MaxLocks, same, n)
	}
	return ""
}

func (p *Postgres) dryRunDirs() (copied, upgraded string) {
	return p.dir.Sibling("rehearsal"), p.dir.Sibling("rehearsed")
}

func (p *Postgres) removeDryRunDirs() error {
	copied, upgraded := p.dryRunDirs()
	return errors.Join(os.RemoveAll(copied), os.RemoveAll(upgraded), os.RemoveAll(p.stateFile("upgrade")))
}

// copyCatalogs copies the running server's data without the content of large tables.
func (p *Postgres) copyCatalogs(ctx context.Context, dir string) error {
	count := upgradeSteps(ctx).Begin("reading the data")
	whole := map[string]bool{}
	// A limit of -2 marks a database whose DROP was interrupted.
	out, err := p.queryPooled(ctx, forUrgent, "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2")
	if err != nil {
		return err
	}
	for _, db := range out[0] {
		s, err := p.connectTo(ctx, db[0], "rehearsal")
		if err != nil {
			return err
		}
		// 2613 and 2683 are large objects and their index. Catalogs may have any filenode after a VACUUM FULL. Some
		// extensions read their tables while they are recreated.
		files, err := s.query(ctx, `SELECT pg_relation_filepath(c.oid) FROM pg_class c WHERE pg_relation_filenode(c.oid) IS NOT NULL AND c.oid NOT IN (2613, 2683) AND (c.oid < 16384
			OR EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e'))`)
		s.close()
		if err != nil {
			return err
		}
		for _, f := range files[0] {
			whole[f[0]] = true
		}
	}
	if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	// The backup ends with its WAL. Without a free slot, wal_keep_size may do.
	slot, err := p.connect(ctx, "rehearsal", nil)
	if err != nil {
		return err
	}
	defer slot.close()
	_, _ = slot.query(ctx, "SELECT pg_create_physical_replication_slot('pgquorum_rehearsal', true, true)")
	start, end, _, err := basebackup.Run(ctx, p.Local(), true, &catalogExtractor{dir: dir, copyWhole: whole, count: count})
	if err != nil {
		return err
	}
	creates, err := wal.CreatesTablespace(ctx, dir, start.LSN, end)
	if creates { // its replay would lead the copy into the real location
		return errors.New("a tablespace was created since the last checkpoint: run CHECKPOINT on the primary, and try again")
	}
	return err
}

const largeTable = 1 << 20

// catalogExtractor unpacks a base backup, and leaves large tables empty.
type catalogExtractor struct {
	dir       string
	copyWhole map[string]bool // files of relations that are copied with their content
	count     func(done, total int64)
	estimate  int64
	buffer    [32 << 10]byte // for all files: one for each would keep the garbage collector busy
}

func (s *catalogExtractor) Estimate(bytes int64)              { s.estimate = bytes }
func (s *catalogExtractor) Progress(bytes int64)              { s.count(bytes, s.estimate) }
func (s *catalogExtractor) Manifest() (io.WriteCloser, error) { return discardWriter{}, nil }

func (s *catalogExtractor) Archive(a basebackup.Archive) (io.WriteCloser, error) {
	top, location := "", s.dir
	if a.Path != "" { // the copy has its tablespaces inside
		oid := strings.TrimSuffix(a.Name, ".tar")
		top = filepath.Join("pg_tblspc", oid)
		location = filepath.Join(s.dir, "pgquorum_tablespaces", oid)
		link := filepath.Join(s.dir, top)
		if err := errors.Join(os.MkdirAll(location, 0o700), os.MkdirAll(filepath.Dir(link), 0o700), os.Symlink(location, link)); err != nil {
			return nil, err
		}
	}
	r, w := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		err := s.unpack(tar.NewReader(r), location, top)
		if err == nil {
			_, err = io.Copy(io.Discard, r) // what follows the last entry
		}
		_ = r.CloseWithError(err)
		ended <- err
	}()
	return extractingWriter{w, ended}, nil
}

// unpack writes an archive into location, which the data directory reaches by the relative path top.
func (s *catalogExtractor) unpack(t *tar.Reader, location, top string) error {
	root, err := os.OpenRoot(location)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	for {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		inData := filepath.Join(top, h.Name)
		switch {
		case h.Typeflag == tar.TypeDir:
			err = root.MkdirAll(h.Name, 0o700)
		case h.Typeflag == tar.TypeReg && inData != "standby.signal" && inData != "tablespace_map":
			err = s.write(root, t, h, inData)
		}
		if err != nil {
			return err
		}
	}
}

func (s *catalogExtractor) write(root *os.Root, t io.Reader, h *tar.Header, inData string) error {
	const flags = os.O_CREATE | os.O_TRUNC | os.O_WRONLY
	f, err := root.OpenFile(h.Name, flags, 0o600)
	if errors.Is(err, os.ErrNotExist) && root.MkdirAll(filepath.Dir(h.Name), 0o700) == nil {
		f, err = root.OpenFile(h.Name, flags, 0o600)
	}
	if err != nil {
		return err
	}
	isInDatabase := strings.HasPrefix(inData, "base/") || strings.HasPrefix(inData, "pg_tblspc/")
	staysEmpty := isInDatabase && h.Size > largeTable && !s.copyWhole[relationPath(inData)]
	if staysEmpty {
		// A sparse file takes no space. In a shorter file, replay would write all blocks before the one that it needs.
		err = f.Truncate(h.Size)
	} else {
		_, err = io.CopyBuffer(struct{ io.Writer }{f}, t, s.buffer[:]) // File.ReadFrom would ignore the buffer
	}
	return errors.Join(err, f.Close())
}

type discardWriter struct{}

func (discardWriter) Write(b []byte) (int, error) { return len(b), nil }
func (discardWriter) Close() error                { return nil }

// extractingWriter is a writer whose Close waits until the archive is extracted.
type extractingWriter struct {
	*io.PipeWriter
	ended chan error
}

func (u extractingWriter) Close() error { return errors.Join(u.PipeWriter.Close(), <-u.ended) }

// relationPath is the path of the first file of a relation: base/5/16385 for base/5/16385.2 and base/5/16385_vm.
func relationPath(path string) string {
	dir, name := filepath.Split(path)
	end := strings.IndexFunc(name, func(r rune) bool { return r < '0' || r > '9' })
	if _, err := strconv.Atoi(name); err != nil && end > 0 {
		name = name[:end]
	}
	return filepath.Join(dir, name)
}
