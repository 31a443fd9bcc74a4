// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"
	"strings"
	"testing"
)

// TestCommitOfALostTransaction: the client has not read the error that reported the loss. Its COMMIT must not look
// successful.
func TestCommitOfALostTransaction(t *testing.T) {
	const wrote = "Q begin | > C | > Z T | Q insert | > C | > Z T"
	for _, c := range []struct {
		before, ignored, then, want string
		over                        bool
	}{
		{wrote + " | Q deallocate a", "", "Q commit", "40001, ZI", false},
		{wrote, "Q deallocate a", "Q commit", "40001, ZI", false},
		{wrote, "P - rollback", "S | > 1 | > Z E | Q end", "40001, ZI", false},
		{wrote + " | C-S a | S", "", "Q x | > E 25P02 | > Z E | P - commit | B - | E | S | > 1 | > 2", "40001, ZI", false},
		{wrote + " | Q insert; commit", "", "Q commit", "08007, ZI", false},
		{wrote, "Q deallocate a", "Q commit; insert", "08007", true},
		{wrote, "Q deallocate a", "Q prepare transaction 'a'", "40001, ZI", false},
		{wrote, "Q deallocate a", "Q rollback; reset all", "C ROLLBACK, ZI", false},
		{wrote, "Q deallocate a", "Q rollback and chain", "C ROLLBACK, ZI", false},
		{wrote, "Q deallocate a", "Q rollback", "C ROLLBACK, ZI", false},
		{wrote, "Q deallocate a", "Q rollback | > C | > Z I | Q begin; x | > C | > E 1 | > Z E | Q commit", "C ROLLBACK, ZI", false},
		{wrote, "Q commit", "Q commit", "40001, ZI", false},
		{wrote + " | Q commit", "", "Q commit | > C | > Z I | Q commit", "08007, ZI", false},
		{wrote, "Q commit", "Q begin | > C | > Z T | Q commit", "C ROLLBACK, ZI", false},
		{wrote, "Q commit", "Q select | > C | > Z I | Q commit", "C ROLLBACK, ZI", false},
		{wrote + " | Q commit | C-S a | S", "", "Q commit", "08007, ZI", false},
		{"Q select", "", "Q commit", "C ROLLBACK, ZI", false},
		{wrote, "Q x", "Q rollback; begin; x | > C | > C | > E 1 | > Z E | Q rollback to a", "C ROLLBACK, ZI", false},
		{"", "", "Q commit", "C ROLLBACK, ZI", false},
		{"", "", "Q begin; x | > C | > E 1 | > Z E | Q commit", "C ROLLBACK, ZI", false},
	} {
		s := NewSession()
		play(s, c.before+thenShutdown)
		s.ServerLost()
		if c.ignored != "" {
			left, _ := s.Intercept(parseMessage(c.ignored))
			s.Forward(left)
		}
		play(s, c.then)
		if got := summarize(s.TrackBackend(slices.Concat(parseMessage("C ROLLBACK"), parseMessage("Z I")))); got != c.want || s.Ended() != c.over {
			t.Errorf("%+v: the client gets %s, over: %t", c, got, s.Ended())
		}
	}
}

func TestDoubtReplacesAnOldLoss(t *testing.T) {
	s := NewSession()
	play(s, "Q begin | > C | > Z T | Q insert | > C | > Z T")
	s.ServerLost()
	s.Intercept(parseMessage("Q commit"))
	play(s, "Q insert")
	s.ServerLost()
	play(s, "Q commit")
	if got := summarize(s.TrackBackend(parseMessage("C COMMIT"))); got != "08007" {
		t.Error(got)
	}
}

// TestLocalSettingIsTakenBack: otherwise PgBouncer would apply a SET LOCAL value to other transactions.
func TestLocalSettingIsTakenBack(t *testing.T) {
	s := NewSession()
	s.SetParameters(map[string]string{"search_path": "public"})
	play(s, "Q begin | > C | > Z T | Q set local search_path = a | > C | > S= search_path a | > Z T | Q commit")
	if got := summarize(s.ServerLost().Tell); got != "08007, S search_path public, ZI" {
		t.Error(got)
	}
}

