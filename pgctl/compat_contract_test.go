// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/upgrade/indexcheck"
)

// TestContractTemporaryObjects: a session's temporary objects produce no findings.
func TestContractTemporaryObjects(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.sql(a, "CREATE ROLE app LOGIN")
	w.exec(w.connectAs(a, "app", "postgres", "options='-c synchronous_commit=local'"), `CREATE COLLATION pg_temp.mine (provider = icu, locale = 'en', version = '1.0');
		CREATE TEMP TABLE t (x text COLLATE pg_temp.mine PRIMARY KEY);
		CREATE FUNCTION pg_temp.f() RETURNS void LANGUAGE plpgsql AS 'BEGIN SET synchronous_commit = off; END'`)
	w.must(a.Apply(w.ctx, Settings{SyncCommit: "on"}))
	found, _, err := a.CompareVersions(w.ctx, indexcheck.Job{Epoch: 1}, func(string) {})
	if err != nil || len(found.Collations)+len(found.Lowered) > 0 {
		t.Errorf("%+v, %+v, %v", found.Collations, found.Lowered, err)
	}
}
