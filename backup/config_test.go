// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

// configVersions returns versions that were made so many hours after noon as their number says.
func configVersions(numbers ...uint64) (all []cluster.ConfigVersion) {
	for _, n := range numbers {
		all = append(all, cluster.ConfigVersion{
			Version: n, ID: n << 60, At: hoursAfterNoon(float64(n)).UnixMilli(), By: "pg1", How: "ALTER SYSTEM",
			Values: cluster.ConfigValues{cluster.FileAuto.Key("work_mem"): fmt.Sprint(n, "MB"), cluster.FileHBA.Key(""): "host all all all reject\n"},
		})
	}
	return all
}

func hoursAfterNoon(h float64) time.Time { return noon.Add(time.Duration(h * float64(time.Hour))) }

// configBucket counts the requests for the configuration, and can refuse them. Its listings of other folders work.
type configBucket struct {
	*memBucket
	requests, puts atomic.Int32
	refuses        atomic.Bool
}

func (b *configBucket) request(key string) error {
	if !strings.Contains(key, "/config/") {
		return nil
	}
	if b.requests.Add(1); b.refuses.Load() {
		return errUnreachable
	}
	return nil
}

func (b *configBucket) Put(ctx context.Context, key string, r io.Reader, o bucket.Options) error {
	if strings.Contains(key, "/config/") {
		b.puts.Add(1)
	}
	if err := b.request(key); err != nil {
		return err
	}
	return b.memBucket.Put(ctx, key, r, o)
}

func (b *configBucket) List(ctx context.Context, prefix string) ([]bucket.Info, error) {
	if err := b.request(prefix); err != nil {
		return nil, err
	}
	return b.memBucket.List(ctx, prefix)
}

// configLab runs the WAL shippers of a cluster with one segment of WAL, in a synctest bubble.
type configLab struct {
	t      *testing.T
	first  *Archiver
	bucket *configBucket
	repo   *Repository
	state  ClusterState
}

func newConfigLab(t *testing.T) *configLab {
	l := &configLab{t: t, first: newIdleArchiver(t), bucket: &configBucket{memBucket: newMemBucket()},
		state: ClusterState{Cluster: "0123456789abcdef", Primary: true, Timeline: 1}}
	l.first.Bucket = l.bucket
	var err error
	if l.repo, err = l.first.openRepository(t.Context(), l.state); err != nil {
		t.Fatal(err)
	}
	l.repo.bucket = l.bucket.memBucket
	lin, dir := l.state.lineage(l.repo), filepath.Join(l.first.DataDir, "pg_wal")
	l.state.End = lin.segmentStart(1) + 8
	if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, lin.segmentName(1)), make([]byte, 64), 0o600)); err != nil {
		t.Fatal(err)
	}
	return l
}

func (l *configLab) start() *Archiver {
	a := siblingOf(l.t, l.first)
	go a.runShipper(l.t.Context())
	return a
}