// serverLossCases are the cases of a lost server: what the client is told, what is retried, why the session ends, or
// else how it is restored.
var serverLossCases = []struct {
	name, script          string
	toClient, again, over string
	restore               string
}{
	{"idle", "Q select 1 | > C | > Z I", "", "", "", ""},
	{"a statement in doubt", "Q insert", "08007, ZI", "", "", ""},
	{"a BEGIN", "Q BEGIN", "", "Q BEGIN", "", ""},
	{"a BEGIN that was answered in part", "Q BEGIN | > C BEGIN", "40001, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"BEGIN and the first statement", "P - begin | B - | E | P - insert | B - | E | S", "", "P begin, B , , P insert, B , , S ", "", ""},
	{"BEGIN and the first statement, answered in part", "P - begin | B - | E | P - insert | B - | E | S | > 1", "40001, ZE", "", "", "Q BEGIN, P begin, D Pthe_primary_has_ended, S "},
	{"a BEGIN and the first statement behind it", "Q begin | P - insert | B - | E | S", "", "Q begin, P insert, B , , S ", "", ""},
	{"the first statement behind a BEGIN that was answered", "Q begin | P - insert | B - | E | S | > C | > Z T", "", "P insert, B , , S ", "", "Q begin"},
	{"the first statement behind a BEGIN that was refused", "Q begin | Q insert | > E 1 | > Z I", "08007, ZI", "", "", ""},
	{"a BEGIN, the first statement and COMMIT behind it", "Q begin | Q insert | Q commit", "08007, ZE, 08007, ZE, 08007, ZI", "", "", ""},
	{"a ROLLBACK and another statement", "Q begin | > C | > Z T | P - rollback | B - | E | P - insert | B - | E | S", "08007, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a transaction and another statement", "P - begin | B - | E | P - x | B - | E | P - rollback | B - | E | P - insert | B - | E | S", "08007, ZI", "", "", ""},
	{"a BEGIN that is refused, and a statement behind it", "Q begin read-write | Q insert", "08007", "", "it used " + pinUnknownTxStatus, ""},
	{"a BEGIN under a name that is taken, and a statement behind it", "P a insert | S | > 1 | > Z I | P a begin | S | B a | E | S", "08007", "", "it used " + pinUnknownTxStatus, ""},
	{"BEGIN, the first statement and COMMIT", "Q begin; insert; commit", "08007", "", "it used " + pinUnknownTxStatus, ""},
	{"BEGIN and rows that are copied", "P - begin | B - | E | P - copy t from stdin | B - | E | d x", "40001", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"the first statement", "Q begin | > C | > Z T | Q insert", "", "Q insert", "", "Q begin"},
	{"the first statement, which COMMIT follows", "Q begin | > C | > Z T | Q insert | Q commit", "08007, ZE, 08007, ZI", "", "", ""},
	{"a BEGIN that got a name", "P a begin | B a | E | S | > 1 | > 2 | > C | > Z T | Q insert", "40001, ZE", "", "", "P a begin, S , Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a BEGIN that was prepared", "P - begin | S | > 1 | > Z I | B - | E | S | > 2 | > C | > Z T", "", "", "", "P begin, S , B , , S "},
	{"a statement is prepared", "P a select 1 | D | S", "", "P a select 1, D , S ", "", ""},
	{"in a transaction", "Q begin | > C | > Z T | Q select | > C | > Z T | Q insert", "40001, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a COMMIT", "Q begin | > C | > Z T | Q commit", "08007, ZI", "", "", ""},
	{"a COMMIT among others", "Q begin | > C | > Z T | Q insert; commit", "08007, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a ROLLBACK", "Q begin | > C | > Z T | Q insert | > C | > Z T | Q rollback", "", "Q rollback", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a failed transaction", "Q begin | > C | > Z T | Q x | > E 42601 | > Z E", "", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"an error that was not answered to its end", "Q x | > E 42601", "ZI", "", "", ""},
	{"two at once", "Q insert | Q insert", "08007, ZI, 08007, ZI", "", "", ""},
	{"a COMMIT behind a statement", "Q begin | > C | > Z T | Q insert | Q commit", "08007, ZE, 08007, ZI", "", "", ""},
	{"a ROLLBACK behind a statement", "Q begin | > C | > Z T | Q insert | Q rollback", "", "Q insert, Q rollback", "", "Q begin"},
	{"a COMMIT behind an error", "Q begin | > C | > Z T | Q x | Q commit | > E 42601", "ZE, 40001, ZI", "", "", ""},
	{"an error, a savepoint and a COMMIT", "Q begin | > C | > Z T | Q x | > E 1 | > Z E | Q y | Q rollback to a | Q commit", "08007, ZE, 08007, ZE, 08007, ZI", "", "", ""},
	{"a COMMIT with a comment", "Q begin | > C | > Z T | P - insert | B - | E | P - commit -- prepared by job 7 | B - | E | S", "08007, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a BEGIN behind a statement that may be refused", "P a selec | P - begin | B - | E | S | Q insert", "08007", "", "it used " + pinUnknownTxStatus, ""},
	{"a setting whose COMMIT has a BEGIN behind it", "Q begin | > C | > Z T | Q set a = 1 | > C | > Z T | P - commit | B - | E | P - begin | B - | E | S | > 1 | > 2 | > C | > 1 | > 2 | > C | > Z T | Q rollback | > C | > Z I",
		"57P01", "", "it used a setting that may have been rolled back", ""},
	{"DEALLOCATE of another statement in a pipeline", "P a select 1 | S | > 1 | > Z I | P b select 2 | P - deallocate a | B - | E | S | > 1 | > 1 | > 2 | > C | > Z I", "", "", "",
		"P b select 2, S , P deallocate a, S "},
	{"a statement that is prepared behind DEALLOCATE ALL", "P - deallocate all | B - | E | P b select 2 | S | > 1 | > 2 | > C | > 1 | > Z I", "57P01", "", "it used DEALLOCATE in a pipeline", ""},
	{"a COMMIT behind a savepoint", "Q begin | > C | > Z T | Q x | > E 1 | > Z E | Q rollback to a | Q commit", "08007, ZE, 08007, ZI", "", "", ""},
	{"a COMMIT behind a savepoint, with one Sync", "Q begin | > C | > Z T | Q x | > E 1 | > Z E | P - rollback to a | B - | E | P - commit | B - | E | S", "08007, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a COMMIT behind an error and a savepoint", "Q begin | > C | > Z T | Q x | Q rollback to a | Q commit | > E 1", "ZE, 08007, ZE, 08007, ZI", "", "", ""},
	{"without a Sync", "P - insert | B - | E | H", "08007", "", "", ""},
	{"LISTEN", "Q listen a | > C | > Z I", "57P01", "", "it used LISTEN", ""},
	{"LISTEN, and something in doubt", "Q listen a | > C | > Z I | Q insert", "08007", "", "it used LISTEN", ""},
	{"LISTEN, and all is taken back", "Q listen a | > C | > Z I | Q discard all | > C | > Z I", "", "", "", ""},
	{"settings", "Q set a = 1 | > C | > Z I | Q set b = 2 | > C | > Z I | Q set a = 3 | > C | > Z I", "", "", "", "Q set b = 2, Q set a = 3"},
	{"settings of one application", "Q set app.tenant = 5 | > C | > Z I | Q set app.user = 6 | > C | > Z I", "", "", "", "Q set app.tenant = 5, Q set app.user = 6"},
	{"what later transactions are like", "Q set session characteristics as transaction isolation level serializable | > C | > Z I | Q set session characteristics as transaction read write | > C | > Z I",
		"", "", "", "Q set session characteristics as transaction isolation level serializable, Q set session characteristics as transaction read write"},
	{"a user that takes back another name", "Q set role a | > C | > Z I | Q reset session authorization | > C | > Z I", "", "", "", "Q set role a, Q reset session authorization"},
	{"a setting that was refused", "Q set a = 1 | > E 22023 | > Z I", "", "", "", ""},
	{"a setting that was committed", "Q begin | > C | > Z T | Q set a = 1 | > C | > Z T | Q commit | > C | > Z I", "", "", "", "Q set a = 1"},
	{"a setting that was rolled back", "Q begin | > C | > Z T | Q set a = 1 | > C | > Z T | Q rollback | > C | > Z I", "", "", "", ""},
	{"a setting in a transaction that had failed", "Q begin | > C | > Z T | Q set a = 1 | > C | > Z T | Q x | > E 1 | > Z E | Q commit | > C | > Z I", "", "", "", ""},
	{"a setting that may have been rolled back", "Q begin | > C | > Z T | Q set a = 1 | > C | > Z T | Q rollback to x | > C | > Z T | Q commit | > C | > Z I",
		"57P01", "", "it used a setting that may have been rolled back", ""},
	{"a setting that was committed before an error", "Q set a = 1; commit; select 1/0 | > C | > C | > E 22012 | > Z I", "57P01", "", "it used a setting that may have been rolled back", ""},
	{"DISCARD ALL before an error", "Q set role a | > C | > Z I | P - discard all | B - | E | P - x | S | > 1 | > 2 | > C | > E 42601 | > Z I",
		"57P01", "", "it used a setting that may have been rolled back", ""},
	{"a COMMIT before a query string that is rejected", "Q begin | > C | > Z T | Q set role a | > C | > Z T | P - commit | B - | E | P - x | S | > 1 | > 2 | > C | > E 42601 | > Z I",
		"57P01", "", "it used a setting that may have been rolled back", ""},
	{"DEALLOCATE before an error", "P a select 1 | S | > 1 | > Z I | Q deallocate a; select 1/0 | > C | > E 22012 | > Z I", "57P01", "", "it used DEALLOCATE in a pipeline", ""},
	{"DISCARD ALL before a transaction that is rolled back", "Q set role a | > C | > Z I | P - discard all | B - | E | P - begin | B - | E | S | > 1 | > 2 | > C | > 1 | > 2 | > C | > Z T | Q rollback | > C | > Z I",
		"57P01", "", "it used a setting that may have been rolled back", ""},
	{"a COMMIT before an error", "Q begin | > C | > Z T | Q set a = 1 | > C | > Z T | Q commit; select 1/0 | > C | > E 22012 | > Z I",
		"57P01", "", "it used a setting that may have been rolled back", ""},
	{"a setting that was rolled back in the same pipeline", "Q begin | > C | > Z T | P - set a = 1 | B - | E | P - rollback | B - | E | S | > 1 | > 2 | > C | > 1 | > 2 | > C | > Z I",
		"57P01", "", "it used a setting that may have been rolled back", ""},
	{"a setting in the pipeline of a BEGIN", "P - begin | B - | E | P - set a = 1 | B - | E | S | > 1 | > 2 | > C | > 1 | > 2 | > C | > Z T | Q commit | > C | > Z I", "", "", "", "Q set a = 1"},
	{"a name that is used again", "P a select 1 | S | > 1 | > Z I | C-S a | P a select 2 | S | > 3 | > 1 | > Z I", "", "", "", "P a select 2, S "},
	{"a name that is free again after a rollback", "P a select 1 | S | > 1 | > Z I | Q begin | > C | > Z T | Q deallocate a | > C | > Z T | Q rollback | > C | > Z I", "", "", "", ""},
	{"COPY with a Sync too many", "P - copy t from stdin | B - | E | S | > 1 | > 2 | > G | d x | c | S | > C | > Z I", "", "", "", "P copy t from stdin, S "},
	{"COPY without parameters", "Q copy t from stdin | > G | d x | c | > C | > Z I", "", "", "", ""},
	{"a COMMIT that was bound earlier", "Q begin | > C | > Z T | P - commit | B - | S | > 1 | > 2 | > Z T | E | S", "08007, ZI", "", "", "P commit, S "},
	{"rows that were asked for earlier", "Q begin | > C | > Z T | P - select | B - | S | > 1 | > 2 | > Z T | E | S", "40001, ZE", "", "", "Q BEGIN, P select, D Pthe_primary_has_ended, S "},
	{"prepared statements", "P a select 1 | P b select 2 | S | > 1 | > 1 | > Z I | C-S a | S | > 3 | > Z I", "", "", "", "P b select 2, S "},
	{"a BEGIN that was bound and not run", "P - begin | B - | H | > 1 | > 2", "", "", "", "P begin, S "},
	{"a statement is prepared, without a Sync yet", "P a select 1 | D | H", "", "P a select 1, D , H ", "", ""},
	{"a SET that was bound and not run", "P - set a = 1 | B - | S | > 1 | > 2 | > Z I", "", "", "", "P set a = 1, S "},
	{"a SET that was bound earlier", "Q begin | > C | > Z T | P - set a = 1 | B - | S | > 1 | > 2 | > Z T | E | S | > C | > Z T | Q commit | > C | > Z I", "", "", "", "Q set a = 1"},
	{"a statement without a name is to be run next", "P - select $1 | D | S | > 1 | > T | > Z I", "", "", "", "P select $1, S "},
	{"a statement without a name that another one has ended", "P - select $1 | D | S | > 1 | > T | > Z I | Q select 1 | > C | > Z I", "", "", "", ""},
	{"a statement of which the client knows that it is prepared", "P a insert | B a | E | S | > 1 | > 2 | > D", "08007, ZI", "", "", "P a insert, S "},
	{"LISTEN behind DISCARD ALL", "P - discard all | B - | E | P - listen a | B - | E | S | > 1 | > 2 | > C | > 1 | > 2 | > C | > Z I", "57P01", "", "it used LISTEN", ""},
	{"DISCARD ALL with the next statement behind it", "Q listen a | > C | > Z I | Q discard all | Q select 1 | > C | > Z I | > C | > Z I", "", "", "", ""},
	{"what DISCARD ALL leaves", "Q load 'a' | > C | > Z I | Q listen a | > C | > Z I | Q discard all | > C | > Z I", "57P01", "", "it used LOAD", ""},
	{"a notification without a tracked LISTEN", "Q select f() | > C | > Z I | > A", "57P01", "", "it used LISTEN", ""},
	{"a savepoint of the driver behind a BEGIN without a Sync", "P - begin | B - | E | Q savepoint a | P - insert | B - | E | S",
		"", "P begin, B , , Q savepoint a, P insert, B , , S ", "", ""},
	{"the same with a long statement", "P - begin | B - | E | Q savepoint a | P - insert " + strings.Repeat("x", maxRetryBytes) + " | B - | E | S", "40001, ZE", "", "",
		"Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a statement without a name behind a BEGIN, run after a while", "Q begin | > C | > Z T | P - select $1 | D | H | > 1 | > t | > T", "", "", "", "P select $1, S "},
	{"settings in one query string", "Q set a = 'b;c'; set d = 1 | > C | > C | > Z I", "", "", "", "Q set a = 'b;c', Q set d = 1"},
	{"a statement that was prepared, and is run after a while", "P a select $1 | D | H | > 1 | > t | > T", "", "", "", "P a select $1, S "},
	{"the same behind a BEGIN", "Q begin | > C | > Z T | P a select $1 | D | H | > 1 | > t | > T", "", "", "", "P a select $1, S , Q begin"},
	{"the same later in a transaction", "Q begin | > C | > Z T | Q insert | > C | > Z T | P a select $1 | D | H | > 1 | > t | > T", "", "", "", "P a select $1, S "},
	{"a setting whose COMMIT is in doubt", "Q begin | > C | > Z T | Q set role a | > C | > Z T | Q commit", "08007", "", "it used a setting that may have been rolled back", ""},
	{"a function that ends with END, in a transaction", "Q begin | > C | > Z T | Q insert | > C | > Z T | Q create function f() begin atomic select 1; end", "08007, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a setting without an answer", "Q set role a | > C | > Z I | Q set role b", "08007", "", "it used " + pinUncertainSetting, ""},
	{"a setting and its COMMIT without an answer", "P - begin | B - | E | P - set role a | B - | E | P - commit | B - | E | S", "08007", "", "it used " + pinUncertainSetting, ""},
	{"DISCARD ALL without an answer", "Q set role a | > C | > Z I | Q discard all", "", "Q discard all", "", "Q set role a"},
	{"Npgsql's DISCARD ALL before a transaction", "Q discard all | Q begin | P - insert | B - | E | S", "", "Q discard all, Q begin, P insert, B , , S ", "", ""},
	{"a query behind a message whose error would discard it", "D | Q select 1", "08007", "", "", ""},
	{"a COMMIT that is discarded behind its BEGIN", "P - begin | B - | E | B x | E | P - commit | B - | E | S | > 1 | > 2 | > C | > E 26000", "ZE", "", "",
		"Q BEGIN, P begin, D Pthe_primary_has_ended, S "},
	{"asyncpg's reset", "Q set a = 1 | > C | > Z I | Q " + asyncpgReset, "", "Q " + asyncpgReset, "", "Q set a = 1"},
	{"a reset and a write", "Q close all; insert", "08007, ZI", "", "", ""},
	{"DISCARD ALL before a write", "Q discard all | Q insert", "08007", "", "it used " + pinUncertainSetting, ""},
	{"a BEGIN in one query string with the first statement", "Q begin; update debit", "08007", "", "it used " + pinUnknownTxStatus, ""},
	{"the same, with an error", "Q begin; update debit | > C | > E 1", "57P01", "", "it used " + pinUnknownTxStatus, ""},
	{"a second transaction before the Sync", "P - begin | B - | E | P - commit | B - | E | P - begin | B - | E | P - update debit | B - | E | S", "08007", "", "it used " + pinUnknownTxStatus, ""},
	{"a BEGIN whose statement is replaced behind it", "P - begin | S | > 1 | > Z I | B - | E | P - insert | S | > 2 | > C | > 1 | > Z T | B - | E | S",
		"40001, ZE", "", "", "Q BEGIN, P insert, D Pthe_primary_has_ended, S "},
	{"a change of the store", "Q begin | > C | > Z T | Q select pgquorum.store_put('a', 'b')", "08007, ZE", "", "", "Q BEGIN, D Pthe_primary_has_ended, S "},
	{"a goodbye behind a statement", "Q select 1 | X | > C | > Z I", "", "", "the client has disconnected", ""},
	{"EXECUTE of what the protocol has prepared", "P a select pg_advisory_lock(1) | S | > 1 | > Z I | Q execute a | > C | > Z I", "57P01", "", "it used EXECUTE", ""},
	{"a statement that could not be prepared", "P a select 1 | P b x | S | > 1 | > E 1 | > Z I", "", "", "", "P a select 1, S "},
}

const asyncpgReset = "SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL;"

// TestServerLost: what a client gets when its server is lost, and what the new server gets first. Nothing that may have
// committed is retried, and no lost transaction ends with success.
func TestServerLost(t *testing.T) {
	for _, c := range serverLossCases {
		s := NewSession()
		play(s, c.script+thenShutdown)
		v := s.ServerLost()
		var restore []string
		if v.Over == "" {
			steps, _ := s.RestoreSteps()
			for _, b := range steps {
				restore = append(restore, summarize(b))
			}
		}
		if summarize(v.Tell) != c.toClient || summarize(v.Again) != c.again || v.Over != c.over || strings.Join(restore, ", ") != c.restore {
			t.Errorf("%s: the client gets %q, the next server %q and %q, over %q", c.name, summarize(v.Tell), restore, summarize(v.Again), v.Over)
		}
	}
}

// TestBeginIsAlwaysRetried: drivers do not roll a failed BEGIN back, so their session would stay in a failed transaction.
func TestBeginIsAlwaysRetried(t *testing.T) {
	for _, script := range []string{"Q begin", "P - begin | B - | E | S", "Q begin | > C | > Z T | Q insert | > C | > Z T | Q rollback", "Q discard all"} {
		s := NewSession()
		play(s, script)
		for loss := range 3 {
			if v := s.ServerLost(); v.Again == nil || len(v.Tell) > 0 {
				t.Errorf("%s, loss %d: the client gets %q", script, loss+1, summarize(v.Tell))
				break
			}
		}
	}
}

// TestRetryOnce: a statement is retried only once.
func TestRetryOnce(t *testing.T) {
	for _, script := range []string{"Q begin | > C | > Z T | Q crash", "P - begin | B - | E | P - crash | B - | E | S"} {
		s := NewSession()
		play(s, script+thenShutdown)
		first := s.ServerLost()
		play(s, thenShutdown)
		if second := s.ServerLost(); first.Again == nil || second.Again != nil || summarize(second.Tell) != "40001, ZE" {
			t.Errorf("%s: sent again as %q, then as %q; the client gets %q", script, summarize(first.Again), summarize(second.Again), summarize(second.Tell))
		}
	}
}

// TestTerminateWithoutSync: pgx gives up a batch like that. The server then exits without an answer, which is no failure.
func TestTerminateWithoutSync(t *testing.T) {
	for script, inDoubt := range map[string]bool{
		"P - insert into t values (1) | B - | E | X":     false,
		"P - select 1 | X":                               false,
		"P - insert into t values (1) | B - | E | S | X": true,
	} {
		s := NewSession()
		play(s, script)
		if v := s.ServerLost(); v.InDoubt() != inDoubt || !inDoubt && (v.Over == "" || v.Tell != nil) {
			t.Errorf("%s: %q", script, v)
		}
	}
}
