// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// tenantTablesSQL makes tables with defaults and constraints. Partitioned ones have no files, and are quick to make.
const tenantTablesSQL = `do $$ begin for i in %d..%d loop
	execute 'create table t' || i || $t$ (id uuid primary key default gen_random_uuid(), made timestamptz default now(),
		state text default 'new' check (state in ('new', 'paid')), n int default 0 check (n >= 0)) partition by hash (id)$t$;
	if mod(i, 200) = 0 then commit; end if;
end loop; end $$`

// TestBenchCatalog compares the longest wait of SELECT 1 on ports 5432 and 5434, at the same time, in a database with
// PGQ_BENCH_TABLES tables. That time includes the gateway's first reading of those tables.
func TestBenchCatalog(t *testing.T) {
	tc := harness.StartIdleCluster(t, harness.Options{Minutes: 30, Env: map[string]string{"PGQUORUM_LOG_LEVEL": "info"}})
	tc.RestartGatewayOn(harness.Image())
	ip, err := tc.ContainerOf(stack.Gateway).IP(tc.Ctx)
	tc.Must(err)
	password, err := tc.Password()
	tc.Must(err)
	var conns [2]*pgx.Conn
	for i, port := range []string{"5434", "5432"} {
		config, err := pgx.ParseConfig("postgres://postgres@" + net.JoinHostPort(ip, port))
		tc.Must(err)
		config.Password = password
		conns[i], err = pgx.ConnectConfig(tc.Ctx, config)
		tc.Must(err)
		defer conns[i].Close(tc.Ctx)
	}
	table, made, queries := "|Tables|Port 5434, ms|Port 5432, ms|Ratio|\n|---|---|---|---|\n", 0, 100*harness.Rounds(t, 30)
	for size := range strings.FieldsSeq(cmp.Or(os.Getenv("PGQ_BENCH_TABLES"), unlessShort("1000 10000", "10"))) {
		tables, err := strconv.Atoi(size)
		tc.Must(err)
		for _, sql := range []string{fmt.Sprintf(tenantTablesSQL, made+1, tables), "analyze pg_class, pg_depend, pg_attrdef, pg_constraint, pg_type"} {
			_, err = conns[0].Exec(tc.Ctx, sql)
			tc.Must(err)
		}
		made = tables
		var longest [2]float64
		var clients sync.WaitGroup
		for i, conn := range conns {
			clients.Go(func() { longest[i] = longestWait(t, conn, queries).Seconds() * 1000 })
		}
		clients.Wait()
		table += fmt.Sprintf("|%d|%.1f|%.1f|%.2f|\n", tables, longest[0], longest[1], longest[1]/longest[0])
	}
	t.Logf("\n%s", table)
}

// longestWait sends 100 queries a second. The first one does not count: its backend has to catch up with the new tables.
func longestWait(t *testing.T, conn *pgx.Conn, queries int) time.Duration {
	waits, pace := make([]time.Duration, queries), time.Tick(10*time.Millisecond)
	for i := range waits {
		<-pace
		began := time.Now()
		if _, err := conn.Exec(t.Context(), "select 1"); err != nil {
			t.Error(err)
			break
		}
		waits[i] = time.Since(began)
	}
	return slices.Max(waits[1:])
}