// run gives a node the state with these versions, lets five minutes pass, and checks what the repository holds.
func (l *configLab) run(a *Archiver, versions []cluster.ConfigVersion, want string) cluster.Archive {
	l.t.Helper()
	state := l.state
	state.Config = versions
	a.SetState(state)
	synctest.Sleep(5 * time.Minute)
	if got := storedVersions(l.t, l.repo); got != want {
		l.t.Fatalf("stored: %s, want %s", got, want)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.published
}

func storedVersions(t *testing.T, repo *Repository) string {
	t.Helper()
	all, err := repo.listConfigs(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var numbers []uint64
	for _, c := range all {
		numbers = append(numbers, c.version)
	}
	return fmt.Sprint(numbers)
}

// TestConfigIsArchived: each version is stored once, also after an outage or a failover, and nothing is requested at rest
// (PROTOCOL 21.8).
func TestConfigIsArchived(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newConfigLab(t)
		a := l.start()
		l.run(a, configVersions(1, 2), "[1 2]")
		before := l.bucket.requests.Load()
		if l.run(a, nil, "[1 2]"); l.bucket.requests.Load() != before {
			t.Errorf("%d requests at rest", l.bucket.requests.Load()-before)
		}
		l.bucket.refuses.Store(true)
		l.run(a, configVersions(1, 2, 3), "[1 2]")
		l.state.End += 8
		if s := l.run(a, configVersions(1, 2, 3, 4), "[1 2]"); !strings.Contains(s.AllProblems().Trouble().String(), "the configuration is not archived") || s.Sent != l.state.End {
			t.Errorf("while only the configuration is refused: %+v", s)
		}
		l.bucket.refuses.Store(false)
		if s := l.run(a, nil, "[1 2 3 4]"); s.AllProblems().Trouble().String() != "" {
			t.Errorf("after the outage: %s", s.AllProblems().Trouble().String())
		}
		l.state.Primary = false
		l.run(a, configVersions(1, 2, 3, 4, 5), "[1 2 3 4]")
		if err := l.bucket.Delete(t.Context(), l.repo.configKey(storedVersion{1, hoursAfterNoon(1).UnixMilli()})); err != nil { // as retention does
			t.Fatal(err)
		}
		l.state.Primary = true
		if l.run(l.start(), configVersions(1, 2, 3, 4, 5, 6), "[2 3 4 5 6]"); l.bucket.puts.Load() != 6 {
			t.Errorf("%d writes for 6 versions", l.bucket.puts.Load())
		}
	})
}

// TestConfigHasOneWriter: a copy of the cluster stores no version, and one from another cluster stops archiving.
func TestConfigHasOneWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newConfigLab(t)
		original, copied := l.start(), l.start()
		l.run(original, configVersions(1), "[1]")
		if err := copied.markCopy(l.state); err != nil {
			t.Fatal(err)
		}
		l.run(copied, configVersions(1, 2), "[1]")
		foreign := configVersions(2)
		foreign[0].At++
		if err := l.repo.storeConfigs(t.Context(), foreign); err != nil {
			t.Fatal(err)
		}
		sent := l.run(original, configVersions(1, 2, 3), "[1 2]").Sent
		l.state.End += 8
		if s := l.run(original, nil, "[1 2]"); !s.Doubt || s.Sent != sent || !strings.Contains(s.AllProblems().Trouble().String(), "/config/0000000002-") {
			t.Errorf("%+v", s)
		}
	})
}

// TestConfigAtShutdown: a change just before a planned stop is not left on the volumes.
func TestConfigAtShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newConfigLab(t)
		a := siblingOf(t, l.first)
		a.SetState(ClusterState{Cluster: l.state.Cluster, Timeline: 1, End: l.state.End, Stopped: true, Elected: true, Config: configVersions(1, 2)})
		if err := a.ArchiveFinalWAL(t.Context()); err != nil || storedVersions(t, l.repo) != "[1 2]" {
			t.Errorf("stored: %s, %v", storedVersions(t, l.repo), err)
		}
	})
}

