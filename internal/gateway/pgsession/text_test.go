// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"reflect"
	"testing"
)

// looks are texts, and what they do to their session.
var looks = map[string][]effect{
	"":         {{}},
	"select 1": {{}},
	"BEGIN":    {{kind: begins}},
	"begin;":   {{kind: begins}},
	"START TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY": {{kind: begins}},
	"begin; select 1":                             {{kind: unclear}, {}},
	"/* a */ -- b\n COMMIT":                       {{kind: commits}},
	"end transaction":                             {{kind: commits}},
	"COMMIT AND CHAIN":                            {{kind: unclear}},
	"commit prepared 'x'":                         {{}},
	"ROLLBACK":                                    {{kind: rolls}},
	"rollback to savepoint a":                     {{undoes: true}},
	"ROLLBACK TRANSACTION TO a":                   {{undoes: true}},
	"commit -- prepared by job 7":                 {{kind: commits}},
	"ROLLBACK -- to be safe":                      {{kind: rolls}},
	"SET local.userid = '7'":                      {{setting: "local.userid", text: "SET local.userid = '7'"}},
	"BEGIN /*application='Shop'*/":                {{kind: begins}},
	"ROLLBACK /*application='Shop'*/":             {{kind: rolls}},
	"update t set a = 'execute it'":               {{}},
	"SELECT set_config('TimeZone', 'UTC', false)": {{setting: "timezone", text: "SELECT set_config('TimeZone', 'UTC', false)"}},
	"select current_setting('jit') as cur, set_config('jit', 'off', false) as new": {{}},
	"select set_config('synchronous_commit', 'off', false)":                        {{binds: "synchronous_commit"}},
	"prepare transaction 'x'":                               {{kind: commits}},
	"prepare x as select 1":                                 {{binds: "PREPARE"}},
	"insert into t values (1); commit":                      {{}, {kind: unclear}},
	"UPDATE t SET a = 1":                                    {{}},
	"SET app.tenant = '5'":                                  {{setting: "app.tenant", text: "SET app.tenant = '5'"}},
	"set session time zone 'UTC'":                           {{setting: "timezone", text: "set session time zone 'UTC'"}},
	"SET ROLE bob":                                          {{setting: "role", text: "SET ROLE bob"}},
	"set session authorization bob":                         {{setting: "session_authorization", text: "set session authorization bob"}},
	"set local x.y = 1":                                     {{}},
	"set transaction read only":                             {{}},
	"reset search_path":                                     {{setting: "search_path", text: "reset search_path"}},
	"SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY":  {{setting: "set session characteristics as transaction read only", text: "SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY"}},
	"set local synchronous_commit = off":                    {{binds: "synchronous_commit"}},
	"-- a\rCOMMIT":                                          {{kind: commits}},
	"select 1; -- a; b\nCOMMIT":                             {{}, {kind: unclear}},
	"-- save; then go on\nCOMMIT; SELECT 1":                 {{kind: unclear}, {}},
	"-- less; see 12\nSET ROLE a; SELECT 1":                 {{setting: "role", text: "-- less; see 12\nSET ROLE a"}, {}},
	"SET /* role for RLS */ app.tenant = 7":                 {{setting: "app.tenant", text: "SET /* role for RLS */ app.tenant = 7"}},
	"DISCARD /* pool */ ALL; -- done":                       {{forgets: everything}},
	"select $a$; commit $$ $a$, b$$; commit":                {{}, {kind: unclear}},
	`select a like 'b' escape '\'`:                          {{}},
	"explain analyze create temp table t as select 1":       {{binds: "a temporary table"}},
	"with a as (select) update pg_settings set setting = 1": {{binds: "pg_settings"}},
	"update pg_settings set setting = 1":                    {{binds: "pg_settings"}},
	"set all.x = 1":                                         {{setting: "all.x", text: "set all.x = 1"}},
	`reset "all.x"`:                                         {{setting: "all.x", text: `reset "all.x"`}},
	`set "role.x" = 1`:                                      {{setting: "role.x", text: `set "role.x" = 1`}},
	`SET "role" TO bob`:                                     {{setting: "role", text: `SET "role" TO bob`}},
	"set names 'utf8'":                                      {{setting: "client_encoding", text: "set names 'utf8'"}},
	"DISCARD TEMP":                                          {{}},
	"reset all":                                             {{forgets: settings}},
	"discard all":                                           {{forgets: everything}},
	"set synchronous_commit = off":                          {{setting: "synchronous_commit", text: "set synchronous_commit = off", binds: "synchronous_commit"}},
	"set synchronous_commit = off -- was: on":               {{setting: "synchronous_commit", text: "set synchronous_commit = off -- was: on", binds: "synchronous_commit"}},
	"set synchronous_commit to on":                          {{setting: "synchronous_commit", text: "set synchronous_commit to on"}},
	"select 1; set x = 1":                                   {{}, {setting: "x", text: " set x = 1"}},
	"select ';'; set x = 'a;b'":                             {{}, {setting: "x", text: " set x = 'a;b'"}},
	"set timezone='Asia/Tokyo'; set search_path=app":        {{setting: "timezone", text: "set timezone='Asia/Tokyo'"}, {setting: "search_path", text: " set search_path=app"}},
	`select '\'; set x = 'a'`:                               {{kind: unclear, binds: "a text in which the gateway cannot tell where statements end"}},
	"LISTEN a":                                              {{binds: "LISTEN"}},
	"unlisten *":                                            {{}},
	"do $$ begin end $$":                                    {{binds: "DO"}},
	"create temp table t (a int)":                           {{binds: "a temporary table"}},
	"create or replace temporary view v as select 1":        {{binds: "a temporary table"}},
	"select a into temp t from b":                           {{binds: "a temporary table"}},
	"select a into local temp t from b":                     {{binds: "a temporary table"}},
	"create /* a, b and c */ temp table t (a int)":          {{binds: "a temporary table"}},
	"declare c cursor with /* a */ hold for select 1":       {{binds: "a cursor WITH HOLD"}},
	"select set_config('a.b', 'c, true)', false)":           {{binds: "set_config"}},
	"set seed = 0.5":                                        {{setting: "seed", text: "set seed = 0.5", binds: "setseed"}},
	"explain analyze execute a":                             {{binds: "EXECUTE"}},
	"grant execute on function f to a":                      {{}},
	"select temp from sensors":                              {{}},
	"insert into temp values (1)":                           {{binds: "a temporary table"}},
	"select PG_Advisory_Lock(1)":                            {{binds: "an advisory lock"}},
	"select pg_advisory_xact_lock(1)":                       {{}},
	"select set_config('a.b', $1, true)":                    {{}},
	"select set_config('a.b', $1, false)":                   {{binds: "set_config"}},
	"declare c cursor with hold for select 1":               {{binds: "a cursor WITH HOLD"}},
	"declare c cursor for select 1":                         {{}},
	"deallocate all":                                        {{forgets: statements}},
	`DEALLOCATE PREPARE "Abc"`:                              {{forgets: statement, name: "Abc"}},
	"/* never ends; set x = 1":                              {{kind: unclear, binds: "a text in which the gateway cannot tell where statements end"}},
	`select U&"\0073et_config"('a','b',false)`:              {{binds: "a name in Unicode escapes"}},
	"( /* end */":                                           {{}},
	"select string_agg(a, ';') /* end of report */":         {{}},
	"select set_config('search_path', 'pg_temp', false)":    {{binds: "set_config"}},
	// what asyncpg sends before it gives a connection back
	"SELECT pg_advisory_unlock_all();\nCLOSE ALL;\nUNLISTEN *;\nRESET ALL;": {{}, {}, {}, {forgets: settings}},
}

// TestLook: what binds a session to its server, ends its transaction or changes a setting is found. What only looks like it is not.
func TestLook(t *testing.T) {
	for text, want := range looks {
		if got := look(text); !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\n got %+v\nwant %+v", text, got, want)
		}
	}
}

// TestUnusualForms: what the gateway does not know is not guessed, so such a session ends with its server.
func TestUnusualForms(t *testing.T) {
	for text, binds := range map[string]bool{
		"SET local .tenant = '7'": true, `SET app."tenant" = '7'`: true, "SET work_mem FROM CURRENT": true, `DEALLOCATE "a""b"`: true,
		"SET TIME ZONE INTERVAL '+00:00' HOUR TO MINUTE": false, `SET search_path TO "$user", public`: false, "SET SESSION AUTHORIZATION DEFAULT": false,
		"SET app.tenant = '7' /* controller:shop */": false, "/* pool */ DISCARD ALL": false,
	} {
		if got := look(text)[0].binds; (got != "") != binds {
			t.Errorf("%s: binds %q", text, got)
		}
	}
}
