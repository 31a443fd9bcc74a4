// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// TestRepositoryKey: once a repository has a key, only nodes that know it write there, and a restore asks for it before it
// begins (PROTOCOL 19.16).
func TestRepositoryKey(t *testing.T) {
	dir := t.TempDir()
	old, _ := age.GenerateX25519Identity()
	next, _ := age.GenerateX25519Identity()
	with := func(keys string) *Repository {
		b, err := bucket.Open("file://"+dir, bucket.Credentials{AgeKeys: keys})
		if err != nil {
			t.Fatal(err)
		}
		return &Repository{Facts{ID: "l"}, b}
	}
	for i, c := range []struct {
		keys  string
		lacks *age.X25519Identity
	}{
		{"", nil}, {old.String(), nil}, {"", old}, {next.String(), old}, {next.String() + "," + old.String(), nil}, {old.String(), next}, {next.String(), nil},
	} {
		err := with(c.keys).useKey(t.Context(), noon.Add(time.Duration(i)*time.Hour))
		if (err != nil) != (c.lacks != nil) || err != nil && (takeOverHintFor(err) == "" || !strings.Contains(err.Error(), c.lacks.Recipient().String()[50:])) {
			t.Errorf("step %d: %v", i, err)
		}
	}
	for target, refused := range map[time.Time]bool{{}: true, noon.Add(5 * time.Hour): true, noon.Add(3 * time.Hour): false} {
		if err := with(old.String()).checkKeyFor(t.Context(), target); errors.Is(err, bucket.ErrNoKey) != refused {
			t.Errorf("a restore to %s with the old key: %v", target, err)
		}
	}
	bases := []BaseBackup{{Began: noon.Add(-time.Hour)}}
	for since, due := range map[time.Duration]bool{-2 * time.Hour: false, -time.Minute: true, time.Hour: false} {
		if why := baseBackupDue(noon, DailyTime{}, bases, 0, noon.Add(since)); (why != "") != due {
			t.Errorf("a key since %s: %q", since, why)
		}
	}
}

// TestCatalogShowsKey: the list is where an operator sees that a key has reached the nodes, and which one a restore needs.
func TestCatalogShowsKey(t *testing.T) {
	dir := t.TempDir()
	key, _ := age.GenerateX25519Identity()
	with := func(keys string) *Repository {
		b, err := bucket.Open("file://"+dir, bucket.Credentials{AgeKeys: keys})
		if err != nil {
			t.Fatal(err)
		}
		return &Repository{Facts{ID: "l", Postgres: 18, Segment: 1 << 20}, b}
	}
	check := func(keys, want string) {
		t.Helper()
		var list strings.Builder
		if err := PrintCatalog(t.Context(), &list, with(keys).bucket); err != nil || !strings.Contains(list.String(), want) {
			t.Errorf("%v: %q is not in:\n%s", err, want, &list)
		}
	}
	repo := with("")
	if _, err := openOrCreateRepository(t.Context(), repo.bucket, repo.Facts); err != nil {
		t.Fatal(err)
	}
	check(key.String(), "  not encrypted\n")
	if err := with(key.String()).useKey(t.Context(), noon); err != nil {
		t.Fatal(err)
	}
	check(key.String(), "  encrypted since 2026-12-24 12:00:00Z")
	check("", "LACKS THE KEY")
}
