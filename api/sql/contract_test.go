// SPDX-License-Identifier: Apache-2.0

//go:build contract

package sql

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/store"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// install runs the extension's script in a Postgres whose PID 1 is a fake node.
func install(t *testing.T, l *pgtest.Lab) (*pgtest.Server, *node) {
	t.Helper()
	for _, dir := range []string{"pg", "run"} {
		if err := os.Mkdir(filepath.Join(l.Dir, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	hba := filepath.Join(l.Dir, "pg", "pg_hba.conf")
	if err := os.WriteFile(hba, []byte("local all all trust\nlocal replication all trust\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	n := start(t, filepath.Join(l.Dir, "run"))
	s := l.Init("a", "hba_file='"+hba+"'\n")
	s.Start()
	run(t, s.Conn())
	return s, n
}

func run(t *testing.T, c *pgconn.PgConn) {
	t.Helper()
	_, text, _ := strings.Cut(string(script), "\n") // the first line is for psql
	pgtest.Query(t, c, text)
}

// follow returns what is needed to start a standby of s.
func follow(s *pgtest.Server) string {
	return fmt.Sprintf("primary_conninfo='host=%s port=%d user=postgres'\n", s.Lab.Dir, s.Port)
}

// call is each function with values that it takes.
func call(f function) string {
	needed := slices.DeleteFunc(slices.Clone(f.arguments), func(a argument) bool { return a.defaultValue != "" })
	special := map[string]string{"switchover_at": "'2027-01-31 03:00+01'", "config_reset": "'jit'", "hba_remove": "null, 1"}
	return "select * from pgquorum." + f.name + "(" + cmp.Or(special[f.name], strings.TrimSuffix(strings.Repeat("'pg3', ", len(needed)), ", ")) + ")"
}

// trap is what a role with CREATE on public can plant. It matches pg_sleep(0.001) better than the built-in function,
// and the waiting procedures cannot pin their search_path.
const trap = `create function public.pg_sleep(numeric) returns void language plpgsql as $$ begin raise 'the code of a user is run'; end $$`

// TestContractOwnersPath: a database owner has put its own functions and operators ahead of pg_catalog.
func TestContractOwnersPath(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		s, _ := install(t, l)
		conn := s.Conn()
		const body = ` language plpgsql as $$ begin raise 'the code of a user is run'; end $$;`
		pgtest.Query(t, conn, `create function public.clock_timestamp() returns timestamptz`+body+`create function public.pg_is_in_recovery() returns bool`+body+
			`create function public.plus(timestamptz, interval) returns timestamptz`+body+
			`create operator public.+ (leftarg = timestamptz, rightarg = interval, function = public.plus); set search_path = public, pg_catalog`)
		if _, err := pgtest.TryQuery(conn, "select clock_timestamp()"); err == nil {
			t.Fatal("the trap does not work")
		}
		pgtest.Query(t, conn, "call pgquorum.wait_for_primary()")
		pgtest.Query(t, conn, "call pgquorum.wait_for_lsn('0/0')")
	})
}

// Every function works on the primary, on a standby and in a read-only transaction, and returns what the socket
// returns. The waiting procedures do not call the planted function.
func TestContractFunctions(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		s, n := install(t, l)
		pgtest.Query(t, s.Conn(), trap)
		standby := s.Backup("b", follow(s))
		standby.Start()
		primary, reading, replica := s.Conn(), s.Conn(), standby.Conn()
		pgtest.Wait(t, "the standby has the functions", 20*time.Second, func() bool {
			_, err := pgtest.TryQuery(replica, "select * from pgquorum.status()")
			return err == nil
		})
		pgtest.Query(t, reading, "begin read only")
		socket, err := pgconn.Connect(t.Context(), "host="+filepath.Join(l.Dir, "run")+" port=5432 user=psql")
		if err != nil {
			t.Fatal(err)
		}
		defer socket.Close(t.Context())
		for _, f := range functions() {
			if f.name == "operation" || f.needsUTF8 { // see TestContractStore
				continue
			}
			want := pgtest.Query(t, socket, call(f))
			if len(want) == 0 {
				t.Errorf("%s has no rows", f.name)
			}
			for _, c := range []*pgconn.PgConn{primary, reading, replica} {
				got := pgtest.Query(t, c, call(f))
				if isCommand := strings.HasPrefix(got[0], "pg2-"); isCommand {
					id, _, _ := strings.Cut(got[0], "|")
					if again := pgtest.Query(t, c, "select * from pgquorum.operation('"+id+"')"); !slices.Equal(got, again) {
						t.Errorf("%s: %q, and asked again %q", f.name, got, again)
					}
				} else if len(got) != len(want) {
					t.Errorf("%s: %q, and on the socket %q", f.name, got, want)
				}
			}
		}
		commands := 0
		for _, spec := range command.All() {
			if spec.Build != nil {
				commands += len(spec.Functions)
			}
		}
		if want := 4 * commands; len(n.took) != want {
			t.Errorf("%d orders arrived, not %d: %v", len(n.took), want, n.took)
		}
		pgtest.Query(t, reading, "commit")

		pgtest.Query(t, primary, "create table t as select 1 as n")
		lsn := pgtest.Query(t, primary, "select pg_current_wal_lsn()")[0]
		pgtest.Query(t, replica, "call pgquorum.wait_for_lsn('"+lsn+"')")
		pgtest.Query(t, replica, "select * from t")
		pgtest.Query(t, replica, "call pgquorum.wait_for_primary()")
		if _, err := pgtest.TryQuery(replica, "call pgquorum.wait_for_lsn('FF/0', '50 ms')"); err == nil || !regexp.MustCompile(`has not replayed FF/0+ after 00:00:00\.05`).MatchString(err.Error()) {
			t.Errorf("a wait in vain: %v", err)
		}
		begun := time.Now()
		for range 200 {
			pgtest.Query(t, primary, "select * from pgquorum.members()")
		}
		t.Logf("a call takes %s", time.Since(begun)/200)
	})
}

// A time means the same in any DateStyle and time zone, and a refused setting is an error.
func TestContractConfig(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		s, n := install(t, l)
		c := s.Conn()
		pgtest.Query(t, c, "set datestyle = 'SQL, DMY'; set timezone = 'Asia/Kolkata'; select pgquorum.switchover_at('31/01/2027 07:30:00.25', 'pg2')")
		if want := (cluster.Request{Op: cluster.OpSwitchover, Target: "pg2", At: 1801360800250}); len(n.took) != 1 || n.took[0] != want {
			t.Errorf("%+v", n.took)
		}
		for query, why := range map[string]string{
			"select pgquorum.config_set('slow', '1')":   "Postgres refuses the value",
			"select pgquorum.switchover_at(null)":       "must not be null",
			"select pgquorum.switchover_at('infinity')": "is not a time",
		} {
			if rows, err := pgtest.TryQuery(c, query); err == nil || !strings.Contains(err.Error(), why) {
				t.Errorf("%s: %q, %v, want %q", query, rows, err, why)
			}
		}
	})
}

