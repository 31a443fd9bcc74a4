// SPDX-License-Identifier: Apache-2.0

//go:build contract

package backup

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// TestContractWrongClock: a time that a wrong clock has made ambiguous is refused, and the LSNs on offer have the rows
// before and after the commits in doubt.
func TestContractWrongClock(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		b, err := bucket.Open("file://"+t.TempDir(), bucket.Credentials{})
		if err != nil {
			t.Fatal(err)
		}
		p := startPrimary(l, "autovacuum=off\nwal_keep_size=100MB\n")
		p.One("create table t (n serial, what text)")
		a := startArchiver(t, p, b, 1, nil, func(a *labArchiver) { a.NoTrial = true })
		pgtest.Wait(t, "a base backup", 2*time.Minute, func() bool { a.ship(t); return a.lastStatus().Last != nil })
		after := map[string]time.Time{}
		p.One("select pg_switch_wal()")
		for _, what := range []string{"a", "b", "c", "d"} {
			p.One("insert into t (what) values ('" + what + "')")
			after[what] = serverTime(p)
		}
		p.One("truncate t")
		segment := p.One("select pg_walfile_name(pg_switch_wal())")
		a.ship(t)
		a.stop()
		q := Search{Bucket: b, Spool: filepath.Join(t.TempDir(), "spool")}
		restoreTo := func(text string) string {
			m, _ := ParseRecoveryTarget(text)
			found, err := q.Find(t.Context(), m)
			if err != nil {
				return err.Error()
			}
			rows, err := restoreAt(t, l, found.RestorePlan)
			if err != nil {
				t.Fatal(err)
			}
			return rows
		}
		for _, c := range []struct {
			name, target string
			until        time.Time // the clock is wrong from "c" on
			want         string
		}{
			{"before the wrong clock", "a", after["c"], "a"},
			{"after its correction", "d", after["c"], "refused; a b; a b c d"},
			{"with no commit between the correction and the target", "c", after["c"], "refused; a b; a b c"},
			{"while it is still wrong", "c", time.Now(), "refused; a b; "},
		} {
			advanceCommits(t, b, p, segment, after["b"], c.until)
			got := restoreTo(RecoveryTarget{Time: after[c.target]}.String())
			if strings.HasPrefix(got, "a clock was wrong") {
				offered := regexp.MustCompile(`\S+@\w+/\w+`).FindAllString(got, -1)
				got = fmt.Sprintf("refused; %s; %s", restoreTo(offered[0]), restoreTo(offered[1]))
			}
			if got != c.want {
				t.Errorf("%s: %q, want %q", c.name, got, c.want)
			}
		}
		list, err := q.ListDrops(t.Context(), after["a"])
		drops := list.Drops
		if err != nil || len(drops) != 1 || restoreTo(drops[0].Target) != "a b c d" {
			t.Errorf("the drops lead elsewhere than before the truncation: %+v, %v", drops, err)
		}
	})
}

// advanceCommits archives a segment again, as if the clock had been two hours ahead for the commits of a period.
func advanceCommits(t *testing.T, b bucket.Bucket, p *pgtest.Server, name string, from, until time.Time) {
	t.Helper()
	const page, pageHeader, crcAt, recordHeader, timeAt = 8192, 24, 20, 24, 26
	lin, dir, le := lineage{1, nil, 1 << 20}, filepath.Join(p.Data, "pg_wal"), binary.LittleEndian
	_, n, _ := lin.parseSegment(name)
	start, changed := lin.segmentStart(n), 0
	segment, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	err = wal.Records(wal.EndParams{Dir: dir, Timeline: 1, SegmentSize: 1 << 20, Start: start}, func(r wal.Record) bool {
		if at, _ := r.Commit(); at.Before(from) || at.After(until) {
			return true
		}
		var record []byte
		var places []cluster.LSN
		for at := r.Start - start; at < r.End-start; at++ {
			if at%page >= pageHeader {
				record, places = append(record, segment[at]), append(places, at)
			}
		}
		record = record[:le.Uint32(record)]
		stamp := record[timeAt:]
		if record[recordHeader] == 254 { // the length of long data has three more bytes
			stamp = stamp[3:]
		}
		le.PutUint64(stamp, le.Uint64(stamp)+uint64(2*time.Hour/time.Microsecond))
		le.PutUint32(record[crcAt:], crc32.Update(crc32.Checksum(record[recordHeader:], castagnoli), castagnoli, record[:crcAt]))
		for i, b := range record {
			segment[places[i]] = b
		}
		changed++
		return true
	})
	repos, _ := Repositories(t.Context(), b)
	if err == nil {
		err = repos[0].putCompressed(t.Context(), repos[0].walKey(name), bytes.NewReader(segment), bucket.Options{Sum: checksum(segment)})
	}
	if err != nil || changed == 0 {
		t.Fatalf("%d commits were changed: %v", changed, err)
	}
}