// TestRestoredConfig: a restore gets the version that was in force at its target. Damage costs a warning, and never
// brings a version that is older than the base backup's files.
func TestRestoredConfig(t *testing.T) {
	flip := func(b []byte) []byte { b[len(b)/2]++; return b }
	compressed := func(text string) func([]byte) []byte {
		return func([]byte) []byte {
			b, _ := io.ReadAll(compress(strings.NewReader(text)))
			return b
		}
	}
	for _, c := range []struct {
		name        string
		stored      []uint64
		base, until float64 // hours after noon; until is zero for latest
		damage      func([]byte) []byte
		want        uint64
		warning     string
	}{
		{name: "release 0.1.0"},
		{name: "latest", stored: []uint64{1, 2, 3}, want: 3},
		{name: "between two", stored: []uint64{1, 2, 3}, until: 2.5, want: 2},
		{name: "at a change", stored: []uint64{1, 2, 3}, until: 3, want: 3},
		{name: "just before it", stored: []uint64{1, 2, 3}, until: 2.99999, want: 2},
		{name: "older than the base backup", stored: []uint64{1, 2}, base: 9, until: 10, want: 2},
		{name: "before the first", stored: []uint64{1, 2}, until: 0.5},
		{name: "in a gap", stored: []uint64{1, 4}, until: 2.5, want: 1, warning: "between 1 and 4"},
		{name: "after a gap", stored: []uint64{1, 4}, want: 4},
		{name: "a wrong byte", stored: []uint64{1, 2, 3}, base: 2.5, damage: flip, want: 2, warning: "l/config/0000000003-20261224T150000.000Z.json.zst"},
		{name: "damaged, and the base backup is newer than the one before", stored: []uint64{1, 2, 3}, base: 3.5, damage: flip, warning: "is damaged"},
		{name: "empty", stored: []uint64{1}, damage: func(b []byte) []byte { return b[:0] }, warning: "is damaged"},
		{name: "no JSON", stored: []uint64{1}, damage: compressed("secret"), warning: "does not hold that version"},
		{name: "another version", stored: []uint64{1}, damage: compressed(`{"version":7,"values":{}}`), warning: "does not hold that version"},
	} {
		b := newMemBucket()
		p := &RestorePlan{Line: &Repository{Facts{ID: "l"}, b}, Base: BaseBackup{Began: hoursAfterNoon(c.base)}}
		if c.until != 0 {
			p.Time = hoursAfterNoon(c.until)
		}
		b.objects["l/config/notes.txt"] = []byte("x")
		versions := configVersions(c.stored...)
		if err := p.Line.storeConfigs(t.Context(), versions); err != nil {
			t.Fatal(err)
		}
		if c.damage != nil {
			last := versions[len(versions)-1]
			key := p.Line.configKey(storedVersion{last.Version, last.At})
			b.objects[key], b.sums[key] = c.damage(bytes.Clone(b.objects[key])), ""
		}
		var want *cluster.ConfigVersion
		if c.want != 0 {
			want = &configVersions(c.want)[0]
		}
		got, warnings, err := p.Config(t.Context())
		if text := strings.Join(warnings, "\n"); err != nil || !reflect.DeepEqual(got, want) || !strings.Contains(text, c.warning) || (text == "") != (c.warning == "") {
			t.Errorf("%s: %+v, %q, %v", c.name, got, warnings, err)
		}
		b.unreachable = true
		if _, _, err := p.Config(t.Context()); !errors.Is(err, errUnreachable) {
			t.Errorf("%s, without the bucket: %v", c.name, err)
		}
	}
}

// TestConfigRetention: the version that was in force at the oldest remaining base backup stays, however old it is.
func TestConfigRetention(t *testing.T) {
	for _, c := range []struct {
		daysAgo []int
		want    string
	}{{[]int{30, 20, 6, 3}, "[3 4]"}, {[]int{30, 20}, "[2]"}, {[]int{3, 1}, "[1 2]"}, {nil, "[]"}} {
		repo := &Repository{Facts{ID: "l", Segment: tinySegment}, newMemBucket()}
		var versions []cluster.ConfigVersion
		for i, days := range c.daysAgo {
			versions = append(versions, cluster.ConfigVersion{Version: uint64(i + 1), At: noon.AddDate(0, 0, -days).UnixMilli()})
		}
		err := repo.storeConfigs(t.Context(), versions)
		objects, errList := repo.bucket.List(t.Context(), "l/")
		keys := expiredKeys(noon, 4*baseInterval, repo, lineage{Timeline: 1, segmentSize: tinySegment}, basesFromDaysAgo(9, 5, 2, 0), objects)
		if err = errors.Join(err, errList, repo.bucket.Delete(t.Context(), keys...)); err != nil || storedVersions(t, repo) != c.want {
			t.Errorf("versions from %d days ago: %s are left, %v", c.daysAgo, storedVersions(t, repo), err)
		}
	}
}
