// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// calmLab has gateways whose primary never changes.
type calmLab struct {
	*bench
	pg    *pgtest.Server
	admin *pgconn.PgConn
}

// eachMethod runs a test with a gateway that writes markers, and with one that asks for XIDs.
func eachMethod(t *testing.T, schema string, test func(l calmLab, markers bool)) {
	pgtest.Each(t, func(t *testing.T, server *pgtest.Lab) {
		pg := startPostgres(t, server, "wal_level=logical\nlog_min_messages=warning\nlog_line_prefix='@%a '\nautovacuum=off\n")
		admin := pg.Conn()
		pgtest.Query(t, admin, schema)
		for name, markers := range map[string]bool{"markers": true, "xids": false} {
			t.Run(name, func(t *testing.T) {
				f := &failoverLab{lab: newSessionLab(t, testTimeout, nil, nil, (&labFinder{pg: pg}).install(markers)), epoch: 1}
				f.addRole(pg, name)
				f.a.port, f.b.port = pg.Port, pg.Port
				f.g.inspectionDelay.Store(int64(time.Hour))
				f.g.surveyInterval.Store(int64(time.Hour))
				f.g.cancelledCommitWait.Store(int64(testTimeout))
				f.failover()
				test(calmLab{&bench{failoverLab: f, user: name}, pg, admin}, markers)
			})
		}
	})
}

func (l calmLab) exchange(c *strictClient, batch []request) {
	l.t.Helper()
	if err := c.exchange(batch); err != nil {
		l.t.Fatalf("%q gets %q: %v", encodeAll(batch), c.responses, err)
	}
}

// cancel sends a batch, and a CancelRequest when its backend sleeps. It returns what pg_stat_activity has shown then.
func (l calmLab) cancel(c *strictClient, batch []request) (shown string) {
	l.t.Helper()
	c.read = sync.OnceFunc(func() {
		sleeper := fmt.Sprint("select query from pg_stat_activity where wait_event = 'PgSleep' and pid = ", c.PID)
		pgtest.Wait(l.t, "the backend sleeps", testTimeout, func() bool { return len(pgtest.Query(l.t, l.admin, sleeper)) > 0 })
		// Postgres reads the query before the wait event, so that row may have had the previous statement.
		shown = strings.Join(pgtest.Query(l.t, l.admin, sleeper), "")
		to, key := c.Conn.RemoteAddr().(*net.TCPAddr), append(binary.BigEndian.AppendUint32(nil, c.PID), c.SecretKey...)
		if err := sendCancel(l.t.Context(), Target{Host: to.IP.String(), Port: to.Port}, key, false, testTimeout); err != nil {
			l.t.Fatal(err)
		}
	})
	l.exchange(c, batch)
	return shown
}

// troubleTables make a statement or its commit sleep, wait for a lock or send a notice.
const troubleTables = `; select pg_advisory_lock(7);
	create function trouble() returns trigger language plpgsql as $$ begin
		raise notice 'trouble';
		if new.kind = 'sleep' then perform pg_sleep(600); end if;
		if new.kind = 'lock' then perform pg_advisory_xact_lock(7); end if;
		return null; end $$;
	create table early (kind text); create trigger t after insert on early for each row execute function trouble();
	create table late (kind text); create constraint trigger t after insert on late initially deferred for each row execute function trouble();
	create view ruled as select 1 i; create rule r as on insert to ruled do instead select 'ruled'`

// troubles are batches, which | separates. One that begins with ! is cancelled.
var troubles = []string{
	"!insert into early values ('sleep')",
	"!insert into late values ('sleep') returning kind",
	"begin|!insert into early values ('sleep')|commit",
	"begin|insert into late values ('sleep')|!commit",
	"set lock_timeout = 1|insert into early values ('lock')|insert into late values ('lock')|begin|insert into late values ('lock')|commit|reset lock_timeout",
	"insert into late values ('') returning kind; -- done|insert into early values ('') -- done|insert into ruled values (1)",
	"insert into early values (|insert into early -- of what|insert into early values (;|insert into early values ('|delete from early /* |insert into early values ($1)",
	"insert into early values ('') returning statement_timestamp() >= now(), current_query()",
	"update pg_settings set setting = 'hex' where name = 'bytea_output'",
}

