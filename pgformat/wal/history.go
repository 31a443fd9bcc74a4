// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// A promotion takes the first timeline number that has no history file in pg_wal. Two standbys that are promoted from
// the same parent would thus take the same number, and pg_rewind could not tell their WAL apart. So the cluster's
// election assigns the number, and the node fills the numbers below it with stubs: history files of timelines that have
// no WAL (PROTOCOL 5.6.b). Recovery and the WAL receiver count through the numbers too, and so need the same stubs.

// StubSwitch is the switch point in a stub history file. No real timeline begins there, so stubs can be recognised,
// and a server that follows one refuses to start.
const StubSwitch cluster.LSN = 1

// HistoryName is the name of the history file of a timeline.
func HistoryName(t cluster.Timeline) string { return fmt.Sprintf("%08X.history", uint32(t)) }

// ParseHistory reads the content of a history file of timeline t, as Postgres reads it: a number, a switch
// point, a reason; '#' starts a comment.
func ParseHistory(t cluster.Timeline, b []byte) (cluster.History, error) {
	var h cluster.History
	for line := range bytes.Lines(b) {
		words := strings.Fields(string(line))
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}
		if len(words) < 2 {
			return nil, fmt.Errorf("parse history of timeline %d: no switch point in %q", t, line)
		}
		n, err := strconv.ParseUint(words[0], 10, 32)
		if err != nil {
			return nil, fmt.Errorf("parse history of timeline %d: %w", t, err)
		}
		at, err := cluster.ParseLSN(words[1])
		if err != nil {
			return nil, fmt.Errorf("parse history of timeline %d: %w", t, err)
		}
		e := cluster.HistoryEntry{Timeline: cluster.Timeline(n), Switch: at}
		if len(h) > 0 && h[len(h)-1].Timeline >= e.Timeline {
			return nil, fmt.Errorf("parse history of timeline %d: timeline %d after %d", t, n, h[len(h)-1].Timeline)
		}
		h = append(h, e)
	}
	if len(h) > 0 && h[len(h)-1].Timeline >= t {
		return nil, fmt.Errorf("parse history of timeline %d: it names timeline %d", t, h[len(h)-1].Timeline)
	}
	return h, nil
}

// FormatHistory writes a history as Postgres does.
func FormatHistory(h cluster.History, reason string) []byte {
	var b bytes.Buffer
	for _, e := range h {
		fmt.Fprintf(&b, "%d\t%s\t%s\n", uint32(e.Timeline), e.Switch, reason)
	}
	return b.Bytes()
}

// ReadHistory reads the ancestry of a timeline from pg_wal. Timeline 1 has none and needs no file.
func ReadHistory(dir string, t cluster.Timeline) (cluster.History, error) {
	if t <= 1 {
		return nil, nil
	}
	b, err := os.ReadFile(filepath.Join(dir, HistoryName(t)))
	if err != nil {
		return nil, fmt.Errorf("read timeline history: %w", err)
	}
	return ParseHistory(t, b)
}

// IsStub reports whether a history is that of a stub file.
func IsStub(h cluster.History) bool { return len(h) > 0 && h[len(h)-1].Switch == StubSwitch }

// HighestTimelineSeen is the highest timeline that any file in pg_wal names, stubs included. A number that was used
// once is never assigned again (5.5.a).
func HighestTimelineSeen(dir string) (cluster.Timeline, error) {
	names, err := readNames(dir)
	return HighestTimeline(names), err
}

// HighestTimeline returns the highest timeline in these file names.
func HighestTimeline(names []string) (top cluster.Timeline) {
	for _, n := range names {
		if f, ok := parseName(n); ok {
			top = max(top, f.timeline)
		}
	}
	return top
}

// OldestTimeline returns the oldest timeline from which a standby can reach timeline t. Its WAL receiver asks for the
// history file of every number on the way, and exits if one is missing. A clone has none from before its own timeline.
func OldestTimeline(dir string, t cluster.Timeline) cluster.Timeline {
	for ; t > 1; t-- {
		if _, err := os.Lstat(filepath.Join(dir, HistoryName(t))); os.IsNotExist(err) {
			break
		}
	}
	return t
}

// WriteStubs writes stub history files for the timeline numbers between own and next, so that a promotion takes next.
// A number that has a history file keeps it. Files and directory are durable when it returns.
func WriteStubs(dir string, own, next cluster.Timeline) error {
	content := FormatHistory(cluster.History{{Timeline: own, Switch: StubSwitch}}, "pgquorum stub")
	wrote := false
	for t := own + 1; t < next; t++ {
		path := filepath.Join(dir, HistoryName(t))
		if fsinfo.HasEntry(path) {
			continue
		}
		if err := writeAndRename(path, content); err != nil {
			return fmt.Errorf("write stub of timeline %d: %w", t, err)
		}
		wrote = true
	}
	if !wrote {
		return nil
	}
	return durable.SyncDir(dir)
}

// WriteLineage writes the history files by which recovery finds a timeline: its own, those of its ancestors, and stubs
// for the numbers between them. before are its ancestors, oldest first.
func WriteLineage(dir string, newest cluster.Timeline, before cluster.History) error {
	t := newest
	for i, b := range slices.Backward(before) {
		if h, err := ReadHistory(dir, t); err != nil || IsStub(h) {
			if err := durable.WriteFile(filepath.Join(dir, HistoryName(t)), FormatHistory(before[:i+1], "no recovery target specified")); err != nil {
				return err
			}
		}
		t = b.Timeline
	}
	return WriteStubs(dir, t, newest)
}

// HasStubs reports whether WriteStubs has nothing to write.
func HasStubs(dir string, own, next cluster.Timeline) bool {
	for t := own + 1; t < next; t++ {
		if !fsinfo.HasEntry(filepath.Join(dir, HistoryName(t))) {
			return false
		}
	}
	return true
}

// SetStubs writes the stubs that a start needs and removes all others. Recovery finds its newest timeline by counting
// up from that of the control file, and stops at the first number without a history file. So every number below
// newest needs one. Above newest there must be none: a node that crashed after writing stubs and before its promotion
// would refuse to start.
func SetStubs(dir string, control, newest cluster.Timeline) error {
	if err := WriteStubs(dir, control, newest); err != nil {
		return err
	}
	_, err := StripStubs(dir, newest)
	return err
}

// StripStubs removes the stubs above a timeline and returns how many.
func StripStubs(dir string, above cluster.Timeline) (int, error) {
	names, err := readNames(dir)
	if err != nil {
		return 0, err
	}
	removed := 0
	for _, n := range names {
		f, ok := parseName(n)
		if !ok || !f.history || f.timeline <= above {
			continue
		}
		b, err := os.ReadFile(filepath.Join(dir, n))
		if err != nil {
			return removed, fmt.Errorf("read stub: %w", err)
		}
		h, err := ParseHistory(f.timeline, b)
		if (err != nil || !IsStub(h)) && len(b) > 0 { // an empty one is a stub cut short by a crash
			continue
		}
		if err := os.Remove(filepath.Join(dir, n)); err != nil {
			return removed, fmt.Errorf("remove stub: %w", err)
		}
		removed++
	}
	if removed == 0 {
		return 0, nil
	}
	return removed, durable.SyncDir(dir)
}

// writeAndRename writes and fsyncs a temporary file, and renames it. Unlike durable.WriteFile it does not fsync the
// directory: WriteStubs does that once, because a promotion waits for it.
func writeAndRename(path string, b []byte) error {
	tmp := path + ".pgq"
	f, err := os.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	return os.Rename(tmp, path)
}
