// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// TestStoreIsArchived: each change is stored once, also across writers, and a restore gets the copy of its target time.
func TestStoreIsArchived(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newConfigLab(t)
		file := filepath.Join(t.TempDir(), "store.json")
		a := siblingOf(t, l.first)
		a.StoreFile = file
		go a.runShipper(t.Context())
		var times []time.Time
		for i, c := range []struct {
			text   string
			copies int
		}{{EmptyStore, 0}, {`{"a":"1"}`, 1}, {`{"a":"1"}`, 1}, {`{"a":"2"}`, 2}, {EmptyStore, 3}} {
			if err := os.WriteFile(file, []byte(c.text), 0o600); err != nil {
				t.Fatal(err)
			}
			l.state.StoreCopy = uint64(i + 1)
			l.run(a, nil, "[]")
			if all, err := l.repo.listVersions(t.Context(), storeFolder); err != nil || len(all) != c.copies {
				t.Fatalf("after %s there are %d copies: %v", c.text, len(all), err)
			}
			times = append(times, time.Now())
		}
		expect := func(at time.Time, want string, damaged int) {
			t.Helper()
			got, warnings, err := (&RestorePlan{Line: l.repo, Time: at}).Store(t.Context())
			if string(got) != want || len(warnings) != damaged || err != nil {
				t.Errorf("at %s: %s, %q, %v", at, got, warnings, err)
			}
		}
		expect(times[0], EmptyStore, 0)
		expect(times[2], `{"a":"1"}`, 0)
		expect(times[3], `{"a":"2"}`, 0)
		expect(time.Time{}, EmptyStore, 0)

		all, _ := l.repo.listVersions(t.Context(), storeFolder)
		objects, _ := l.repo.bucket.List(t.Context(), l.repo.ID+"/")
		if got := l.repo.expiredVersionKeys(storeFolder, []BaseBackup{{Began: times[3]}}, objects); len(got) != 1 || got[0] != l.repo.versionKey(storeFolder, all[0]) {
			t.Errorf("retention deletes %q", got)
		}
		if err := l.repo.bucket.Put(t.Context(), l.repo.versionKey(storeFolder, all[1]), strings.NewReader("x"), bucket.Options{}); err != nil {
			t.Fatal(err)
		}
		expect(times[3], `{"a":"1"}`, 1)
	})
}
