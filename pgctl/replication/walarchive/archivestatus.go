// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// PostgreSQL's archiver sends each file of pg_wal that has a .ready file in archive_status, and renames that to .done.
// Writing and removing those status files is how pgquorum steers the user's archive_command across failovers. A file
// with neither is pending: no checkpoint removes it, and it does not hold up the archiver.
//
// A stub is a history file without any WAL, which only makes a promotion pass over its timeline number. A restore
// counts upwards through the history files, so the archive needs the stubs too.

// status is a file's state in archive_status.
type status uint8

const (
	statusPending status = iota // no status file
	statusReady
	statusDone
)

// fileStatuses are the archivable files in pg_wal.
type fileStatuses map[string]status

func (f fileStatuses) has(name string) bool {
	_, there := f[name]
	return there
}

var archivable = regexp.MustCompile(`^[0-9A-F]{8}(\.history|[0-9A-F]{16}(\.partial|\.[0-9A-F]{8}\.backup)?)$`)

func isHistory(name string) bool { return strings.HasSuffix(name, ".history") }
func isSegment(name string) bool { return !strings.Contains(name, ".") }

// walDir is pg_wal. Postgres changes it concurrently, so a status file may vanish at any time.
type walDir string

func (d walDir) path(name string) string { return filepath.Join(string(d), name) }

func (d walDir) status(name, suffix string) string {
	return filepath.Join(string(d), "archive_status", name+suffix)
}

func (d walDir) list() (fileStatuses, error) {
	entries, err := os.ReadDir(string(d))
	if err != nil {
		return nil, err
	}
	have := fileStatuses{}
	for _, e := range entries {
		if archivable.MatchString(e.Name()) {
			have[e.Name()] = statusPending
		}
	}
	if entries, err = os.ReadDir(d.path("archive_status")); err != nil {
		return nil, err
	}
	for _, e := range entries {
		if name, ok := strings.CutSuffix(e.Name(), ".ready"); ok && have.has(name) {
			have[name] = statusReady // sorted after .done, so it wins, as it does for the archiver
		} else if name, ok := strings.CutSuffix(e.Name(), ".done"); ok && have.has(name) {
			have[name] = statusDone
		}
	}
	return have, nil
}

func (d walDir) markReady(name string) error {
	if fsinfo.HasEntry(d.status(name, ".ready")) || fsinfo.HasEntry(d.status(name, ".done")) { // in this order: a listing can miss a file that is being renamed
		return nil
	}
	return os.WriteFile(d.status(name, ".ready"), nil, 0o600)
}

func (d walDir) markDone(name string) error {
	if err := os.WriteFile(d.status(name, ".done"), nil, 0o600); err != nil {
		return err
	}
	return d.unmark(name, ".ready")
}

func (d walDir) unmark(name, suffix string) error {
	if err := os.Remove(d.status(name, suffix)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (d walDir) isStub(name string) bool {
	if !isHistory(name) {
		return false
	}
	h, err := wal.ReadHistory(string(d), wal.HighestTimeline([]string{name}))
	return err == nil && wal.IsStub(h)
}

// fillHistories writes those history files and stubs above a timeline that this node lacks, as it does after a clone.
// The current timeline's file has the entries of all its ancestors.
func (d walDir) fillHistories(l lineage, above cluster.Timeline) error {
	if len(l.ancestors) == 0 {
		return nil
	}
	text, err := os.ReadFile(d.path(wal.HistoryName(l.timeline)))
	if err != nil {
		return err
	}
	for i, e := range l.ancestors {
		next := l.timeline
		if i+1 < len(l.ancestors) {
			next = l.ancestors[i+1].Timeline
		}
		if path := d.path(wal.HistoryName(e.Timeline)); i > 0 && e.Timeline > above && !fsinfo.HasEntry(path) {
			if err := durable.WriteFile(path, []byte(ancestorHistory(string(text), e.Timeline))); err != nil {
				return err
			}
		}
		if next > above {
			if err := wal.WriteStubs(string(d), e.Timeline, next); err != nil {
				return err
			}
		}
	}
	return nil
}

// PreventPartialRename prevents a promotion from renaming the old timeline's last segment to .partial. A standby that
// was down may still request it, and another candidate may have archived other content under that name. The new
// timeline's first segment has the same WAL.
func PreventPartialRename(dataDir string, end cluster.Position) error {
	c, err := wal.ReadControl(dataDir)
	if err != nil || uint64(end.LSN)%uint64(c.WALSegmentSize) == 0 {
		return err
	}
	return walDir(filepath.Join(dataDir, "pg_wal")).markDone(wal.SegmentName(end.Timeline, end.LSN, c.WALSegmentSize))
}

// inArchiverOrder lists files in the order the archiver takes them: history files first, then oldest first.
func inArchiverOrder(have fileStatuses, wanted func(string, status) bool) []string {
	var histories, others []string
	for name, s := range have {
		switch {
		case !wanted(name, s):
		case isHistory(name):
			histories = append(histories, name)
		default:
			others = append(others, name)
		}
	}
	slices.Sort(histories)
	slices.Sort(others)
	return append(histories, others...)
}
