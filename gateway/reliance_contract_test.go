// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// reliances are what a session can come to rely on: a command, and a query whose result that changes.
var reliances = []struct {
	schema, command, look string
	movable               bool
}{
	{"", "set app.v = 7", "select coalesce(current_setting('app.v', true), '')", true},
	{"", "select set_config('app.v', '7', false)", "select coalesce(current_setting('app.v', true), '')", true},
	{"", "set work_mem = 7777", "show work_mem", true},
	{"", "set role pg_monitor", "select current_user", true},
	{"", "select pg_advisory_lock_shared(7)", "select count(*) from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()", false},
	{"", "create temp table scratch ()", "select to_regclass('scratch') is null", false},
	{"create unlogged table staging ();", "insert into staging select", "select count(*) from staging", false},
}

// disguise is a session that runs a command in roundabout ways.
type disguise struct {
	rng     *rand.Rand
	schema  string // what the database has beforehand
	command string
	hidden  bool // the gateway need not be able to follow it
	names   int
}

func sqlString(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }

func (d *disguise) newName() string {
	d.names++
	return fmt.Sprint("f", d.names)
}

// definition returns the statement that creates a function. Its decoy looks like a command, and is never run.
func (d *disguise) definition(name, arguments, result, code string) string {
	decoy := []string{"", "perform length('insert');", "perform 'select 1';"}[d.rng.IntN(3)]
	body := "declare c text; begin " + decoy + code + "; return null; end"
	return fmt.Sprintf("create or replace function %s(%s) returns %s language plpgsql as %s;", name, arguments, result, sqlString(body))
}

// define adds a function to the schema, and returns its name.
func (d *disguise) define(arguments, code string) string {
	name := d.newName()
	d.schema += d.definition(name, arguments, "int", code)
	return name
}

// store puts text into a table, and returns an expression that reads it.
func (d *disguise) store(text string) string {
	table := d.newName()
	d.schema += fmt.Sprintf("create table %s as select %s::text as stored;", table, sqlString(text))
	return "(select stored from " + table + ")"
}

// execution returns PL/pgSQL that runs the command.
func (d *disguise) execution() string {
	way := d.rng.IntN(8)
	d.hidden = d.hidden || way > 2
	cut := d.rng.IntN(len(d.command))
	switch way {
	case 0, 1, 2:
		return "execute " + sqlString(d.command)
	case 3:
		return "execute " + sqlString(d.command[:cut]) + " || " + sqlString(d.command[cut:])
	case 4:
		return "execute " + sqlString(d.command[:cut]) + " || " + d.store(d.command[cut:])
	case 5:
		return "execute format('select 1; %s', " + d.store(d.command) + ")"
	case 6:
		return "execute " + sqlString("select "+d.store(d.command)) + " into c; execute c"
	}
	return "execute format('select %I()', " + d.store(d.define("", "execute "+sqlString(d.command))) + ")"
}

// wrap replaces the command by one that runs it.
func (d *disguise) wrap() {
	switch d.rng.IntN(7) {
	case 0, 1:
		d.command = "select " + d.define("", d.execution()) + "()"
	case 2:
		d.command, d.hidden = "select "+d.define("given text", "execute given")+"("+sqlString(d.command)+")", true
	case 3:
		d.command, d.hidden = "do "+sqlString("declare c text; begin "+d.execution()+"; end"), true
	case 4:
		call := "select " + d.define("", d.execution()) + "()"
		d.command, d.hidden = "select query_to_xml("+d.store(call)+", false, false, '')", true
	case 5:
		name, code := d.newName(), d.execution()
		d.schema += d.definition(name, "", "trigger", code)
		d.schema += fmt.Sprintf("create table %s (); create trigger t after insert on %[1]s execute function %[1]s();", name)
		d.command = "insert into " + name + " select"
	case 6:
		view, function := d.newName(), d.define("", d.execution())
		d.schema += fmt.Sprintf("create view %s as select %s();", view, function)
		d.command = "table " + view
	}
}

// script returns the session's statements. Some define the last function themselves, and leave no trace of it.
func (d *disguise) script() []string {
	way := d.rng.IntN(12)
	if way > 2 {
		return []string{d.command}
	}
	d.hidden = true
	removal := []string{"drop function own.brief", "drop schema own cascade", d.definition("own.brief", "", "int", "null")}[way]
	return []string{d.definition("own.brief", "", "int", d.execution()), "select own.brief()", "set role none", removal}
}

// TestContractReliance: however a session has come by its state or its unlogged rows, after a change of primary it has
// them, or it ends (PROTOCOL 16.13.a, 16.25). PGQ_CONTRACT_SEED is the seed of the first session.
func TestContractReliance(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f := newFailing(t, lab)
		first, _ := strconv.Atoi(os.Getenv("PGQ_CONTRACT_SEED"))
		admin, rounds, kept := f.pg.Conn(), pgtest.Rounds(150), 0
		for seed := first; seed < first+rounds; seed++ {
			rng := rand.New(rand.NewPCG(uint64(seed), 2))
			r := reliances[rng.IntN(len(reliances))]
			d := &disguise{rng: rng, schema: r.schema, command: r.command}
			for range rng.IntN(3) {
				d.wrap()
			}
			script, change := d.script(), primaryChange(rng.IntN(3))
			pgtest.Query(t, admin, `drop schema if exists public, own cascade; create schema public; create schema own;
				grant usage on schema public to public; alter default privileges in schema public grant all on tables to public;`+d.schema)
			before, after := f.lookAroundChange(script, r.look, change, func() {
				pgtest.Query(t, admin, "do $$ begin truncate staging; exception when undefined_table then null; end $$")
			})
			mustMove := r.movable && !d.hidden && change != suddenCrash
			if after == before {
				kept++
			} else if after != ends || mustMove {
				t.Errorf("seed %d: %s was %q, and is %q after change %d\n%s\n%s", seed, r.look, before, after, change, d.schema, strings.Join(script, "\n"))
			}
		}
		t.Logf("%d of %d sessions from seed %d are kept", kept, rounds, first)
	})
}

type primaryChange int

const (
	plannedChange primaryChange = iota
	suddenCrash
	crashAfterInspection
)

// lookAroundChange runs a script in a new session, and a query before and after a change of primary. The lab's nodes
// share one Postgres, so resetUnlogged stands in for the promotion.
func (f faultLab) lookAroundChange(script []string, look string, change primaryChange, resetUnlogged func()) (before, after string) {
	f.t.Helper()
	ctx := f.t.Context()
	f.g.catalogs.mu.Lock()
	clear(f.g.catalogs.databases) // dropped routines count for a while
	f.g.catalogs.mu.Unlock()
	f.g.inspectionDelay.Store(int64(time.Hour))
	if change == crashAfterInspection {
		f.g.inspectionDelay.Store(0)
	}
	conn := f.login(ctx)
	defer pgtest.Wait(f.t, "the session has ended", testTimeout, func() bool { return len(f.g.allSessions()) == 0 })
	defer conn.Close(ctx)
	for _, sql := range script {
		if err := conn.Exec(ctx, sql).Close(); err != nil {
			f.t.Fatalf("%s: %v", sql, err)
		}
	}
	before = ask(ctx, conn, look)
	switch change {
	case plannedChange:
		f.announce()
	case crashAfterInspection:
		f.waitInspected()
	case suddenCrash:
	}
	resetUnlogged()
	f.failover()
	return before, ask(ctx, conn, look)
}
