// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"archive/tar"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/basebackup"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

var noon = time.Date(2026, 12, 24, 12, 0, 0, 0, time.UTC)

func daily(days ...int) (out []Base) {
	for _, d := range days { // so many days ago
		at := noon.Add(-time.Duration(d) * 24 * time.Hour)
		out = append(out, Base{ID: fmt.Sprint(d), Began: at.Add(-time.Hour), Ended: at, Start: cluster.Position{Timeline: 1, LSN: cluster.LSN(100-d) * tiny}})
		out[len(out)-1].End = out[len(out)-1].Start
	}
	return out
}

func TestDue(t *testing.T) {
	for _, c := range []struct {
		what  string
		bases []Base
		hole  cluster.LSN
		want  bool
	}{
		{"there is none", nil, 0, true},
		{"the last began an hour ago", daily(3, 2, 0), 0, false},
		{"the last began yesterday", daily(3, 1), 0, true},
		{"the last has a date in the future", daily(-300), 0, true},
		{"one has a date in the future, and the last began yesterday", byAge(noon, daily(3, -300, 1)), 0, true},
		{"one has a date in the future, and the last began an hour ago", byAge(noon, daily(3, -300, 0)), 0, false},
		{"WAL is missing behind the last", daily(3, 0), 101 * tiny, true},
		{"the file is missing in which the last begins", daily(3, 0), 100 * tiny, true},
	} {
		if why := due(noon, c.bases, c.hole); (why != "") != c.want {
			t.Errorf("%s: %q", c.what, why)
		}
	}
}

// TestChoose: the primary has no work with it while there is a standby, and nobody waits for a learner.
func TestChoose(t *testing.T) {
	all := []Candidate{
		{ID: 2, Streams: true, Archives: true, Backlog: 9}, {ID: 3, Streams: true, Archives: true, Backlog: 1},
		{ID: 4, Learner: true, Archives: true}, {ID: 5, Streams: true},
	}
	choice := func(want cluster.Incarnation, failed ...cluster.Incarnation) {
		t.Helper()
		tried := map[cluster.Incarnation]time.Time{}
		for _, id := range failed {
			tried[id] = noon.Add(-time.Minute)
		}
		if got := choose(noon, all, tried); got != want {
			t.Errorf("%v could not: %d, not %d", failed, got, want)
		}
	}
	choice(3)
	choice(2, 3)
	choice(0, 2, 3)
	all[2].Streams = true
	choice(4)
}

// TestOutdated: any moment of the last four days needs the backup from before them, and all WAL since.
func TestOutdated(t *testing.T) {
	l := &Line{Facts: Facts{ID: "l", Segment: tiny}}
	of := lineage{Timeline: 3, Before: cluster.History{{Timeline: 1, Switch: 95*tiny + 5}}, segment: tiny}
	var objects []bucket.Info
	for n := uint64(90); n < 100; n++ {
		objects = append(objects, bucket.Info{Key: l.walKey(of.name(n)), Modified: noon})
	}
	for _, k := range []string{"base/9/a.000", "base/5/a.000", "base/2/a.000", "base/under-way/a.000", "wal/00000003.history.zst", "part/00000001000000000000005B.zst"} {
		objects = append(objects, bucket.Info{Key: "l/" + k, Modified: noon})
	}
	objects = append(objects, bucket.Info{Key: "l/base/left-behind/a.000", Modified: noon.Add(-72 * time.Hour)})
	bases := daily(9, 8, 5, 2, 0)
	want := []string{
		"l/backups/9.json", "l/backups/8.json",
		"l/wal/00000001000000000000005A.zst", "l/wal/00000001000000000000005B.zst", "l/wal/00000001000000000000005C.zst",
		"l/wal/00000001000000000000005D.zst", "l/wal/00000001000000000000005E.zst",
		"l/base/9/a.000", "l/part/00000001000000000000005B.zst", "l/base/left-behind/a.000",
	}
	if got := outdated(noon, 4*24*time.Hour, l, of, bases, objects); !slices.Equal(got, want) {
		t.Errorf("deleted: %s", strings.Join(got, "\n"))
	}
	if got := outdated(noon.AddDate(1, 0, 0), 4*24*time.Hour, l, of, daily(4, 3, 2, 1, -365), objects); slices.Contains(got, "l/backups/4.json") {
		t.Errorf("a clock that jumps ahead deletes %s", got)
	}
	bases[2].End.LSN = 96 * tiny // behind the place at which a failover has left this timeline
	if got := outdated(noon, 4*24*time.Hour, l, of, bases, objects); slices.Contains(got, "l/backups/8.json") {
		t.Errorf("the last one is deleted from which any moment can be reached: %s", got)
	}
	left, begun := daily(1)[0], daily(0)[0] // the first base backup is from a branch that was left, and the next one begins before it
	begun.Start = cluster.Position{Timeline: 3, LSN: 96 * tiny}
	begun.End = begun.Start
	if got := outdated(noon, 4*24*time.Hour, l, of, []Base{left, begun}, objects); slices.Contains(got, l.walKey(of.name(96))) {
		t.Errorf("WAL is deleted that the newest one needs: %s", got)
	}
	if got := outdated(noon, 4*24*time.Hour, l, of, nil, objects); got != nil {
		t.Errorf("without a base backup: %s", got)
	}
}

