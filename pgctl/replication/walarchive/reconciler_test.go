// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"context"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// fakeServer is a primary on timeline 3, which forked at the end of segment 5, and its archiver.
type fakeServer struct {
	t          *testing.T
	reconciler *Reconciler
	state      State
	accepts    func(name string) bool
	has        func() int // exit code of an archive lookup
	got        []string
	report     Report
}

func newFakeServer(t *testing.T, command string) *fakeServer {
	data, state := t.TempDir(), t.TempDir()
	if err := os.MkdirAll(filepath.Join(data, "pg_wal", "archive_status"), 0o700); err != nil {
		t.Fatal(err)
	}
	f := &fakeServer{t: t, state: State{Mode: "on", Command: command, SegmentSize: mb, Flush: cluster.Position{Timeline: 3, LSN: 6*mb + 100}}}
	f.reconciler = New(f, data, state, slog.New(slog.DiscardHandler))
	dir := f.reconciler.dir
	writeFile(t, dir.path("00000003.history"), "1\t0/600000\tno recovery target specified\n")
	for _, name := range []string{first, second} {
		writeFile(t, dir.path(name), "")
		writeFile(t, dir.status(name, ".done"), "")
	}
	return f
}

const first, second = "000000010000000000000004", "000000010000000000000005"

func (*fakeServer) Pid() int                                                       { return 1 }
func (f *fakeServer) State(context.Context) (State, error)                         { return f.state, nil }
func (*fakeServer) Wake(int)                                                       {}
func (f *fakeServer) Shell(context.Context, string) (int, error)                   { return f.has(), nil }
func (*fakeServer) ListWAL(context.Context, Peer) ([]string, error)                { return nil, nil }
func (*fakeServer) ReadWAL(context.Context, Peer, string, uint32, io.Writer) error { return nil }

func (f *fakeServer) SwitchWAL(context.Context) error {
	name := wal.SegmentName(3, f.state.Flush.LSN, mb)
	f.state.Flush.LSN += mb
	writeFile(f.t, f.reconciler.dir.path(name), "")
	return f.reconciler.dir.markReady(name)
}

// run alternates passes with one attempt of the archiver at its first file.
func (f *fakeServer) run(c Cluster) {
	f.t.Helper()
	for range 100 {
		var err error
		if f.report, err = f.reconciler.Reconcile(f.t.Context(), c); err != nil {
			f.t.Fatal(err)
		}
		have, _ := f.reconciler.dir.list()
		next, s := inArchiverOrder(have, func(_ string, s status) bool { return s == statusReady }), &f.state.Stats
		if now := max(s.ArchivedAt, s.FailedAt) + 1; len(next) > 0 && f.accepts(next[0]) {
			s.Archived, s.ArchivedAt, f.got = next[0], now, append(f.got, next[0])
			f.reconciler.dir.markDone(next[0])
		} else if len(next) > 0 {
			s.Failed, s.FailedAt = next[0], now
		}
	}
}

func (f *fakeServer) complete() bool {
	return f.report.Archived.Histories == 3 && f.state.Flush.LSN-f.report.Archived.Until < mb
}

var serving = Cluster{Serving: true}

func TestOutageIsNotARejection(t *testing.T) {
	f := newFakeServer(t, "upload %p")
	f.accepts = func(string) bool { return false }
	f.run(serving)
	if a := f.report.Archived; a.Until != 4*mb || a.Histories != 0 || f.state.Flush.LSN > 8*mb {
		t.Errorf("while the archive is down: %+v, with WAL up to %s", a, f.state.Flush.LSN)
	}
	f.accepts = func(name string) bool { return name != first }
	f.run(serving)
	if !f.complete() || !slices.Contains(f.got, second) || !slices.Contains(f.got, "00000002.history") {
		t.Errorf("%+v, with %s", f.report.Archived, f.got)
	}
}

// A nearly full repository takes the empty segments of a switch, and no others.
func TestUnarchivedFileIsRetried(t *testing.T) {
	f := newFakeServer(t, "pgbackrest archive-push %p")
	f.accepts, f.has = func(name string) bool { return name != first }, func() int { return 1 }
	f.run(serving)
	if f.report.Archived.Until != 4*mb || f.state.Flush.LSN > 12*mb {
		t.Errorf("%+v, with WAL up to %s", f.report.Archived, f.state.Flush.LSN)
	}
	f.accepts = func(string) bool { return true }
	if f.run(serving); !f.complete() || !slices.Contains(f.got, first) {
		t.Errorf("%+v, with %s", f.report.Archived, f.got)
	}
}

func TestStubWaitsForLookup(t *testing.T) {
	f := newFakeServer(t, "pgbackrest archive-push %p")
	code := 103 // the repository is unreachable only for the first lookup
	f.accepts, f.has = func(string) bool { return true }, func() (was int) { was, code = code, 0; return was }
	if f.run(serving); !f.complete() || slices.Contains(f.got, "00000002.history") {
		t.Errorf("%+v, with %s", f.report.Archived, f.got)
	}
}

func TestGapWaitsForUnreachableNode(t *testing.T) {
	f := newFakeServer(t, "upload %p")
	f.accepts, f.reconciler.archived = func(string) bool { return true }, cluster.Archived{Timeline: 1, Until: 2 * mb}
	f.run(Cluster{Serving: true, Peers: []Peer{{Name: "pg3"}}})
	if f.report.Archived.Until != 2*mb || !strings.Contains(f.report.Incomplete, "only pg3") || !slices.Contains(f.got, second) {
		t.Errorf("%+v %q, with %s", f.report.Archived, f.report.Incomplete, f.got)
	}
}

func TestStandbyFollowsThePrimarysReport(t *testing.T) {
	f := newFakeServer(t, "upload %p")
	f.state.Standby = true
	known := cluster.Archived{Timeline: 3, Until: 5 * mb, Histories: 3}
	for _, c := range []struct {
		name    string
		primary Peer
		want    cluster.Archived
	}{
		{"the primary reports progress", Peer{Serving: true, Archived: &known}, known},
		{"there is no primary", Peer{}, known},
		{"the primary has no progress yet", Peer{Serving: true, Archived: &cluster.Archived{}}, known},
		{"the primary does not archive", Peer{Serving: true}, cluster.Archived{}},
	} {
		if _, err := f.reconciler.Reconcile(t.Context(), Cluster{Peers: []Peer{c.primary}}); err != nil || LoadProgress(f.reconciler.stateDir) != c.want {
			t.Errorf("%s: %+v, %v", c.name, LoadProgress(f.reconciler.stateDir), err)
		}
	}
}

// A cluster restored to an earlier point skips the original's timeline IDs, which an unknown command might overwrite.
func TestNoStubsBeforeTheFirstTimeline(t *testing.T) {
	f := newFakeServer(t, "upload %p")
	f.accepts = func(string) bool { return true }
	writeFile(t, f.reconciler.dir.path("00000002.history"), "1\t0/1\tpgquorum stub\n")
	if f.run(Cluster{Serving: true, First: 3}); !f.complete() || slices.Contains(f.got, "00000002.history") {
		t.Errorf("%+v, with %s", f.report.Archived, f.got)
	}
}
