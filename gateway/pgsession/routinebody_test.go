// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// routineBodies maps code to what it may leave in a session: nothing, state, or state that no inspection lists.
var routineBodies = map[string]string{
	"begin new.updated := now(); return new; end":                                              "",
	"update t\r\nSET a = 1; insert into t values (1) on conflict do update set a = 2":          "",
	"merge into t using u on true when matched then update set a = 1":                          "",
	"begin set local role a; set constraints all deferred; end":                                "",
	"select set_config('app.' || $1, 'x', true), pg_advisory_xact_lock(1)":                     "",
	"begin -- it's not set role a;\n raise 'set role a'; load := 1; end":                       "",
	"begin create temp table t () on commit drop; end":                                         "",
	"begin execute format('insert into %I values (''a'')', t); end":                            "",
	"begin execute 'update ' || quote_ident(t) || ' set ' || quote_ident(c) || ' = 1'; end":    "",
	"begin execute format('insert into %1$I.%s (a) values (%3$L)', s, t::regclass, v); end":    "",
	`begin execute E'select 1\nfrom ' || TG_TABLE_NAME into a using b; end`:                    "",
	"begin for r in execute ('table ' || 't')::text loop null; end loop; end":                  "",
	"begin execute format('create index on %I (a)', t); grant execute on function f to a; end": "",
	"insert into t values (1) on conflict do nothing":                                          "",
	"begin execute 'se' || 't app.a = ' || quote_literal(v); end":                              "state app.a",
	"select query_to_xml('select set_config(''app.a'', ''1'', false)', true, true, '')":        "state app.a",
	"begin create function g() returns void language sql as 'set app.a = 1'; end":              "state app.a",
	"begin execute 'update ' || t || ' set ' || c || ' = 1'; end":                              "unlisted",
	"begin insert into t values (length('insert')); execute c; end":                            "unlisted",
	"begin execute format('select c from %I', t) into c; execute c; end":                       "unlisted",
	"begin execute format('select %s', c); end":                                                "unlisted",
	"begin execute format('select %I()', f); end":                                              "unlisted",
	"begin execute 'select f' || '()'; end":                                                    "unlisted",
	"begin execute format('do %L', c); end":                                                    "unlisted",
	"begin execute format('set %I = 1', n); end":                                               "unlisted",
	"begin execute 'select 1' || case when a then c end; end":                                  "unlisted",
	`begin execute E'\x73et app.a = 1'; end`:                                                   "unlisted",
	"begin return query execute c; end":                                                        "unlisted",
	"begin perform 'select'; perform query_to_xml(c, true, true, ''); end":                     "unlisted",
	"select ts_rewrite(q, c), 'select'":                                                        "unlisted",
	"begin do language plperl 'f()'; end":                                                      "unlisted",
	"begin reset_count := 1; select case when a then set_id end; end":                          "",
	"select set_config('role', $1, false)":                                                     "state",
	"BEGIN IF a THEN SET /* c */ ROLE b; END IF; END":                                          "state",
	"begin reset all; end":                                                              "state",
	"begin execute format('set role %I', r); end":                                       "state",
	"begin q := 'select ' || f || '()'; execute q; end":                                 "unlisted",
	"select pg_try_advisory_lock(1)":                                                    "state",
	"begin listen a; end":                                                               "state",
	"begin create temporary table t (); end":                                            "state",
	"create table pg_temp.t ()":                                                         "state",
	"update pg_settings set setting = 1":                                                "state",
	`begin execute 'set role ' || quote_ident(replace(r, '\', '')); end`:                "state",
	`begin set session "App".Tenant=1; perform set_config('app.b', 'x', is_local); end`: "state app.tenant app.b",
	"begin execute 'select set_config(''app.a'', $1, false)'; end":                      "state app.a",
	"begin execute $q$set app.a = $q$ || quote_literal(v); end":                         "state app.a",
	"begin do $x$ begin set app.a = 1; end $x$; end":                                    "state app.a",
	"select set_config($1, $2, false)":                                                  "unlisted",
	"begin execute 'set app.' || n || ' = 1'; end":                                      "unlisted",
	"begin execute 'update t set a = 1'; execute 'set ' || n; end":                      "unlisted",
	"begin execute format('set %s = 1', n); end":                                        "unlisted",
	"begin execute $1; end":                                                             "unlisted",
	"select setseed(0)":                                                                 "unlisted",
	"begin load 'a'; end":                                                               "unlisted",
}

func TestRoutineBodies(t *testing.T) {
	for body, want := range routineBodies {
		e, got := (&routine{language: "plpgsql", volatility: "v", body: []byte(body)}).effects(), ""
		if e.has(leavesUnlisted) {
			got = "unlisted"
		} else if e.has(leavesState) {
			got = strings.Join(append([]string{"state"}, e.settings...), " ")
		}
		if got != want {
			t.Errorf("%s: %q, want %q", body, got, want)
		}
	}
}