func TestParseMoment(t *testing.T) {
	at := time.Date(2026, 12, 17, 4, 59, 0, 123456000, time.UTC)
	for text, want := range map[string]Moment{
		"latest": {}, "l-18@latest": {Line: "l-18"}, "2026-12-17T05:59:00.123456+01:00": {Time: at}, "l-18@2026-12-17 04:59:00.123456Z": {Line: "l-18", Time: at},
		"2026-12-17 05:59:00.123456+01":    {Time: at}, // as Postgres writes it
		"2026-12-17 05:59:00.123456 +0100": {Time: at},
		"2026-12-17 04:59 UTC":             {Time: at.Truncate(time.Minute)}, // as pgquorum status does
	} {
		if got, err := ParseMoment(text); err != nil || got.Line != want.Line || !got.Time.Equal(want.Time) {
			t.Errorf("%s: %+v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "now", "2026-12-17", "2026-12-17 05:59:00", "2026-12-17T05:59:00", "2026-12-17 05:59 CET"} { // whose clock?
		if got, err := ParseMoment(text); err == nil {
			t.Errorf("%q: %+v", text, got)
		}
	}
}

// small puts a base backup with one file into a line.
func small(t *testing.T, l *Line, text, listed string) Base {
	t.Helper()
	return withFile(t, l, "PG_VERSION", text, listed)
}

// withFile is small for a file of any name.
func withFile(t *testing.T, l *Line, name, text, listed string) Base {
	t.Helper()
	b := Base{ID: "b", Start: cluster.Position{Timeline: 1, LSN: tiny}, End: cluster.Position{Timeline: 1, LSN: tiny + 8}}
	to := &taker{ctx: t.Context(), line: l, base: &b, progress: func(int64) {}}
	file, err := to.Archive(basebackup.Archive{Name: "base.tar"})
	if err != nil {
		t.Fatal(err)
	}
	w := tar.NewWriter(file)
	w.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(text))})
	io.WriteString(w, text)
	w.Close()
	if err := file.Close(); err != nil {
		t.Fatal(err)
	}
	sum := hex.EncodeToString(binary.LittleEndian.AppendUint32(nil, crc32.Checksum([]byte(listed), castagnoli)))
	manifest, err := to.Manifest()
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(manifest, `{ "PostgreSQL-Backup-Manifest-Version": 1, "Files": [
{ "Path": %q, "Size": %d, "Last-Modified": "2026-12-24 00:00:00 GMT", "Checksum-Algorithm": "CRC32C", "Checksum": "%s" }], "WAL-Ranges": [] }`, name, len(listed), sum)
	if err := manifest.Close(); err != nil {
		t.Fatal(err)
	}
	return b
}

// TestFinish: a base backup counts only if each file has its checksum, and if its WAL is there (PROTOCOL 19.5).
func TestFinish(t *testing.T) {
	for _, c := range []struct {
		what, text, listed string
		wal, want          bool
	}{
		{"whole", "18\n", "18\n", true, true},
		{"one byte is wrong", "17\n", "18\n", true, false},
		{"a file is too short", "18", "18\n", true, false},
		{"its WAL is not there", "18\n", "18\n", false, false},
	} {
		w := newWorld(t, 1)
		w.write(w.nodes[0], 3*tiny)
		for range 4 {
			if c.wal {
				w.ship()
			}
		}
		b := small(t, w.line, c.text, c.listed)
		err := w.line.finish(t.Context(), &b, w.of, func(int64) {})
		counts, errList := w.line.Bases(t.Context())
		if (err == nil) != c.want || errList != nil || len(counts) == 1 != c.want {
			t.Errorf("%s: %v, %d count, %v", c.what, err, len(counts), errList)
		}
	}
}

