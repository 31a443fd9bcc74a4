// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
)

// Moment is what PGQUORUM_RESTORE asks for.
type Moment struct {
	Line string    // its id; empty: the only one
	Time time.Time // zero: as late as possible
	// Partial takes the WAL up to the first file that is missing or damaged. Otherwise such a file is an error.
	Partial bool
}

// timeForms are how times with a zone are written: by RFC 3339, by Postgres, and by pgquorum status. Spaces are taken out before.
var timeForms = []string{
	"2006-01-02T15:04:05Z07:00", "2006-01-02T15:04:05-07", "2006-01-02T15:04:05-0700", "2006-01-02T15:04:05UTC",
	"2006-01-02T15:04Z07:00", "2006-01-02T15:04-07", "2006-01-02T15:04-0700", "2006-01-02T15:04UTC",
}

// ParseMoment reads latest, partial or a time, perhaps with the id of a line before it, as in 3f9a2c1b-18@latest.
func ParseMoment(text string) (m Moment, err error) {
	if line, rest, ok := strings.Cut(text, "@"); ok {
		m.Line, text = line, rest
	}
	if m.Partial = text == "partial"; m.Partial || text == "latest" {
		return m, nil
	}
	text = strings.ReplaceAll(strings.Replace(text, " ", "T", 1), " ", "")
	for _, form := range timeForms {
		if m.Time, err = time.Parse(form, text); err == nil {
			return m, nil
		}
	}
	return m, errors.New("must be latest, partial, or a time with its zone, such as 2026-12-17T05:59:00+01:00")
}

// Point is a moment that can be restored.
type Point struct {
	Line *Line
	Base Base
	Time time.Time
	of   lineage
	all  bool        // it is the end of the archive
	end  cluster.LSN // of the last file that the archive had when the point was found
}

// Find looks for a moment in a bucket. If it cannot be restored, the error says what can.
func Find(ctx context.Context, b bucket.Bucket, m Moment) (*Point, error) {
	lines, err := Lines(ctx, b)
	if err != nil {
		return nil, err
	}
	var found, empty []*Line
	var known, without []string
	for _, l := range lines {
		if m.Line == "" { // an empty cluster that was begun by mistake has none yet
			bases, err := l.Bases(ctx)
			if err != nil {
				return nil, err
			}
			if len(bases) == 0 {
				empty = append(empty, l)
				without = append(without, l.described())
				continue
			}
		}
		if m.Line == "" || l.ID == m.Line {
			found = append(found, l)
		}
		known = append(known, l.described())
	}
	switch {
	case len(lines) == 0:
		return nil, fmt.Errorf("there is no backup in %s", b)
	case len(found) == 0 && len(empty) > 0:
		return nil, fmt.Errorf("%s in %s has no complete base backup", empty[0].ID, b)
	case len(found) == 0:
		return nil, fmt.Errorf("%s has no backups of %s, but of %s", b, m.Line, strings.Join(known, ", "))
	case len(found) == 1 && slices.ContainsFunc(empty, func(l *Line) bool { return l.Cluster != found[0].Cluster }):
		return nil, fmt.Errorf("%s is used by several clusters, and only %s has a complete base backup. If that is yours, write %s@ before the value of PGQUORUM_RESTORE", b, known[0], found[0].ID)
	case len(found) > 1:
		for _, text := range without {
			known = append(known, text+" without a base backup")
		}
		return nil, fmt.Errorf("%s has backups of several clusters: %s. Say which, as in PGQUORUM_RESTORE=<id>@<time> or <id>@latest (pgquorum backups shows what each has)", b, strings.Join(known, ", "))
	}
	if err := passesOver(ctx, found[0], empty, m); err != nil {
		return nil, err
	}
	return found[0].find(ctx, m)
}

func (l *Line) described() string {
	return fmt.Sprintf("%s (%s, Postgres %d, since %s)", l.ID, l.Cluster, l.Postgres, l.Began.Format(time.DateOnly))
}

