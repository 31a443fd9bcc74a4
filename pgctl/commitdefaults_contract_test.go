// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"fmt"
	"testing"
)

// TestContractCommitDefaults: local and remote_write of roles and databases become on, and come back unless the user has
// chosen since (PROTOCOL 3.7.d).
func TestContractCommitDefaults(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.must(a.OpenGate(w.ctx))
	w.sql(a, `CREATE ROLE u LOGIN SUPERUSER; CREATE ROLE careless; CREATE ROLE careful; CREATE ROLE fickle;
		ALTER ROLE u SET work_mem = '5MB'; ALTER ROLE u SET synchronous_commit = 'Local'; ALTER ROLE u SET jit = off;
		ALTER ROLE careless SET synchronous_commit = off; ALTER ROLE careful SET synchronous_commit = 'ON';
		ALTER ROLE fickle IN DATABASE postgres SET synchronous_commit = local;
		ALTER DATABASE postgres SET synchronous_commit = remote_write; ALTER ROLE ALL SET synchronous_commit = local`)
	defaults := CommitDefaultsOf(a.Postgres)
	raise := func(want bool) {
		t.Helper()
		if changed, err := defaults.Raise(w.ctx); err != nil || changed != want {
			t.Fatalf("changed: %t, %v", changed, err)
		}
	}
	expect := func(want string) {
		t.Helper()
		got := fmt.Sprint(w.sql(a, `SELECT replace(array_to_string(setconfig, ','), 'synchronous_commit=', '') FROM pg_db_role_setting
			WHERE setconfig::text ~ 'synchronous_commit' AND setrole::regrole::text !~ '^pgquorum' ORDER BY setrole, setdatabase`))
		if got != want {
			t.Errorf("the settings are %s, want %s", got, want)
		}
	}

	user := w.connectAs(a, "u", "postgres", "options='-c synchronous_commit=local'")
	w.exec(user, "BEGIN; ALTER ROLE u SET jit = on")
	raise(false) // the user's transaction is neither failed nor waited for
	w.exec(user, "COMMIT")
	raise(true)
	raise(false)
	expect("[[oN] [tRUE] [work_mem=5MB,oN,jit=on] [off] [ON] [oN]]")
	for _, role := range []string{"u", "postgres"} {
		shown, err := w.connectAs(a, role, "postgres", "").Exec(w.ctx, "SHOW synchronous_commit").ReadAll()
		if err != nil || string(shown[0].Rows[0][0]) != "on" {
			t.Errorf("a new session of %s: %v, %v", role, shown, err)
		}
	}

	w.sql(a, "ALTER ROLE fickle IN DATABASE postgres SET synchronous_commit = on")
	w.must(defaults.Restore(w.ctx))
	expect("[[local] [remote_write] [work_mem=5MB,local,jit=on] [off] [ON] [on]]")
}
