// SPDX-License-Identifier: Apache-2.0

//go:build contract

package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// calendar backs a real server up on a simulated clock. An Archiver has no state of its own, so it runs only once a day.
type calendar struct {
	t      *testing.T
	server *pgtest.Server
	dir    string
	bucket bucket.Bucket
	setup  func(*labArchiver)
	status cluster.Archive
	listed CatalogLine
}

// startAccounts starts a server with rows of about 200 bytes. Its view t counts the changes to them.
func startAccounts(l *pgtest.Lab, name string, rows int) *pgtest.Server {
	p := l.Init(name, "full_page_writes=on\nautovacuum=off\nwal_keep_size=0\n", "--wal-segsize=1", "--data-checksums")
	p.Start()
	p.One(fmt.Sprintf(`create table accounts as select id, 0 changes, encode(sha512(int4send(id)), 'hex') || md5(id::text) filler from generate_series(0, %d) id;
		alter table accounts add primary key (id); create view t as select 1 n, sum(changes)::text what from accounts; select 1`, rows-1))
	pgtest.Query(l.T, p.Conn(), "vacuum freeze")
	p.One("checkpoint; create role " + conf.LocalRole + " superuser login replication; " + createArchiveSlot)
	return p
}

func newCalendar(t *testing.T, p *pgtest.Server, setup func(*labArchiver)) *calendar {
	c := &calendar{t: t, server: p, dir: t.TempDir(), setup: setup}
	var err error
	if c.bucket, err = bucket.Open("file://"+c.dir, bucket.Credentials{AgeKeys: newAgeKey()}); err != nil {
		t.Fatal(err)
	}
	c.day("false")
	return c
}

// day changes some rows, lets the backups do all that is due, and skips to the next day.
func (c *calendar) day(where string) {
	c.server.One("update accounts set changes = changes + 1 where " + where + "; select 1")
	conn := c.server.Conn()
	pgtest.Query(c.t, conn, "vacuum accounts")
	pgtest.Query(c.t, conn, "checkpoint")
	conn.Close(c.t.Context())
	a := startArchiver(c.t, c.server, c.bucket, 1, nil, c.setup)
	for began := time.Now(); a.lastStatus().Checked == 0 || a.lastStatus().Order != 0; synctest.Wait() {
		if a.ship(c.t); time.Since(began) > time.Hour {
			c.t.Fatalf("the day's work does not end: %+v", a.lastStatus())
		}
		time.Sleep(time.Second)
	}
	c.status = a.lastStatus()
	a.stop()
	c.server.One(fmt.Sprintf("select pg_replication_slot_advance(slot_name, greatest(restart_lsn, '%s')) from pg_replication_slots", c.status.Until))
	all, err := ReadCatalog(c.t.Context(), c.bucket)
	if err != nil {
		c.t.Fatal(err)
	}
	c.listed = all.Lines[0]
	time.Sleep(baseInterval)
}

// TestContractStorageOverWeeks: with 1 % of change a day, backups that follow it store at most a third of daily ones, after
// two weeks and from then on (PROTOCOL 19.21). Changes that touch most pages cost no more than daily backups.
func TestContractStorageOverWeeks(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	const rows = 200_000
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		servers := 0
		measure := func(onChange bool, where string, days int) (stored []float64) {
			servers++
			p := startAccounts(l, fmt.Sprint("p", servers), rows)
			defer p.Stop()
			synctest.Test(t, func(t *testing.T) {
				c := newCalendar(t, p, func(a *labArchiver) {
					a.Keep, a.OnChange, a.clusterState.PaddedWAL = 14*baseInterval, onChange, !onChange
				})
				for day := range days {
					if c.day(fmt.Sprint(where, " = ", day)); c.status.Problems != nil || day >= 14 && time.Since(c.listed.From) < 15*baseInterval {
						t.Fatalf("day %d: restorable from %s: %v", day+1, c.listed.From, c.status.AllProblems())
					}
					stored = append(stored, float64(c.listed.Stored)/1e6)
				}
				if got := mustRestore(t, l, c.bucket, RecoveryTarget{}); got != fmt.Sprint(days*rows/100) {
					t.Errorf("%s changes are restored", got)
				}
			})
			return stored
		}
		for _, c := range []struct {
			where string
			days  int
			limit float64
		}{{fmt.Sprint("id / ", rows/100), 28, 1.0 / 3}, {"id % 100", 14, 1.02}} {
			daily, onChange := measure(false, c.where, c.days), measure(true, c.where, c.days)
			for i := 13; i < c.days; i++ {
				if t.Logf("by %s, day %d: %.0f MB of %.0f MB, %.2f", c.where, i+1, onChange[i], daily[i], onChange[i]/daily[i]); onChange[i] > c.limit*daily[i] {
					t.Errorf("that is more than %.2f", c.limit)
				}
			}
		}
	})
}

// TestContractLongestChain: the restore test finds damage that only a long replay meets. The second time, it gives that chain
// up, and the window begins after it (PROTOCOL 19.6). A monthly backup outlives all this (PROTOCOL 19.22).
func TestContractLongestChain(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Postgres14)
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		p := startAccounts(l, "p", 20_000)
		synctest.Test(t, func(t *testing.T) {
			c := newCalendar(t, p, func(a *labArchiver) { a.Keep, a.KeepMonthly = 8*baseInterval, 1 })
			week := func(damage bool) (segment string) {
				c.day("id = 1")
				segment = p.One("select pg_walfile_name(pg_current_wal_lsn() + 3000000)")
				if c.day("true"); damage {
					if err := os.Truncate(filepath.Join(c.dir, c.listed.ID, "wal", segment+zstdSuffix), 1000); err != nil {
						t.Fatal(err)
					}
				}
				for range 5 {
					c.day("id = 1")
				}
				return segment
			}
			if week(false); time.Since(time.Unix(c.status.Tried, 0)) > 2*baseInterval {
				t.Fatalf("no test has passed: %+v", c.status)
			}
			if segment := week(true); c.status.Since != 0 || !strings.Contains(c.status.AllProblems().Trouble().String(), segment) {
				t.Fatalf("with %s damaged: %+v", segment, c.status)
			}
			if c.day("id = 1"); c.status.AllProblems().Trouble().String() != "" || c.listed.From.Day() != 10 || c.status.Since != c.listed.From.Unix() {
				t.Errorf("a day later: from %s: %+v", c.listed.From, c.status)
			}
			found, err := Search{Bucket: c.bucket, Spool: t.TempDir()}.Find(t.Context(), RecoveryTarget{Month: "2000-01"})
			if err != nil || found.Base.ID >= c.listed.Bases[0].ID {
				t.Fatalf("%v: %+v", err, c.listed)
			}
			if got, err := restoreAt(t, l, found.RestorePlan); got != "0" || err != nil {
				t.Errorf("the monthly backup has %q changes: %v", got, err)
			}
		})
	})
}