// step is a batch, and whether it is cancelled.
type step struct {
	batch   []request
	cancels bool
}

// calmSteps returns a random sequence between two troubles.
func calmSteps(seed int) (steps []step) {
	s := &sequence{rng: rand.New(rand.NewPCG(uint64(seed), 2))}
	script := func(all string, simple bool) {
		for sql := range strings.SplitSeq(all, "|") {
			sql, cancels := strings.CutPrefix(sql, "!")
			steps = append(steps, step{asBatch(sql, simple), cancels})
		}
	}
	script(troubles[seed/2%len(troubles)], seed%2 == 0)
	if seed%8 == 0 { // only in a simple query does the answer not depend on when the time is up
		script("begin|set local statement_timeout = 20|delete from early where (select true from pg_sleep(600))|commit", true)
	}
	for n := 10; n > 0 || s.rest != nil; n-- {
		steps = append(steps, step{batch: s.next()})
	}
	steps = append(steps, step{batch: []request{{FrontendMessage: &pgproto3.Sync{}}}})
	script("rollback", true)
	script(pick(s.rng, troubles...), s.rng.IntN(2) == 0)
	return steps
}

var (
	// documented matches what the manual says that a probe adds to the text of a statement.
	documented = regexp.MustCompile(`^-- |(\n\t?)?;/\* pgquorum_commit \*/.*`)
	// incidental matches durations, and the log's words for the end of an incomplete statement.
	incidental = regexp.MustCompile(`[\d.]+ ms|at (end of input|or near ";") at character \d+`)
)

// observe plays steps, and returns all that the client, pg_stat_activity and the server's log show of them.
func (l calmLab) observe(address, name string, steps []step) (seen []string, probes int) {
	log, err := os.Open(l.pg.LogPath())
	if err != nil {
		l.t.Fatal(err)
	}
	defer log.Close()
	_, _ = log.Seek(0, io.SeekEnd)
	c := newStrict(l.connect(address, "calm", name+"&log_min_duration_statement=0"))
	defer c.Conn.Close()
	for _, s := range steps {
		if c.details = nil; s.cancels {
			seen = append(seen, "waits as "+documented.ReplaceAllString(l.cancel(c, s.batch), ""))
		} else {
			l.exchange(c, s.batch)
		}
		seen = append(seen, fmt.Sprintf("%q gets %q %q", encodeAll(s.batch), c.responses, c.details))
	}
	text, _ := io.ReadAll(log)
	own := false
	for entry := range strings.SplitSeq("\n"+strings.TrimSpace(string(text)), "\n@") {
		if entry, ok := strings.CutPrefix(entry, name+" "); ok {
			entry = incidental.ReplaceAllString(documented.ReplaceAllString(entry, ""), "")
			if own = strings.Contains(entry, " pgquorum_") || own && strings.HasPrefix(entry, "DETAIL"); !own {
				seen = append(seen, entry)
			}
		}
	}
	return seen, strings.Count(string(text), "pgquorum_commit")
}

// TestContractDifferentialCalm: while no server fails, a gateway changes neither the answers, nor the server's log, nor what
// pg_stat_activity shows of a waiting statement, also with timeouts and cancels. Each gateway plays a thirtieth of the
// rounds of TestContractDifferential, since these sequences need backends of their own.
func TestContractDifferentialCalm(t *testing.T) {
	first, _ := strconv.Atoi(os.Getenv("PGQ_CONTRACT_SEED"))
	eachMethod(t, sequenceTables+troubleTables, func(l calmLab, _ bool) {
		rounds, lines, probes := max(2*len(troubles), pgtest.Rounds(600)/30), 0, 0
		for seed := first; seed < first+rounds; seed++ {
			steps := calmSteps(seed)
			want, _ := l.observe(labHost+":"+strconv.Itoa(l.pg.Port), fmt.Sprint("direct", seed), steps)
			got, n := l.observe(l.address, fmt.Sprint("kept", seed), steps)
			lines, probes, want, got = lines+len(want)-len(steps), probes+n, append(want, "no more"), append(got, "no more")
			for i := range want {
				if want[i] != got[i] {
					l.t.Errorf("seed %d:\ndirect:  %s\ngateway: %s", seed, want[i], got[i])
					break
				}
			}
		}
		if l.t.Logf("%d sequences from seed %d, %d log entries", rounds, first, lines); min(lines, probes) < rounds {
			l.t.Errorf("the log names a probe %d times, which is too little to show anything", probes)
		}
	})
}

