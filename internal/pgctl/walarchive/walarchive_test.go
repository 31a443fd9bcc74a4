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
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

const mb = 1 << 20

// forked left timeline 1 in segment 4, and timelines 3 and 5 in segment 7.
var forked = newLineage(9, cluster.History{{Timeline: 1, Switch: 4*mb + 100}, {Timeline: 3, Switch: 7*mb + 100}, {Timeline: 5, Switch: 7*mb + 900}}, mb)

func TestSegmentsOfARestore(t *testing.T) {
	for n, want := range map[uint64]cluster.Timeline{3: 1, 4: 3, 6: 3, 7: 9, 8: 9} {
		if got := forked.timelineOf(n); got != want {
			t.Errorf("segment %d is read from timeline %d, not %d", n, got, want)
		}
	}
	for name, want := range map[string]bool{
		"000000010000000000000003": false, "000000010000000000000004": true, "000000050000000000000007": true, "000000070000000000000007": true,
		"000000090000000000000007": false, "000000010000000000000004.partial": false, "00000003.history": false,
	} {
		if forked.superseded(name) != want {
			t.Errorf("%s: superseded is not %t", name, want)
		}
	}
	even := newLineage(3, cluster.History{{Timeline: 1, Switch: 4 * mb}}, mb)
	if even.timelineOf(3) != 1 || even.timelineOf(4) != 3 || even.beginsIn(4) || !forked.beginsIn(7) || forked.beginsIn(8) {
		t.Error("a fork at the end of a segment leaves that whole, and only such a one")
	}
}

// The archive may be shared with the data from before an upgrade, whose restore a stub would break.
func TestUpgradedDataFillNoOlderNumbers(t *testing.T) {
	l := newLineage(7, cluster.History{{Timeline: 1, Switch: wal.StubSwitch}, {Timeline: 5, Switch: mb}}, mb)
	if got := l.histories(0); !slices.Equal(got, []string{"00000006.history", "00000007.history"}) {
		t.Error(got)
	}
	if got := newLineage(5, cluster.History{{Timeline: 1, Switch: wal.StubSwitch}}, mb).histories(0); got != nil {
		t.Error(got)
	}
}

func TestFurthest(t *testing.T) {
	report := func(t cluster.Timeline, until cluster.LSN, h cluster.Timeline) cluster.Archived {
		return cluster.Archived{Timeline: t, Until: until * mb, Histories: h}
	}
	for name, c := range map[string]struct{ got, want cluster.Archived }{
		"nothing":           {forked.furthest(cluster.Archived{}), cluster.Archived{}},
		"a void timeline":   {forked.furthest(report(7, 8, 7)), cluster.Archived{}},
		"beyond its fork":   {forked.furthest(report(3, 20, 3)), report(9, 7, 3)},
		"the best of each":  {forked.furthest(report(1, 2, 1), report(3, 6, 1), report(3, 5, 3)), report(9, 6, 3)},
		"this very primary": {forked.furthest(report(9, 20, 9)), report(9, 20, 9)},
	} {
		if c.got != c.want {
			t.Errorf("%s: %+v", name, c.got)
		}
	}
}

func TestDestinationOf(t *testing.T) {
	for command, want := range map[string]destination{
		"test ! -f /a/%f && cp %p /a/%f":                      {dir: "/a"},
		`[ ! -f "/a/%f" ]  && /bin/cp -p "%p" "/a/%f"`:        {dir: "/a"},
		"cp %p /a/%f.tmp && mv /a/%f.tmp /a/%f && sync /a/%f": {dir: "/a"},
		"cp %p /a/": {dir: "/a/"},
		"test ! -f /a/%f.gz && gzip <%p >/a/%f.gz":              {has: "test -f /a/%f.gz"},
		"test ! -f $TO/%f && cp %p $TO/%f":                      {has: "test -f $TO/%f"},
		"pgbackrest --stanza=s --archive-async archive-push %p": {has: "pgbackrest --stanza=s archive-get %f %p --no-archive-async", slow: true},
		"cp %p /a/%f && cp %p /b/%f":                            {},
		"cp %p /spool/%f && upload /spool/%f":                   {},
		"cp %p /a/%f.wal":                                       {},
		"test ! -f /a/stop && upload %p":                        {},
		"ssh backup test ! -f /a/%f && scp %p backup:/a/%f":     {},
		"pgbackrest --stanza=s archive-push %p && upload %p":    {},
		"": {},
	} {
		if got := destinationOf(command); got != want {
			t.Errorf("%s: %+v", command, got)
		}
	}
}