// While a session waits for an LSN, rows that it could see are vacuumed: replay must not wait for it in turn.
func TestContractWaiterDoesNotStopReplay(t *testing.T) {
	needs.Declare(t, needs.Postgres14)
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		s, _ := install(t, l)
		primary := s.Conn()
		pgtest.Query(t, primary, "create table t as select 0 as n")
		standby := s.Backup("b", follow(s))
		standby.Start()
		replica, waits := standby.Conn(), standby.Conn()
		pgtest.Query(t, replica, "select pg_wal_replay_pause()")
		pgtest.Wait(t, "replay is paused", 10*time.Second, func() bool { return pgtest.Query(t, replica, "select "+pgtest.PauseStateSQL(l.Version))[0] == "paused" })
		for range 300 {
			pgtest.Query(t, primary, "update t set n = n + 1")
		}
		lsn := pgtest.Query(t, primary, "select pg_current_wal_lsn()")[0]
		ended := make(chan error, 1)
		go func() {
			_, err := pgtest.TryQuery(waits, "call pgquorum.wait_for_lsn('"+lsn+"', '9 s')")
			ended <- err
		}()
		pgtest.Wait(t, "somebody waits", 10*time.Second, func() bool {
			return pgtest.Query(t, replica, "select count(*) from pg_stat_activity where query like 'call%' and wait_event = 'PgSleep'")[0] == "1"
		})
		pgtest.Query(t, replica, "select pg_wal_replay_resume()")
		if err := <-ended; err != nil {
			t.Error(err)
		}
		if n := pgtest.Query(t, waits, "select n from t")[0]; n != "300" {
			t.Errorf("the standby shows %s, not 300", n)
		}
	})
}