// TestContractCancelDuringSurvey: a cancel reaches a statement that has waited for one of the gateway's.
func TestContractCancelDuringSurvey(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Alone) // Postgres drops a cancel if its backend is too slow to read the statement
	const schema = `create table t (); alter function pg_walfile_name rename to real_name; create function pg_catalog.pg_walfile_name(pg_lsn)
		returns text language sql as 'select real_name($1) from pg_sleep(0.2)'`
	eachMethod(t, schema, func(l calmLab, _ bool) {
		c := newStrict(l.connect(l.address, "calm", ""))
		defer c.Conn.Close()
		if shown := l.cancel(c, asBatch("insert into t select from pg_sleep(600)", true)); !strings.Contains(shown, "pg_walfile_name") || c.code != "57014" {
			l.t.Errorf("after a cancel during %s, the client gets %q", shown, c.responses)
		}
	})
}

// TestContractFailedProbe: whatever hits a probe, its client gets an ordinary error, and a failed COMMIT ends the transaction.
func TestContractFailedProbe(t *testing.T) {
	const (
		function = "function pg_catalog.pg_current_xact_id_if_assigned()"
		schema   = "create table t (); grant all on t to public; alter " + function + " rename to real_xid; create " + function +
			` returns xid8 language plpgsql as $$ begin
			if current_setting('test.value') = 'slow' then perform pg_sleep(600); end if; return real_xid(); end $$;
			revoke execute on ` + function + " from public"  // unseen by the survey, which asks about the real one
		insert  = "insert into t select"
		written = "begin|savepoint s|do 'begin " + insert + "; end'" // no probe goes with DO
	)
	eachMethod(t, schema, func(l calmLab, markers bool) {
		type place struct {
			before, last string
			simple       bool
			status       byte
		}
		places := []place{
			{"begin|commit", insert, true, 'I'}, {"begin|commit", insert, false, 'I'},
			{written, "commit", true, 'I'}, {written, "commit", false, 'I'}, {"begin", insert + "&commit", false, 'E'},
		}
		if !markers {
			places = append(places, place{"begin", insert, true, 'E'}, place{"begin", insert, false, 'E'})
		}
		for _, p := range places {
			for _, fault := range []struct{ name, set, code string }{
				{"revoked", "set role pg_monitor", "42501"},
				{"cancelled", "set test.value = slow", "57014"},
				{"timed out", "set test.value = slow; set statement_timeout = 200", "57014"},
			} {
				c := newStrict(l.connect(l.address, "calm", ""))
				for sql := range strings.SplitSeq(p.before+"|"+fault.set, "|") {
					l.exchange(c, asBatch(sql, true))
				}
				if fault.name == "cancelled" {
					l.cancel(c, asBatch(p.last, p.simple))
				} else {
					l.exchange(c, asBatch(p.last, p.simple))
				}
				completes := slices.ContainsFunc(c.responses, func(r string) bool { return strings.HasPrefix(r, "C:") })
				failsAtSync := p.last == insert && !p.simple && p.status == 'I'
				if c.code != fault.code || c.status != p.status || completes && !failsAtSync {
					l.t.Errorf("%+v, %s: %q", p, fault.name, c.responses)
				}
				if c.code = ""; p.status == 'E' {
					l.exchange(c, asBatch("rollback", true))
				}
				l.exchange(c, asBatch("reset all; reset role", true))
				l.exchange(c, asBatch(insert, p.simple))
				if rows := pgtest.Query(l.t, l.admin, "delete from t returning 1"); c.code != "" || len(rows) != 1 {
					l.t.Errorf("%+v, %s: the next write gets %q, and there are %d rows", p, fault.name, c.responses, len(rows))
				}
				_ = c.Conn.Close()
			}
		}
	})
}