// TestDeadTail: what a dead primary has behind the place where the next one began is not restored, and the newest timeline is named by its
// number: Postgres looks for it only up to the first gap (PROTOCOL 19.9).
func TestDeadTail(t *testing.T) {
	w := newWorld(t, 1)
	w.write(w.nodes[0], 5*tiny)
	for range 6 {
		w.ship()
	}
	w.of.Before, w.of.Timeline = cluster.History{{Timeline: 1, Switch: 3*tiny + 8}}, 3
	if err := (&shipper{line: w.line, dir: w.nodes[1].dir, of: w.of, now: time.Now}).begin(t.Context(), 3*tiny+8); err != nil {
		t.Fatal(err)
	}
	names, err := w.line.names(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	of, err := w.line.newest(t.Context(), names)
	if err != nil || of.Timeline != 3 || len(of.Before) != 1 {
		t.Fatalf("%+v, %v", of, err)
	}
	dir := t.TempDir()
	settings, done, err := (&Point{Line: w.line, of: of}).Recovery(t.Context(), dir, "pgquorum")
	if err != nil || !slices.Contains(settings, "recovery_target_timeline=3") {
		t.Errorf("%s, %v", settings, err)
	}
	defer done()
	f := newFetcher(w.line, of, t.TempDir())
	for name, want := range map[string]string{
		"000000010000000000000002": strings.Repeat("\x01", tiny),
		"000000010000000000000003": strings.Repeat("\x01", 8) + strings.Repeat("\x00", tiny-8),
		"000000010000000000000004": "",
		"000000030000000000000003": "",
	} {
		to := filepath.Join(dir, "got")
		err := f.give(t.Context(), name, to)
		if got, _ := readFile(to); got != want || (err == nil) != (want != "") {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
}

// readFile reads a file, and deletes it.
func readFile(path string) (string, error) {
	text, err := os.ReadFile(path)
	_ = os.Remove(path)
	return string(text), err
}

// TestOtherLines: whoever can reach the socket of a restore gets no WAL of another cluster in the same bucket.
func TestOtherLines(t *testing.T) {
	w := newWorld(t, 1)
	if err := w.line.put(t.Context(), "other/wal/x"+packed, strings.NewReader("secret"), bucket.Options{}); err != nil {
		t.Fatal(err)
	}
	f := newFetcher(w.line, w.of, t.TempDir())
	if err := f.give(t.Context(), "../../other/wal/x", filepath.Join(t.TempDir(), "got")); !errors.Is(err, errAbsent) {
		t.Errorf("it looked there: %v", err)
	}
}

// TestAwayIsNotAbsent: recovery ends at a file that is not there. So a bucket that does not answer must look different (PROTOCOL 19.9).
func TestAwayIsNotAbsent(t *testing.T) {
	w := newWorld(t, 1)
	w.write(w.nodes[0], 5*tiny)
	for range 6 {
		w.ship()
	}
	f := newFetcher(w.line, w.of, t.TempDir())
	to := filepath.Join(t.TempDir(), "got")
	w.bucket.away = true
	if _, err := f.fetchOnce(t.Context(), w.of.name(2), to); err == nil || errors.Is(err, errAbsent) {
		t.Errorf("the bucket is away: %v", err)
	}
	w.bucket.away = false
	if _, err := f.fetchOnce(t.Context(), w.of.name(9), to); !errors.Is(err, errAbsent) {
		t.Errorf("there is no such file: %v", err)
	}
}

// idle is an Archiver of data on which no server runs, with an empty bucket.
func idle(t *testing.T) *Archiver {
	t.Helper()
	dir := t.TempDir()
	for name, text := range map[string][]byte{"global/pg_control": pgtest.ControlFile(5), "PG_VERSION": []byte("18\n")} {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, text, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return &Archiver{Setup: Setup{Cluster: "shop", Node: "pg2", DataDir: dir}, Bucket: newMemory(), Log: slog.New(slog.DiscardHandler), Tell: func(cluster.Archive) {}}
}

func TestFailedBackupLeavesNothing(t *testing.T) {
	a, now := idle(t), time.Now()
	at := Scene{Cluster: "0123456789abcdef", Server: basebackup.Server{Dir: a.DataDir, Port: 1}}
	l, err := a.open(t.Context(), at)
	if err != nil {
		t.Fatal(err)
	}
	objects := a.Bucket.(*memory).objects
	own, other := l.baseKey(baseID("pg2", now), "x"), l.baseKey(baseID("pg22", now), "x")
	objects[own], objects[other] = []byte("x"), []byte("x")
	if err := a.make(t.Context(), at, now); err == nil || objects[own] != nil || objects[other] == nil {
		t.Errorf("%v: its own file has %q, and that of another backup %q", err, objects[own], objects[other])
	}
}

// TestMadeOnce: a process that has begun anew does not make a complete base backup again, over itself.
func TestMadeOnce(t *testing.T) {
	a := idle(t)
	at := Scene{Cluster: "0123456789abcdef", Server: basebackup.Server{Dir: a.DataDir, Port: 1}}
	if err := a.make(t.Context(), at, noon); err == nil {
		t.Fatal("a backup of a server that is not there")
	}
	l, err := a.open(t.Context(), at)
	if err == nil {
		err = l.writeJSON(t.Context(), l.baseFile(baseID("pg2", noon)), Base{}, false)
	}
	if err = errors.Join(err, a.make(t.Context(), at, noon)); err != nil {
		t.Errorf("it is made again: %v", err)
	}
}

// TestSlowArchive: a bucket that takes everything, and too slowly, is trouble too.
func TestSlowArchive(t *testing.T) {
	var told cluster.Archive
	a := &Archiver{Tell: func(now cluster.Archive) { told = now }}
	a.See(Scene{Primary: true})
	a.level = time.Now().Add(-2 * lateArchive)
	r, s := &record{end: 1 << 30}, &shipper{sent: 1 << 20}
	if a.report(r, s, Scene{End: 1 << 30}, nil); !strings.Contains(told.Trouble, errSlow.Error()) {
		t.Errorf("far behind: %q", told.Trouble)
	}
	s.sent = 1 << 30
	if a.report(r, s, Scene{End: 1 << 30}, nil); told.Trouble != "" {
		t.Errorf("not behind: %q", told.Trouble)
	}
	a.Log, a.level, s.sent = slog.New(slog.DiscardHandler), time.Now().Add(-2*failsTold), 1<<20
	if a.report(r, s, Scene{End: 1 << 30}, errors.New("no such bucket")); !strings.Contains(told.Trouble, "no such bucket") {
		t.Errorf("a bucket that fails: %q", told.Trouble)
	}
}

// silent is a bucket that never answers.
type silent struct{ *memory }

func (silent) Get(ctx context.Context, _ string) (io.ReadCloser, bucket.Info, error) {
	<-ctx.Done()
	return nil, bucket.Info{}, ctx.Err()
}

// TestToldOverFailovers: while the bucket does not answer, a new primary says what the last one said, and the age grows. A former primary says
// nothing of the backups.
func TestToldOverFailovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, id, base := idle(t), "0123456789abcdef", &cluster.BaseBackup{At: 7}
		a.Bucket, a.TrialDir = silent{newMemory()}, filepath.Join(t.TempDir(), "trial")
		told := func() cluster.Archive {
			synctest.Wait()
			a.mu.Lock()
			defer a.mu.Unlock()
			return a.told
		}
		go a.Work(t.Context())
		for timeline, age := range []int64{20, 3600} {
			a.See(Scene{Cluster: id, Follows: true, Timeline: cluster.Timeline(2*timeline + 1), Told: cluster.Archive{AgeS: age, Last: base}})
			if got := told(); got != (cluster.Archive{}) {
				t.Errorf("as a standby: %+v", got)
			}
			a.See(Scene{Cluster: id})
			a.See(Scene{Cluster: id, Primary: true, Timeline: cluster.Timeline(2*timeline + 2), End: 1 << 30})
			time.Sleep(30 * time.Second)
			if got := told(); got != (cluster.Archive{AgeS: age + 30, Last: base}) {
				t.Errorf("30 s after it heard of %d s: %+v", age, got)
			}
			a.say(func(out *cluster.Archive, tr *troubles) { out.Sent, tr.shipping = 9, "of this reign" })
		}
	})
}

// TestUnlistedIsTrouble: without a list no base backup is ordered, so an operator is told why there is none.
func TestUnlistedIsTrouble(t *testing.T) {
	for _, name := range []string{"backups/old.json", "trial.json"} {
		a, at := idle(t), Scene{Cluster: "0123456789abcdef", Self: 1, Primary: true, Timeline: 1}
		a.See(at)
		a.said.Sent = 1 << 20
		l, err := a.open(t.Context(), at)
		if err == nil {
			err = l.writeJSON(t.Context(), l.key(name), "no description", false)
		}
		if err != nil {
			t.Fatal(err)
		}
		c := &chief{reign: at.reign(), listed: time.Now().Add(-listEvery - 2*lateArchive)}
		if a.sayOf(c, a.lead(t.Context(), c, at)); !strings.Contains(a.said.Trouble, name) || !strings.Contains(a.said.Trouble, "is damaged") {
			t.Errorf("%s: told %q", name, a.said.Trouble)
		}
	}
}

// TestHoleIsTrouble: WAL that is missing behind the newest base backup is trouble, until there is a base backup behind the hole.
func TestHoleIsTrouble(t *testing.T) {
	a, at := idle(t), Scene{Cluster: "0123456789abcdef", Self: 1, Primary: true, Timeline: 1}
	var told cluster.Archive
	a.Tell = func(now cluster.Archive) { told = now }
	l, err := a.open(t.Context(), at)
	if err != nil {
		t.Fatal(err)
	}
	of := at.lineage(l)
	for _, n := range []uint64{1, 2, 4} {
		if err := l.put(t.Context(), l.walKey(of.name(n)), strings.NewReader("wal"), bucket.Options{}); err != nil {
			t.Fatal(err)
		}
	}
	a.See(at)
	a.said.Sent = of.start(5)
	troubleWith := func(file uint64, age time.Duration) string {
		start := cluster.Position{Timeline: 1, LSN: of.start(file)}
		b := Base{ID: fmt.Sprint(file), Began: time.Now().Add(-age), Ended: time.Now().Add(-age), Start: start, End: start}
		var c chief
		if err := errors.Join(l.writeJSON(t.Context(), l.baseFile(b.ID), b, false), a.lead(t.Context(), &c, at)); err != nil {
			t.Fatal(err)
		}
		a.sayOf(&c, nil)
		return told.Trouble
	}
	if got := troubleWith(1, 2*time.Hour); !strings.Contains(got, "WAL is missing") || !strings.Contains(got, of.start(3).String()) {
		t.Errorf("a base backup before the hole: %q", got)
	}
	if got := troubleWith(4, time.Hour); got != "" {
		t.Errorf("another one behind it: %q", got)
	}
}

// TestLongestKeep: each node tells for how long it keeps backups, and the longest counts (PROTOCOL 19.7).
func TestLongestKeep(t *testing.T) {
	a := idle(t)
	a.Keep = 90 * baseEvery
	a.See(Scene{Follows: true})
	if got := longest(14*baseEvery, []Candidate{{Keep: time.Duration(a.told.KeepS) * time.Second}, {}}); got != a.Keep {
		t.Errorf("kept for %s", got)
	}
}

// TestNoFirstBaseIsTrouble: WAL alone restores nothing. So an operator is told if the first base backup fails, or never ends.
func TestNoFirstBaseIsTrouble(t *testing.T) {
	for what, happen := range map[string]func(*Archiver, *chief){
		"fails":      func(a *Archiver, c *chief) { a.said.Made = c.order },
		"never ends": func(_ *Archiver, c *chief) { c.began = c.began.Add(-2 * lateBase) },
	} {
		a, at := idle(t), Scene{Cluster: "0123456789abcdef", Self: 1, Primary: true, Timeline: 1}
		a.See(at)
		a.said.Sent = 1 << 20
		var c chief
		if a.sayOf(&c, a.lead(t.Context(), &c, at)); c.order == 0 || a.told.Trouble != "" {
			t.Fatalf("while it is made: order %d, %q", c.order, a.told.Trouble)
		}
		happen(a, &c)
		if a.sayOf(&c, a.lead(t.Context(), &c, at)); !strings.Contains(a.told.Trouble, "nothing can be restored") {
			t.Errorf("it %s: %q", what, a.told.Trouble)
		}
	}
}

// TestInheritedAgeIsTrouble: a new primary whose bucket fails warns at once if the last one was far behind.
func TestInheritedAgeIsTrouble(t *testing.T) {
	a, at := idle(t), Scene{Primary: true}
	a.See(Scene{Follows: true, Told: cluster.Archive{AgeS: 3600}})
	a.See(at)
	if a.report(&record{begun: time.Now()}, nil, at, errAway); !strings.Contains(a.told.Trouble, "1h0m0s behind") {
		t.Errorf("told: %+v", a.told)
	}
}
