// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"reflect"
	"testing"
)

// classifyCases are query strings and their effects.
var classifyCases = map[string][]effect{
	"":         {{}},
	"select 1": {{}},
	"BEGIN":    {{kind: txBegin}},
	"begin;":   {{kind: txBegin}},
	"START TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY": {{kind: txBegin}},
	"begin; select 1":                             {{kind: txUnknown}, {}},
	"/* a */ -- b\n COMMIT":                       {{kind: txCommit}},
	"end transaction":                             {{kind: txCommit}},
	"COMMIT AND CHAIN":                            {{kind: txUnknown}},
	"commit prepared 'x'":                         {{}},
	"ROLLBACK":                                    {{kind: txRollback}},
	"rollback to savepoint a":                     {{toSavepoint: true}},
	"ROLLBACK TRANSACTION TO a":                   {{toSavepoint: true}},
	"commit -- prepared by job 7":                 {{kind: txCommit}},
	"ROLLBACK -- to be safe":                      {{kind: txRollback}},
	"SET local.userid = '7'":                      {{setting: "local.userid", sql: "SET local.userid = '7'"}},
	"BEGIN /*application='Shop'*/":                {{kind: txBegin}},
	"ROLLBACK /*application='Shop'*/":             {{kind: txRollback}},
	"update t set a = 'execute it'":               {{}},
	"SELECT set_config('TimeZone', 'UTC', false)": {{setting: "timezone", sql: "SELECT set_config('TimeZone', 'UTC', false)"}},
	"select current_setting('jit') as cur, set_config('jit', 'off', false) as new": {{}},
	"select set_config('synchronous_commit', 'off', false)":                        {{pins: pinSetConfig, mayChange: " synchronous_commit", weakens: true}},
	"select set_config('synchronous_commit', 'off', true), pg_advisory_lock(1)":    {{pins: pinLock, weakens: true}},
	"prepare transaction 'x'":                                    {{kind: txCommit}},
	"prepare x as select 1":                                      {{pins: pinPrepare, name: "x"}},
	"insert into t values (1); commit":                           {{}, {kind: txUnknown}},
	"UPDATE t SET a = 1":                                         {{}},
	"SET app.tenant = '5'":                                       {{setting: "app.tenant", sql: "SET app.tenant = '5'"}},
	"set session time zone 'UTC'":                                {{setting: "timezone", sql: "set session time zone 'UTC'"}},
	"SET ROLE bob":                                               {{setting: "role", sql: "SET ROLE bob"}},
	"set session authorization bob":                              {{setting: "session_authorization", sql: "set session authorization bob"}},
	"set local x.y = 1":                                          {{}},
	"set transaction read only":                                  {{}},
	"reset search_path":                                          {{setting: "search_path", sql: "reset search_path"}},
	"SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY":       {{setting: "set session characteristics as transaction read only", sql: "SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY"}},
	"set local synchronous_commit = off":                         {{weakens: true}},
	"-- a\rCOMMIT":                                               {{kind: txCommit}},
	"select 1; -- a; b\nCOMMIT":                                  {{}, {kind: txUnknown}},
	"-- save; then go on\nCOMMIT; SELECT 1":                      {{kind: txUnknown}, {}},
	"-- less; see 12\nSET ROLE a; SELECT 1":                      {{setting: "role", sql: "-- less; see 12\nSET ROLE a"}, {}},
	"SET /* role for RLS */ app.tenant = 7":                      {{setting: "app.tenant", sql: "SET /* role for RLS */ app.tenant = 7"}},
	"DISCARD /* pool */ ALL; -- done":                            {{resets: resetEverything}},
	"select $a$; commit $$ $a$, b$$; commit":                     {{}, {kind: txUnknown}},
	`select a like 'b' escape '\'`:                               {{}},
	"explain analyze create temp table t as select 1":            {{pins: "a temporary table"}},
	"with a as (select) update pg_settings set setting = 1":      {{pins: "pg_settings"}},
	"update pg_settings set setting = 1":                         {{pins: "pg_settings"}},
	"set all.x = 1":                                              {{setting: "all.x", sql: "set all.x = 1"}},
	`reset "all.x"`:                                              {{setting: "all.x", sql: `reset "all.x"`}},
	`set "role.x" = 1`:                                           {{setting: "role.x", sql: `set "role.x" = 1`}},
	`SET "role" TO bob`:                                          {{setting: "role", sql: `SET "role" TO bob`}},
	"set names 'utf8'":                                           {{setting: "client_encoding", sql: "set names 'utf8'"}},
	"DISCARD TEMP":                                               {{discards: true, releases: pinTemporary, name: someObject}},
	"reset all":                                                  {{resets: resetSettings}},
	"discard all":                                                {{resets: resetEverything}},
	"set synchronous_commit = off":                               {{setting: "synchronous_commit", sql: "set synchronous_commit = off", weakens: true}},
	"set synchronous_commit = off -- was: on":                    {{setting: "synchronous_commit", sql: "set synchronous_commit = off -- was: on", weakens: true}},
	"set synchronous_commit to on":                               {{setting: "synchronous_commit", sql: "set synchronous_commit to on"}},
	"select 1; set x = 1":                                        {{}, {setting: "x", sql: " set x = 1"}},
	"select ';'; set x = 'a;b'":                                  {{}, {setting: "x", sql: " set x = 'a;b'"}},
	"set timezone='Asia/Tokyo'; set search_path=app":             {{setting: "timezone", sql: "set timezone='Asia/Tokyo'"}, {setting: "search_path", sql: " set search_path=app"}},
	`select E'\'s'; select '\'; commit`:                          {{}, {}, {kind: txUnknown}},
	`select '\'; set x = 'a'`:                                    {{}, {setting: "x", sql: " set x = 'a'"}},
	`set app.a from current`:                                     {{pins: pinUncertainSetting, mayChange: "app.a"}},
	`select '\'; commit; -- '`:                                   {{kind: txUnknown, pins: "a query that the gateway cannot split into statements"}},
	"LISTEN a":                                                   {{pins: pinListen, name: "a"}},
	"unlisten *":                                                 {{releases: pinListen}},
	"do $$ begin end $$":                                         {{pins: "DO"}},
	"create temp table t (a int)":                                {{pins: "a temporary table"}},
	"create or replace temporary view v as select 1":             {{pins: "a temporary table"}},
	"select a into temp t from b":                                {{pins: "a temporary table"}},
	"select a into local temp t from b":                          {{pins: "a temporary table"}},
	"create /* a, b and c */ temp table t (a int)":               {{pins: "a temporary table"}},
	"declare c cursor with /* a */ hold for select 1":            {{pins: pinCursor, name: "c"}},
	"select set_config('a.b', 'c, true)', false)":                {{pins: pinSetConfig, mayChange: " a.b"}},
	"set seed = 0.5":                                             {{setting: "seed", sql: "set seed = 0.5", pins: "setseed"}},
	"explain analyze execute a":                                  {{pins: "EXECUTE"}},
	"grant execute on function f to a":                           {{}},
	"select temp from sensors":                                   {{}},
	"insert into temp values (1)":                                {{pins: "a temporary table"}},
	"select PG_Advisory_Lock(1)":                                 {{pins: "an advisory lock"}},
	"select pg_advisory_xact_lock(1)":                            {{}},
	"select set_config('a.b', $1, true)":                         {{}},
	"select set_config('a.b', $1, false)":                        {{pins: pinSetConfig, mayChange: " a.b"}},
	"declare c cursor with hold for select 1":                    {{pins: pinCursor, name: "c"}},
	"declare c cursor for select 1":                              {{}},
	"deallocate all":                                             {{resets: resetStatements, releases: pinPrepare}},
	`DEALLOCATE PREPARE "Abc"`:                                   {{resets: resetStatement, releases: pinPrepare, name: "Abc"}},
	"/* never ends; set x = 1":                                   {{kind: txUnknown, pins: "a query that the gateway cannot split into statements"}},
	`select U&"\0073et_config"('a','b',false)`:                   {{pins: "a name in Unicode escapes"}},
	"( /* end */":                                                {{}},
	"select string_agg(a, ';') /* end of report */":              {{}},
	"select set_config('search_path', 'pg_temp', false)":         {{pins: pinSetConfig, mayChange: " search_path"}},
	"insert into t values ('create a temp file', $$lastval()$$)": {{}},
	"select set_config('a.b', f(1, 'x'), 't')":                   {{}},
	"select set_config('a.b', $$, true)$$, false)":               {{pins: pinSetConfig, mayChange: " a.b"}},
	`select set_config('a.b', E'\', true)', false)`:              {{pins: pinHiddenSetting}},
	"select set_config($1, $2, false)":                           {{pins: pinHiddenSetting}},
	"do $$ begin perform setseed(0); end $$":                     {{pins: "setseed"}},
	"prepare x as select pg_advisory_lock(1)":                    {{pins: "PREPARE of a statement that changes the session"}},
	`close "all"`:                                                {{releases: pinCursor, name: "all"}},
	`close "a""b"`:                                               {{releases: pinCursor, name: someObject}},
	"select pg_advisory_unlock_all() where false":                {{releases: pinLock, name: someObject}},
	// what asyncpg sends before it gives a connection back
	"SELECT pg_advisory_unlock_all();\nCLOSE ALL;\nUNLISTEN *;\nRESET ALL;": {{releases: pinLock}, {releases: pinCursor}, {releases: pinListen}, {resets: resetSettings}},
}

// TestClassify: whatever pins a session, ends its transaction or changes a setting is detected, and lookalikes are not.
func TestClassify(t *testing.T) {
	for text, want := range classifyCases {
		if got := classify(text); !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\n got %+v\nwant %+v", text, got, want)
		}
	}
}

// TestUnusualForms: an unknown syntax is not guessed at, so it pins the session.
func TestUnusualForms(t *testing.T) {
	for text, binds := range map[string]bool{
		"SET local .tenant = '7'": true, `SET app."tenant" = '7'`: true, "SET work_mem FROM CURRENT": true, `DEALLOCATE "a""b"`: true,
		"SET TIME ZONE INTERVAL '+00:00' HOUR TO MINUTE": false, `SET search_path TO "$user", public`: false, "SET SESSION AUTHORIZATION DEFAULT": false,
		"SET app.tenant = '7' /* controller:shop */": false, "/* pool */ DISCARD ALL": false,
	} {
		if got := classify(text)[0].pins; (got != "") != binds {
			t.Errorf("%s: binds %q", text, got)
		}
	}
}
