// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// TestContractCounters: the ANALYZE after a promotion chooses tables and gives way as autovacuum does.
func TestContractCounters(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.alterSystem(a, "autovacuum_naptime = '1d'")
	w.alterSystem(a, "autovacuum = on")
	w.sql(a, `SELECT pg_reload_conf(); CREATE TABLE "odd; name" AS SELECT generate_series(1, 40000) i; CREATE TABLE small AS SELECT 1;
		CREATE TABLE exempt WITH (autovacuum_enabled = off) AS TABLE "odd; name"; CREATE TABLE slow AS TABLE exempt;
		CREATE FUNCTION hang(i int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
			$$BEGIN IF current_setting('application_name') = 'pgquorum_analyze' THEN PERFORM pg_sleep(3600); END IF; RETURN i; END$$;
		CREATE INDEX hangs ON slow (hang(i))`)
	_, counters := WarmupOf(a.Postgres)
	since, ended := time.Now(), make(chan error, 1)
	go func() {
		_, err := counters.Rebuild(w.ctx, since)
		ended <- err
	}()
	w.waitFor("ANALYZE hangs", func() bool { return len(w.sql(a, "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'")) == 1 })
	w.sql(a, "DROP INDEX hangs")
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "57014") {
		t.Fatalf("a cancelled pass ends with %v", err)
	}
	w.waitFor("a pass is complete", func() bool { // before Postgres 15, the counters lag
		_, err := counters.Rebuild(w.ctx, since)
		return err == nil
	})
	if got := fmt.Sprint(w.sql(a, "SELECT relname FROM pg_stat_user_tables WHERE analyze_count > 0 ORDER BY 1")); got != "[[odd; name] [slow]]" {
		t.Error(got)
	}
	if n, err := counters.Rebuild(w.ctx, since); n != 0 || err != nil {
		t.Errorf("another pass analyzes %d tables: %v", n, err)
	}
}
