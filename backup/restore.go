// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// These are the two steps of a planned restore. Extract unpacks the base backup. StartRecovery returns the settings for
// archive recovery, and serves the WAL to restore_command over a Unix socket while the caller runs PostgreSQL.
// PostgreSQL takes missing or corrupt WAL for its end, so its exit status alone does not show that the data is
// complete.

// TablespaceMapper returns the directory into which to restore the tablespace that was at path.
type TablespaceMapper = func(oid uint32, path string) (dir string, err error)

// spoolDir exists in a data directory during a restore.
const spoolDir = "pgquorum_restore"

// notRestored are files that would make the new server a standby of the old one.
var notRestored = []string{"standby.signal", "recovery.signal", "tablespace_map", "postmaster.pid", "postmaster.opts"}

// Extract extracts the base backup into an empty directory, verifying the checksum of each file, and syncs it.
func (p *RestorePlan) Extract(ctx context.Context, dir string, mapTablespace TablespaceMapper, progress func(bytes int64)) error {
	roots, err := p.extract(ctx, dir, mapTablespace, progress)
	for _, root := range roots { // Postgres syncs only what it finds at startup
		err = errors.Join(err, durable.SyncVolume(root))
	}
	return err
}

// extract returns where each tar archive has gone, by its original location. It syncs nothing.
func (p *RestorePlan) extract(ctx context.Context, dir string, mapTablespace TablespaceMapper, progress func(bytes int64)) (roots map[string]string, err error) {
	roots = map[string]string{"": dir}
	var spaces strings.Builder // the content of tablespace_map
	for _, a := range p.Base.Archives {
		if a.Path == "" {
			continue
		}
		oid, err := strconv.ParseUint(strings.TrimSuffix(a.Name, ".tar"), 10, 32)
		if err != nil {
			return nil, fmt.Errorf("base backup %s: %s is not a tablespace archive", p.Base.ID, a.Name)
		}
		at, err := mapTablespace(uint32(oid), a.Path)
		if err != nil {
			return nil, err
		}
		roots[a.Path] = at
		fmt.Fprintf(&spaces, "%d %s\n", oid, strings.NewReplacer(`\`, `\\`, "\n", "\\\n", "\r", "\\\r").Replace(at))
	}
	err = p.extractArchives(ctx, roots, progress)
	if err == nil && spaces.Len() > 0 {
		err = os.WriteFile(filepath.Join(dir, "tablespace_map"), []byte(spaces.String()), 0o600)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "recovery.signal"), nil, 0o600)
	}
	return roots, err
}

// extractArchives writes each archive into the directory that dirs has for its original location.
func (p *RestorePlan) extractArchives(ctx context.Context, dirs map[string]string, progress func(bytes int64)) error {
	roots := map[string]*os.Root{}
	for location, at := range dirs {
		if err := os.MkdirAll(at, 0o700); err != nil {
			return err
		}
		root, err := os.OpenRoot(at)
		if err != nil {
			return err
		}
		defer func() { _ = root.Close() }()
		roots[location] = root
	}
	buffer := make([]byte, 256<<10)
	return p.Line.walkBaseBackup(ctx, p.Base, progress, func(a Archive, h *tar.Header, body io.Reader) error {
		if a.Path == "" && slices.Contains(notRestored, filepath.Clean(h.Name)) {
			return nil
		}
		return extractEntry(roots[a.Path], h, body, buffer)
	})
}

func extractEntry(root *os.Root, h *tar.Header, body io.Reader, buffer []byte) error {
	switch {
	case body != nil:
		if err := root.MkdirAll(filepath.Dir(h.Name), 0o700); err != nil {
			return err
		}
		f, err := root.OpenFile(h.Name, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, os.FileMode(h.Mode).Perm())
		if err != nil {
			return err
		}
		return errors.Join(copyWithWriteback(f, body, buffer), f.Close())
	case h.Typeflag == tar.TypeDir:
		return root.MkdirAll(h.Name, 0o700)
	}
	return nil // a tablespace link: Postgres creates it from tablespace_map
}

// copyWithWriteback has the disk work during the extraction, and not only in the sync after it. A large file
// reuses its pages, instead of displacing the page cache.
func copyWithWriteback(f *os.File, body io.Reader, buffer []byte) error {
	const step = 16 << 20
	for at := int64(0); ; at += step {
		n, err := io.CopyBuffer(struct{ io.Writer }{f}, io.LimitReader(body, step), buffer)
		if err != nil || n < step {
			return err
		}
		_ = unix.Fadvise(int(f.Fd()), 0, at+step, unix.FADV_DONTNEED) // it starts the writes, and frees the pages that are written
	}
}

// listenIn listens on the socket s in a directory, whose path may be longer than a socket's can be.
func listenIn(dir string) (net.Listener, error) {
	d, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	ln, err := net.ListenUnix("unix", &net.UnixAddr{Name: fmt.Sprintf("/proc/self/fd/%d/s", d.Fd()), Net: "unix"})
	if err != nil {
		return nil, err
	}
	ln.SetUnlinkOnClose(false) // it goes with the directory
	return ln, nil
}

// StartRecovery returns the settings with which Postgres recovers dir to the target, and serves it the WAL until done is
// called. program is the pgquorum binary. If corrupt WAL has cut recovery short, done returns a DamageError. Replayed
// segments are deleted from pg_wal.
func (p *RestorePlan) StartRecovery(ctx context.Context, dir, program string) (settings []string, done func() error, err error) {
	spool := filepath.Join(dir, spoolDir)
	if err := os.MkdirAll(spool, 0o700); err != nil {
		return nil, nil, err
	}
	ln, err := listenIn(spool)
	if err != nil {
		return nil, nil, fmt.Errorf("serve WAL for the restore: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	// The fetcher downloads segments ahead into the spool, and answers restore_command. It notes the segment after the
	// last one that it has delivered (next), and the first corrupt one that Postgres has asked for (damaged).
	f := newFetcher(p.Line, p.lineage, spool)
	f.from, f.toEnd = p.Base.Start.LSN, p.toEnd
	maps.Copy(f.downloads, p.spooled) // the search for the target has downloaded these already
	last, err := p.findLastRecord(ctx, spool)
	if err != nil {
		cancel()
		return nil, nil, errors.Join(err, ln.Close())
	}
	f.until, f.replayed = cmp.Or(last, p.end), p.Steps.Begin("replaying WAL")
	f.delivered = newReplayedWAL(filepath.Join(dir, "pg_wal"), p.lineage, f.from, last)
	go f.serve(ctx, ln)
	// Every target has been resolved to an LSN. Any other in the backup's configuration is cleared, since Postgres
	// accepts only one.
	settings = []string{
		"restore_command='" + program + "' wal-get " + spoolDir + `/s %f "%p"`,
		"recovery_target_timeline=" + strconv.FormatUint(uint64(p.lineage.Timeline), 10),
		"recovery_target_action=promote", "hot_standby=off",
		"recovery_target=", "recovery_target_name=", "recovery_target_xid=", "recovery_target_lsn=",
		"recovery_target_time=",
		"allow_in_place_tablespaces=on", // see wal.InPlaceTablespaceEdits
	}
	if last != 0 {
		settings = append(settings, "recovery_target_inclusive=on", "recovery_target_lsn="+last.String())
	}
	return settings, func() error {
		cancel()
		err := os.RemoveAll(spool)
		if c, unread := wal.ReadControl(dir); unread == nil && c.State == wal.StateShutDown {
			err = errors.Join(err, f.delivered.finish())
		}
		_, gone := os.Stat(filepath.Join(dir, "recovery.signal")) // Postgres removes it at the end: nil is unfinished
		switch next := f.next.Load(); {
		case gone == nil && f.damaged.Load() != nil:
			return errors.Join(p.damageError(*f.damaged.Load()), err)
		// Postgres takes a missing segment for the end of the WAL.
		case gone != nil && p.toEnd && p.lineage.segmentStart(next) < p.end:
			return errors.Join(fmt.Errorf("recovery ended before %s, which was in the archive when it began: "+
				"try again", p.Line.walKey(p.lineage.segmentName(next))), err)
		}
		return err
	}, nil
}