// TestComputedSQL: only a known extension is trusted with the commands that it computes, in whatever language.
func TestComputedSQL(t *testing.T) {
	for _, c := range []struct {
		routine
		unlisted bool
	}{
		{routine{language: "plpgsql", extension: "postgis", body: []byte("begin execute 'drop table ' || t; end")}, false},
		{routine{language: "plpgsql", extension: "other", body: []byte("begin execute 'drop table ' || t; end")}, true},
		{routine{language: "plpython3u", body: []byte("return a + b")}, false},
		{routine{language: "plpython3u", body: []byte("plpy.execute(command)")}, true},
		{routine{language: "plperl", body: []byte("spi_exec_query($_[0])")}, true},
	} {
		if e := c.effects(); e.has(leavesUnlisted) != c.unlisted {
			t.Errorf("%s in extension %q may leave unknown state: %t", c.body, c.extension, !c.unlisted)
		}
	}
}

// TestUnseenCode: a session ends if it may have run code that no catalog has, and an inspection cannot find the result.
func TestUnseenCode(t *testing.T) {
	const setsTenant = "create function f() returns text language sql as $$select set_config('app.a', '1', false)$$"
	for sql, want := range map[string]string{
		"create function f() returns int language sql as 'select 1'": "",
		"create trigger t after insert on t execute function f()":    "",
		setsTenant: "inspection app.a",
		"create view v as select set_config('app.a', '1', false)":               "inspection app.a",
		"do $$ begin execute format('drop table %I', t); end $$":                "inspection",
		"select query_to_xml('table t', true, true, '')":                        "inspection",
		"create procedure p(c text) language plpgsql as 'begin execute c; end'": "end",
		"create function f() returns int language c as 'library'":               "end",
		"drop function f": "end",
		"do $$ begin execute (select command from commands where name = 'set'); end $$": "end",
		"select query_to_xml((select command from commands limit 1), false, false, '')": "end",
	} {
		s, got := NewSession(), ""
		play(s, "Q "+sql+" | > C | > Z I")
		switch {
		case !s.inspectable() || s.routines.has(leavesUnlisted):
			got = "end"
		case s.PinnedBy() != "":
			got = strings.Join(append([]string{"inspection"}, s.customSettings...), " ")
		}
		if got != want {
			t.Errorf("%s: %q, want %q", sql, got, want)
		}
	}
}

func FuzzRoutineBody(f *testing.F) {
	for body := range routineBodies {
		f.Add(body)
	}
	f.Fuzz(func(t *testing.T, body string) {
		var e routineEffects
		e.readBody(body, 0)
		for _, name := range e.settings {
			if strings.ContainsAny(name, `'\ `) {
				t.Errorf("the name %q would be put into SQL", name)
			}
		}
	})
}

// TestCallsInParts: a call is found however it is written, and wherever a long message is cut.
func TestCallsInParts(t *testing.T) {
	for _, sql := range []string{"select 1-become(1)", `call a."BECOME" ()`, "select become/**/()", "select become --\n()", "select run($$become()$$)"} {
		for cut := range len(sql) {
			var sc callScanner
			var names nameSet
			sc.scan([]byte(sql[:cut]), names.add)
			if sc.scan([]byte(sql[cut:]), names.add); !slices.Contains(names, hashName("become")) {
				t.Errorf("%q and %q call nothing", sql[:cut], sql[cut:])
			}
		}
	}
}

func catalogOf(t *testing.T, all ...routine) *Catalog {
	t.Helper()
	cr := newCatalogReader()
	cr.catalog.version = "1"
	for _, r := range all {
		cr.current = &r
		cr.endRoutine()
	}
	c, err := cr.finish()
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestManyCalls: text that looks like calls takes bounded memory, and neither hides a real one nor ends the session.
func TestManyCalls(t *testing.T) {
	c := catalogOf(t, routine{name: "become", language: "sql", body: []byte("set role a")})
	for first, ends := range map[string]bool{"become()": true, "become": false} {
		s := NewSession()
		s.UseCatalog(c)
		play(s, "Q select "+first+" | > C | > Z I")
		for i := range 5 * maxCalls {
			play(s, fmt.Sprintf("Q select 'name%d (a remark)' | > C | > Z I", i))
		}
		if v := s.ServerLost(); (v.Over != "") != ends || len(s.routines.names) > maxCalls+1 {
			t.Errorf("%s: %d names are remembered, and it ends for %q", first, len(s.routines.names), v.Over)
		}
	}
}

// TestIndirectCommands: a command counts also in a routine, or without its schema.
func TestIndirectCommands(t *testing.T) {
	c := catalogOf(t, routine{name: "pause", extension: "pgquorum"}, routine{name: "lead", language: "sql", body: []byte("select pgquorum.store_put('a', 'b')")})
	for _, name := range []string{"pause", "lead"} {
		s := NewSession()
		s.UseCatalog(c)
		play(s, "Q begin | > C | > Z T | Q select "+name+"()"+thenShutdown)
		if v := s.ServerLost(); !v.InDoubt() {
			t.Errorf("%s: %q is resent, and the client gets %q", name, summarize(v.Again), summarize(v.Tell))
		}
	}
}
