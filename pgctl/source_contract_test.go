// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import "testing"

// TestContractOwnerAndSource: what the owner of database postgres has set does not reach the sessions of pg_rewind and
// psql, which log in in the same way (PROTOCOL 12.6).
func TestContractOwnerAndSource(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.sql(a, "CREATE ROLE app LOGIN; ALTER DATABASE postgres OWNER TO app")
	w.exec(w.connectAs(a, "app", "postgres", ""), ownerNuisanceSQL+"; ALTER DATABASE postgres SET client_encoding = 'LATIN2'")
	env, err := a.sourceEnv(a.source(), "test")
	w.must(err)
	const ask = "SELECT concat_ws('|', current_setting('search_path'), current_setting('statement_timeout'), current_setting('client_encoding'))"
	const want = "pg_catalog,pg_temp|0|SQL_ASCII"
	if got, err := a.querySource(w.ctx, mainDB, env, ask); err != nil || got != want+"\n" {
		t.Errorf("on the source: %q, %v", got, err)
	}
	if got, err := a.execFresh(w.ctx, "test", ask); err != nil || got[0][0] != want {
		t.Errorf("in our own session: %q, %v", got, err)
	}
}