func TestReconcile(t *testing.T) {
	whole := strings.Repeat("wal", 50000)
	for name, c := range map[string]struct {
		theirs string
		want   found
	}{
		"same": {whole, same}, "empty": {"", completed}, "short": {whole[:70000], completed},
		"zeros":   {whole[:100] + strings.Repeat("\x00", len(whole)-100), completed},
		"another": {whole[:70000] + "!", different}, "longer": {whole + "\x00", different},
	} {
		ours, dir := filepath.Join(t.TempDir(), "f"), t.TempDir()
		write(t, ours, whole)
		write(t, filepath.Join(dir, "f"), c.theirs)
		got, err := reconcile(ours, dir)
		after, _ := os.ReadFile(filepath.Join(dir, "f"))
		if kept := map[bool]string{true: c.theirs, false: whole}[c.want == different]; err != nil || got != c.want || string(after) != kept {
			t.Errorf("%s: found %d, and %d bytes are there: %v", name, got, len(after), err)
		}
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// fake is a primary on timeline 3, which forked at the end of segment 5, and its archiver.
type fake struct {
	t      *testing.T
	keeper *Keeper
	state  State
	takes  func(name string) bool
	has    func() int // the exit code of a look into the archive
	got    []string
	report Report
}

func newFake(t *testing.T, command string) *fake {
	data, state := t.TempDir(), t.TempDir()
	if err := os.MkdirAll(filepath.Join(data, "pg_wal", "archive_status"), 0o700); err != nil {
		t.Fatal(err)
	}
	f := &fake{t: t, state: State{Mode: "on", Command: command, SegmentSize: mb, Flush: cluster.Position{Timeline: 3, LSN: 6*mb + 100}}}
	f.keeper = New(f, data, state, slog.New(slog.DiscardHandler))
	dir := f.keeper.dir
	write(t, dir.path("00000003.history"), "1\t0/600000\tno recovery target specified\n")
	for _, name := range []string{first, second} {
		write(t, dir.path(name), "")
		write(t, dir.status(name, ".done"), "")
	}
	return f
}

const first, second = "000000010000000000000004", "000000010000000000000005"

func (*fake) Pid() int                                                       { return 1 }
func (f *fake) State(context.Context) (State, error)                         { return f.state, nil }
func (*fake) Wake(int)                                                       {}
func (f *fake) Shell(context.Context, string) (int, error)                   { return f.has(), nil }
func (*fake) ListWAL(context.Context, Peer) ([]string, error)                { return nil, nil }
func (*fake) ReadWAL(context.Context, Peer, string, uint32, io.Writer) error { return nil }

func (f *fake) SwitchWAL(context.Context) error {
	name := wal.SegmentName(3, f.state.Flush.LSN, mb)
	f.state.Flush.LSN += mb
	write(f.t, f.keeper.dir.path(name), "")
	return f.keeper.dir.markReady(name)
}

// run alternates passes with one attempt of the archiver at its first file.
func (f *fake) run(c Cluster) {
	f.t.Helper()
	for range 100 {
		var err error
		if f.report, err = f.keeper.Pass(f.t.Context(), c); err != nil {
			f.t.Fatal(err)
		}
		have, _ := f.keeper.dir.list()
		next, s := inOrder(have, func(_ string, s status) bool { return s == ready }), &f.state.Stats
		if now := max(s.ArchivedAt, s.FailedAt) + 1; len(next) > 0 && f.takes(next[0]) {
			s.Archived, s.ArchivedAt, f.got = next[0], now, append(f.got, next[0])
			f.keeper.dir.markDone(next[0])
		} else if len(next) > 0 {
			s.Failed, s.FailedAt = next[0], now
		}
	}
}

func (f *fake) complete() bool {
	return f.report.Archived.Histories == 3 && f.state.Flush.LSN-f.report.Archived.Until < mb
}

var serving = Cluster{Serving: true}

func TestOutageIsNoRefusal(t *testing.T) {
	f := newFake(t, "upload %p")
	f.takes = func(string) bool { return false }
	f.run(serving)
	if a := f.report.Archived; a.Until != 4*mb || a.Histories != 0 || f.state.Flush.LSN > 8*mb {
		t.Errorf("while the archive is down: %+v, with WAL up to %s", a, f.state.Flush.LSN)
	}
	f.takes = func(name string) bool { return name != first }
	f.run(serving)
	if !f.complete() || !slices.Contains(f.got, second) || !slices.Contains(f.got, "00000002.history") {
		t.Errorf("%+v, with %s", f.report.Archived, f.got)
	}
}

// A nearly full repository takes the empty segments of a switch, and no others.
func TestWhatTheArchiveLacksIsNotGivenUp(t *testing.T) {
	f := newFake(t, "pgbackrest archive-push %p")
	f.takes, f.has = func(name string) bool { return name != first }, func() int { return 1 }
	f.run(serving)
	if f.report.Archived.Until != 4*mb || f.state.Flush.LSN > 12*mb {
		t.Errorf("%+v, with WAL up to %s", f.report.Archived, f.state.Flush.LSN)
	}
	f.takes = func(string) bool { return true }
	if f.run(serving); !f.complete() || !slices.Contains(f.got, first) {
		t.Errorf("%+v, with %s", f.report.Archived, f.got)
	}
}

func TestStubWaitsForALook(t *testing.T) {
	f := newFake(t, "pgbackrest archive-push %p")
	code := 103 // the repository is away just for the first look
	f.takes, f.has = func(string) bool { return true }, func() (was int) { was, code = code, 0; return was }
	if f.run(serving); !f.complete() || slices.Contains(f.got, "00000002.history") {
		t.Errorf("%+v, with %s", f.report.Archived, f.got)
	}
}

func TestHoleWaitsForANodeThatIsAway(t *testing.T) {
	f := newFake(t, "upload %p")
	f.takes, f.keeper.archived = func(string) bool { return true }, cluster.Archived{Timeline: 1, Until: 2 * mb}
	f.run(Cluster{Serving: true, Peers: []Peer{{Name: "pg3"}}})
	if f.report.Archived.Until != 2*mb || !strings.Contains(f.report.Trouble, "only pg3") || !slices.Contains(f.got, second) {
		t.Errorf("%+v %q, with %s", f.report.Archived, f.report.Trouble, f.got)
	}
}

func TestStandbyFollowsThePrimarysReport(t *testing.T) {
	f := newFake(t, "upload %p")
	f.state.Standby = true
	known := cluster.Archived{Timeline: 3, Until: 5 * mb, Histories: 3}
	for _, c := range []struct {
		name    string
		primary Peer
		want    cluster.Archived
	}{
		{"it tells", Peer{Serving: true, Archived: &known}, known},
		{"there is none", Peer{}, known},
		{"it does not know yet", Peer{Serving: true, Archived: &cluster.Archived{}}, known},
		{"it never will", Peer{Serving: true}, cluster.Archived{}},
	} {
		if _, err := f.keeper.Pass(t.Context(), Cluster{Peers: []Peer{c.primary}}); err != nil || Stored(f.keeper.stateDir) != c.want {
			t.Errorf("%s: %+v, %v", c.name, Stored(f.keeper.stateDir), err)
		}
	}
}

// Data that were restored to an earlier moment skip the numbers of the original, which an unknown command might overwrite.
func TestNoStubsBeforeTheFirstTimeline(t *testing.T) {
	f := newFake(t, "upload %p")
	f.takes = func(string) bool { return true }
	write(t, f.keeper.dir.path("00000002.history"), "1\t0/1\tpgquorum stub\n")
	if f.run(Cluster{Serving: true, First: 3}); !f.complete() || slices.Contains(f.got, "00000002.history") {
		t.Errorf("%+v, with %s", f.report.Archived, f.got)
	}
}
