// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

// TestFind: what cannot be restored is said before anything is copied, with the way out.
func TestFind(t *testing.T) {
	b := newMemory()
	b.at = noon.Add(time.Hour)
	find := func(text, want string) {
		t.Helper()
		m, err := ParseMoment(text)
		if err != nil {
			t.Fatal(err)
		}
		var got string
		if p, err := Find(t.Context(), b, m); err != nil {
			got = err.Error()
		} else {
			got = p.Base.ID
		}
		if got != want {
			t.Errorf("%s:\n got %s\nwant %s", text, got, want)
		}
	}
	find("latest", "there is no backup in memory")
	l, err := openLine(t.Context(), b, Facts{ID: "a-18", Cluster: "shop", Postgres: 18, Segment: tiny, Began: noon})
	if err != nil {
		t.Fatal(err)
	}
	find("latest", "a-18 in memory has no complete base backup")
	for _, base := range daily(2, 0) {
		base.Ended = base.Ended.Add(time.Millisecond)
		if err := l.writeJSON(t.Context(), l.baseFile(base.ID), base, false); err != nil {
			t.Fatal(err)
		}
	}
	if err := l.writeJSON(t.Context(), l.walKey((lineage{Timeline: 1, segment: tiny}).name(100)), "", false); err != nil {
		t.Fatal(err)
	}
	find("latest", "0")
	find("2026-12-24 11:59 UTC", "2")
	find("2026-12-24 13:14 UTC", "0") // the clocks may differ
	find("2026-12-22 12:00 UTC", "2026-12-22T12:00:00Z is before the first backup in memory: the first moment is 2026-12-22T12:00:01Z")
	find("2026-12-22 12:00:01 UTC", "2")
	find("2026-12-25 12:00 UTC", "the backups in memory end at 2026-12-24T13:00:00Z, before 2026-12-25T12:00:00Z: name an earlier time, or set PGQUORUM_RESTORE=latest")
	find("b-18@latest", "memory has no backups of b-18, but of a-18 (shop, Postgres 18, since 2026-12-24)")
	var list strings.Builder
	if err := Print(t.Context(), &list, b); err != nil || !strings.Contains(list.String(), "any moment since 2026-12-24 12:00:01Z; the latest is of 2026-12-24 13:00:00Z") {
		t.Errorf("%s%v", &list, err)
	}
	// A failover that lost WAL leaves the newest base backup behind: nothing leads from it to the present.
	fork := fmt.Sprintf("1\t%s\n", cluster.LSN(99*tiny))
	if err := l.put(t.Context(), l.walKey("00000002.history"), strings.NewReader(fork), bucket.Options{}); err != nil {
		t.Fatal(err)
	}
	find("latest", "2")
	other, err := openLine(t.Context(), b, Facts{ID: "b-18", Cluster: "shop", Postgres: 18, Segment: tiny, Began: noon.Add(time.Hour)})
	if err != nil {
		t.Fatal(err)
	}
	newer := "memory has a newer cluster without a complete base backup, which cannot be restored: b-18 (shop, Postgres 18, since 2026-12-24), " +
		"last written 2026-12-24T13:00:00Z. If its volumes still exist, start it and run pgquorum backup --wait. If it was begun by mistake, or to do without its data, restore " +
		"a-18 (shop, Postgres 18, since 2026-12-24), last written 2026-12-24T13:00:00Z: write a-18@ before the value of PGQUORUM_RESTORE"
	for _, text := range []string{"latest", "partial", "2026-12-24 13:05 UTC"} {
		find(text, newer)
	}
	find("a-18@latest", "2")
	find("2026-12-24 12:30 UTC", "2") // the newer one did not exist yet
	if _, err := openLine(t.Context(), b, Facts{ID: "c-18", Cluster: "blog", Postgres: 18, Segment: tiny, Began: noon}); err != nil {
		t.Fatal(err)
	}
	find("latest", "memory is used by several clusters, and only a-18 (shop, Postgres 18, since 2026-12-24) has a complete base backup. If that is yours, write a-18@ before the value of PGQUORUM_RESTORE")
	if err := other.writeJSON(t.Context(), other.baseFile("0"), daily(1, 0)[0], false); err != nil {
		t.Fatal(err)
	}
	find("latest", "memory has backups of several clusters: a-18 (shop, Postgres 18, since 2026-12-24), b-18 (shop, Postgres 18, since 2026-12-24), c-18 (blog, Postgres 18, since 2026-12-24) without a base backup. Say which, as in PGQUORUM_RESTORE=<id>@<time> or <id>@latest (pgquorum backups shows what each has)")
	b.objects["lines/c-18.json"] = []byte("{}")
	find("latest", "the description lines/c-18.json in memory is damaged (no cluster is described there): put it back if you have it, or see docs/backups.md#when-something-is-wrong")
}

// TestMissingFile: Postgres takes a file that is missing for the end of the WAL. Nobody gets such a restore unless he asks for it.
func TestMissingFile(t *testing.T) {
	of := lineage{Timeline: 1, segment: tiny}
	for _, c := range []struct {
		name         string
		whole, parts []uint64 // the base backup begins in 100
		missing      uint64
	}{
		{"all there", []uint64{100, 101}, []uint64{102}, 0},
		{"nothing is complete yet", nil, []uint64{100}, 0},
		{"an old part was not deleted", []uint64{100, 101}, []uint64{100}, 0},
		{"missing before the base backup", []uint64{98, 100}, nil, 0},
		{"missing before a file", []uint64{100, 102}, nil, 101},
		{"missing before a part", []uint64{100}, []uint64{102}, 101},
		{"never finished", []uint64{100, 102}, []uint64{101}, 101},
	} {
		t.Run(c.name, func(t *testing.T) {
			b, base := newMemory(), daily(0)[0]
			l, err := openLine(t.Context(), b, Facts{ID: "a-18", Cluster: "shop", Postgres: 18, Segment: tiny, Began: noon})
			if err != nil {
				t.Fatal(err)
			}
			err = l.writeJSON(t.Context(), l.baseFile(base.ID), base, false)
			for _, n := range c.whole {
				err = errors.Join(err, l.writeJSON(t.Context(), l.walKey(of.name(n)), "", false))
			}
			for _, n := range c.parts {
				err = errors.Join(err, l.writeJSON(t.Context(), l.partKey(of.name(n)), "", false))
			}
			var list strings.Builder
			partial, parseErr := ParseMoment("a-18@partial")
			_, partialErr := Find(t.Context(), b, partial)
			if err := errors.Join(err, parseErr, partialErr, Print(t.Context(), &list, b)); err != nil {
				t.Fatal(err)
			}
			_, err = Find(t.Context(), b, Moment{})
			key, want := l.walKey(of.name(c.missing)), c.missing != 0
			if (err != nil) != want || want && !strings.Contains(err.Error(), key) {
				t.Errorf("latest: %v", err)
			}
			if strings.Contains(list.String(), key) != want || strings.Contains(list.String(), "any moment") == want {
				t.Errorf("the list:\n%s", &list)
			}
		})
	}
}

// TestTrialIsDiscreet: port 8008 does not tell strangers what the Postgres of a trial has said.
func TestTrialIsDiscreet(t *testing.T) {
	text := trial{At: noon, Error: `database "payroll": postgres ended with status 1: [7] FATAL: no key`}.trouble()
	if got := status.Quiet(text); !strings.Contains(text, "payroll") || got != "the trial restore of 2026-12-24T12:00:00Z failed (its log says more)" {
		t.Errorf("%q is shown as %q", text, got)
	}
}