// The store works where Postgres is read-only, and returns every value unchanged.
func TestContractStore(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		s, _ := install(t, l)
		pgtest.Query(t, s.Conn(), "create role app login; grant execute on function pgquorum.store_put, pgquorum.store_get to app")
		standby := s.Backup("b", follow(s))
		standby.Start()
		c := standby.Conn()
		pgtest.Query(t, c, "begin read only")
		for _, x := range []struct{ query, rows string }{
			{"select pgquorum.store_put('lock', 'me', 0, '1 min 1.5 s')", "41"},
			{"select pgquorum.store_put('lock', 'you', 0)", ""},
			{"select * from pgquorum.store_get('lock')", "me|41|61500"},
			{"select pgquorum.store_put('lock', '', if_version => 41)", "43"},
			{"select value = '', version, ttl_ms is null from pgquorum.store_get('lock', true)", "t|43|t"},
			{"select pgquorum.store_delete('lock', 41)", ""},
			{"select key, version from pgquorum.store_list()", "lock|43"},
			{"select pgquorum.store_delete('lock')", "43"},
			{"select * from pgquorum.store_get('lock')", ""},
			{"select * from pgquorum.store_list('lo')", ""},
		} {
			if got := strings.Join(pgtest.Query(t, c, x.query), " "); got != x.rows {
				t.Errorf("%s: %q, want %q", x.query, got, x.rows)
			}
		}
		app := s.ConnAs("app")
		for _, value := range []string{"ä ' \\ \\\\ \\' %L $1\n\t", strings.Repeat("'", store.MaxValue), strings.Repeat(`\`, store.MaxValue)} {
			began := time.Now()
			if got := pgtest.Query(t, app, "select pgquorum.store_put('k', $v$"+value+"$v$); select value = $v$"+value+"$v$ from pgquorum.store_get('k')"); got[len(got)-1] != "t" {
				t.Errorf("%.30q comes back as %.30q", value, pgtest.Query(t, app, "select value from pgquorum.store_get('k')"))
			}
			t.Logf("%d bytes take %s", len(value), time.Since(began))
		}
		pgtest.Query(t, app, "select pgquorum.store_put('k', 'v', -1, null)")
		for query, why := range map[string]string{
			"select pgquorum.store_put('k', repeat('x', 16385))":   "at most 16384 bytes",
			"select pgquorum.store_put('k', repeat('x', 1 << 20))": fmt.Sprintf("ERROR: the request is too large: the limit is %s, and %s for", bytesize.Format(bytesMax), bytesize.Format(store.MaxValue)),
			"select pgquorum.store_put('k', null)":                 "not null",
			"select pgquorum.store_put(null, 'v')":                 "at least one character",
			"select pgquorum.store_put('k', 'v', null)":            `"NULL" is not a version number`,
			"select pgquorum.store_put('k', 'v', ttl => '0')":      "not a time to live",
			"select * from pgquorum.store_list()":                  "permission denied",
		} {
			if rows, err := pgtest.TryQuery(app, query); err == nil || !strings.Contains(err.Error(), why) {
				t.Errorf("%s: %q, %v, want %q", query, rows, err, why)
			}
		}
	})
}

// The install script also updates the extension: old functions are replaced, and privileges are preserved.
func TestContractUpdate(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		s, _ := install(t, l)
		c := s.Conn()
		pgtest.Query(t, c, `create role oncall; create role app; alter default privileges grant execute on functions to app;
			grant execute on function pgquorum.pause to oncall; revoke all on function pgquorum.leader from pg_monitor;
			drop function pgquorum.store_put, pgquorum.store_get, pgquorum.status; create function pgquorum.status() returns table (old text) language sql as 'select 1::text';
			create or replace function pgquorum.health() returns table (node text, ready boolean, reason text) language sql as 'select 1::text, true, 1::text'`)
		run(t, c)
		for query, want := range map[string]string{
			"select node from pgquorum.status()": "pg2", "select node from pgquorum.health()": "pg2", "select pgquorum.store_put('k', 'v')": "41",
			`select string_agg(concat_ws(' ', r, f), ', ' order by r, f) from unnest('{app,oncall,pg_monitor,public}'::text[]) r,
				unnest('{"ask(text,text)",leader(),pause(),resume(),status(),"store_get(text,boolean)"}'::text[]) f
				where has_function_privilege(r, 'pgquorum.' || f, 'execute')`: "oncall pause(), pg_monitor status()",
		} {
			if got := pgtest.Query(t, c, query); !slices.Equal(got, []string{want}) {
				t.Errorf("%s: %q, want %q", query, got, want)
			}
		}
	})
}

// What unprivileged roles can try.
func TestContractAttacks(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		s, n := install(t, l)
		pgtest.Query(t, s.Conn(), `create extension dblink; create role nobody login; create role watcher login in role pg_monitor; create role oncall login;
			grant execute on function pgquorum.pause to oncall; create role "x' host=/tmp '" login in role pg_monitor; grant create on schema public to watcher`)
		refused := func(user, statement, why string) {
			t.Helper()
			if rows, err := pgtest.TryQuery(s.ConnAs(user), statement); err == nil || !strings.Contains(err.Error(), why) {
				t.Errorf("%s: %s: %q, %v, want %q", user, statement, rows, err, why)
			}
		}
		for _, f := range functions() {
			refused("nobody", call(f), "permission denied")
			if !f.forMonitor {
				refused("watcher", call(f), "permission denied")
			}
		}
		direct := "host=" + l.Dir + "/run port=5432 password=x"
		for _, user := range []string{"nobody", "watcher"} {
			refused(user, "select pgquorum.node()", "permission denied")
			refused(user, "select * from pgquorum.ask('"+direct+"', 'select * from pause()') as t (a text)", "permission denied")
			refused(user, "select * from dblink('"+direct+"', 'select state from pause()') as t (a text)", "password")
		}
		refused("oncall", "select * from pgquorum.resume()", "permission denied")
		if len(n.took) > 0 {
			t.Fatalf("orders arrived: %v", n.took)
		}
		pgtest.Query(t, s.ConnAs("oncall"), "select * from pgquorum.pause()")

		// Its own objects in place of the built-in ones.
		c := s.ConnAs("watcher")
		pgtest.Query(t, c, `create function public.concat(text, uuid) returns text language sql as 'select ''host=/tmp'''; create function public.format(text, bigint) returns text language sql as
			'select ''select * from pause()'''; create temp table t (a text); set search_path = public, pg_temp, pg_catalog`)
		if l.Version < 19 { // which refuses it
			pgtest.Query(t, c, "set standard_conforming_strings = off")
		}
		if rows := pgtest.Query(t, c, "select index from pgquorum.events(3)"); !slices.Equal(rows, []string{"9"}) {
			t.Errorf("with another search path: %q", rows)
		}
		pgtest.Query(t, s.Conn(), `set session authorization "x' host=/tmp '"; select * from pgquorum.status()`)

		// A string stays one literal, whatever it contains.
		const evil = `a'); select pause(); --`
		pgtest.Query(t, s.Conn(), "select * from pgquorum.member_remove($$"+evil+"$$)")
		const hostile = `a\' , pause()`
		pgtest.Query(t, s.Conn(), "select * from pgquorum.member_remove($$"+hostile+"$$)")
		if want := []cluster.Request{{Op: cluster.OpPause}, {Op: cluster.OpRemove, Target: evil}, {Op: cluster.OpRemove, Target: hostile}}; !slices.Equal(n.took, want) {
			t.Errorf("orders %v, want %v", n.took, want)
		}

		// A connection or a foreign server with the name of the connection would be taken in its place: 63 bytes count.
		a, b := pgtest.Query(t, s.Conn(), "select left(pgquorum.node(), 63)"), pgtest.Query(t, s.Conn(), "select left(pgquorum.node(), 63)")
		if a[0] == b[0] {
			t.Errorf("the name of the connection can be known: %s", a)
		}
	})
}

// A database with another encoding gets no bytes that it cannot read.
func TestContractEncoding(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		s, _ := install(t, l)
		pgtest.Query(t, s.Conn(), "create database old encoding 'LATIN1' locale 'C' template template0")
		c, err := pgconn.Connect(t.Context(), "host="+l.Dir+" dbname=old user=postgres port="+pgtest.Query(t, s.Conn(), "show port")[0])
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close(t.Context())
		run(t, c)
		if rows := pgtest.Query(t, c, "select detail from pgquorum.explain()"); !slices.Equal(rows, []string{"pg1 has the best position ?"}) {
			t.Errorf("%q", rows)
		}
		if _, err := pgtest.TryQuery(c, "select * from pgquorum.store_list()"); err == nil || !strings.Contains(err.Error(), "this client or database uses LATIN1") {
			t.Errorf("the store, whose strings must not be changed: %v", err)
		}
	})
}