// passesOver fails if one of the lines without a base backup may have the data that are meant: it began or wrote later than the one that
// can be restored, and before the moment.
func passesOver(ctx context.Context, l *Line, empty []*Line, m Moment) error {
	if len(empty) == 0 {
		return nil
	}
	last, err := l.lastWrite(ctx)
	if err != nil {
		return err
	}
	var newer []string
	for _, e := range empty {
		wrote, err := e.lastWrite(ctx)
		if err != nil {
			return err
		}
		if (e.Began.After(l.Began) || wrote.After(last)) && (m.Time.IsZero() || e.Began.Before(m.Time)) {
			newer = append(newer, fmt.Sprintf("%s, last written %s", e.described(), wrote.UTC().Format(time.RFC3339)))
		}
	}
	if len(newer) == 0 {
		return nil
	}
	return fmt.Errorf("%s has a newer cluster without a complete base backup, which cannot be restored: %s. If its volumes still exist, start it and run pgquorum backup --wait. "+
		"If it was begun by mistake, or to do without its data, restore %s, last written %s: write %s@ before the value of PGQUORUM_RESTORE",
		l.bucket, strings.Join(newer, "; "), l.described(), last.UTC().Format(time.RFC3339), l.ID)
}

// lastWrite is when the last WAL came, or else when the line began.
func (l *Line) lastWrite(ctx context.Context) (time.Time, error) {
	_, whole, errWhole := l.files(ctx, "wal")
	_, part, err := l.files(ctx, "part")
	return slices.MaxFunc([]time.Time{l.Began, whole, part}, time.Time.Compare), errors.Join(errWhole, err)
}

func (l *Line) find(ctx context.Context, m Moment) (*Point, error) {
	s, err := l.stock(ctx)
	if err == nil && s.missing() != "" { // the list of a directory may overlook a file that comes meanwhile, and show the next one
		s, err = l.stock(ctx)
	}
	if err != nil {
		return nil, err
	}
	at, bases := m.Time, s.bases
	if len(bases) == 0 {
		return nil, fmt.Errorf("%s in %s has no complete base backup", l.ID, l.bucket)
	}
	if name := s.missing(); name != "" && at.IsZero() && !m.Partial {
		return nil, fmt.Errorf("%s lacks the object %s, so the commits behind it cannot be restored: put it back if you have it, "+
			"or do without them, by PGQUORUM_RESTORE=partial", l.bucket, l.walKey(name))
	}
	i := len(bases) - 1
	for ; !at.IsZero() && !bases[i].Ended.Before(at); i-- {
		if i == 0 {
			return nil, fmt.Errorf("%s is before the first backup in %s: the first moment is %s", at.Format(time.RFC3339), l.bucket, from(bases[0].Ended).Format(time.RFC3339))
		}
	}
	if at.After(s.last.Add(clockError)) {
		err = fmt.Errorf("the backups in %s end at %s, before %s: name an earlier time, or set PGQUORUM_RESTORE=latest",
			l.bucket, s.last.UTC().Format(time.RFC3339), at.Format(time.RFC3339))
	}
	return &Point{Line: l, Base: bases[i], Time: at, of: s.of, all: at.IsZero() && !m.Partial, end: s.end()}, err
}

// clockError is how much the clocks of a bucket and of a node may differ: S3 stores refuse more. Up to there, only recovery can tell
// whether there is a later commit.
const clockError = 15 * time.Minute

// from rounds the first moment up, so that it can be restored as it is written.
func from(t time.Time) time.Time { return t.Add(time.Second).Truncate(time.Second) }

// Place says where the files of a tablespace go, that was at path.
type Place = func(oid uint32, path string) (dir string, err error)

// restoreDir is in a data directory while it is being restored.
const restoreDir = "pgquorum_restore"

// notRestored are files that would make the new server a standby of the old one.
var notRestored = []string{"standby.signal", "recovery.signal", "tablespace_map", "postmaster.pid", "postmaster.opts"}

// Unpack puts the files of the base backup into an empty directory. Each is compared with its checksum.
func (p *Point) Unpack(ctx context.Context, dir string, place Place, progress func(bytes int64)) error {
	roots := map[string]string{"": dir}
	spaces := ""
	for _, a := range p.Base.Archives {
		if a.Path == "" {
			continue
		}
		oid, err := strconv.ParseUint(strings.TrimSuffix(a.Name, ".tar"), 10, 32)
		if err != nil {
			return fmt.Errorf("base backup %s: %s is no tablespace", p.Base.ID, a.Name)
		}
		at, err := place(uint32(oid), a.Path)
		if err != nil {
			return err
		}
		roots[a.Path] = at
		spaces += fmt.Sprintf("%d %s\n", oid, strings.NewReplacer(`\`, `\\`, "\n", "\\\n", "\r", "\\\r").Replace(at))
	}
	var done int64
	err := p.Line.walk(ctx, p.Base, func(a Archive, h *tar.Header, body io.Reader) error {
		if a.Path == "" && slices.Contains(notRestored, filepath.Clean(h.Name)) {
			return nil
		}
		if progress(done); body != nil {
			done += h.Size
		}
		return write(roots[a.Path], h, body)
	})
	if err == nil && spaces != "" {
		err = os.WriteFile(filepath.Join(dir, "tablespace_map"), []byte(spaces), 0o600)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "recovery.signal"), nil, 0o600)
	}
	for _, root := range roots { // Postgres syncs only what it finds at its start
		err = errors.Join(err, durable.SyncVolume(root))
	}
	return err
}

// write makes one entry of an archive. Nothing may leave the directory.
func write(root string, h *tar.Header, body io.Reader) error {
	if !filepath.IsLocal(h.Name) {
		return fmt.Errorf("%s leads out of the data directory", h.Name)
	}
	path := filepath.Join(root, h.Name)
	switch {
	case body != nil:
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return err
		}
		f, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, os.FileMode(h.Mode).Perm())
		if err != nil {
			return err
		}
		_, err = io.Copy(f, body)
		return errors.Join(err, f.Close())
	case h.Typeflag == tar.TypeDir:
		return os.MkdirAll(path, 0o700)
	}
	return nil // the links of tablespaces: Postgres makes them by tablespace_map
}

// Recovery returns the settings with which a Postgres in dir recovers up to the point, and serves the WAL for it until done is called.
// program is our own. If damaged WAL has kept the recovery from its end, done returns a DamageError.
func (p *Point) Recovery(ctx context.Context, dir, program string) (settings []string, done func() error, err error) {
	spool := filepath.Join(dir, restoreDir)
	if err := os.MkdirAll(spool, 0o700); err != nil {
		return nil, nil, err
	}
	ln, err := (&net.ListenConfig{}).Listen(ctx, "unix", filepath.Join(spool, "s"))
	if err != nil {
		return nil, nil, fmt.Errorf("serve WAL for the restore: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	f := newFetcher(p.Line, p.of, spool)
	f.from, f.all = p.Base.Start.LSN, p.all
	go f.serve(ctx, ln)
	target, err := p.target(ctx, f)
	if err != nil {
		cancel()
		return nil, nil, err
	}
	settings = []string{
		"restore_command='" + program + "' wal-get " + restoreDir + `/s %f "%p"`, "recovery_target_timeline=" + strconv.FormatUint(uint64(p.of.Timeline), 10),
		"recovery_target_action=promote", "hot_standby=off", "recovery_target=", "recovery_target_name=", "recovery_target_xid=", "recovery_target_lsn=",
		"recovery_target_time=",
		"allow_in_place_tablespaces=on", // see wal.Inward
	}
	return append(settings, target...), func() error {
		cancel()
		err := os.RemoveAll(spool)
		_, gone := os.Stat(filepath.Join(dir, "recovery.signal")) // Postgres removes it at the end
		switch next := f.next.Load(); {
		case gone == nil && f.damaged.Load() != nil:
			return errors.Join(p.failedAt(*f.damaged.Load()), err)
		case gone != nil && p.all && p.of.start(next) < p.end: // Postgres takes a file that it does not get for the end
			return errors.Join(fmt.Errorf("the recovery has ended before %s, which was there when it began: try again", p.Line.walKey(p.of.name(next))), err)
		}
		return err
	}, nil
}
