// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"context"
	"encoding/binary"
	"math"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// forgeAcknowledgement: a role with REPLICATION acknowledges all future WAL under a standby's name, and leaves. The primary
// notices that its commits no longer wait, and switches over (PROTOCOL 3.8).
func forgeAcknowledgement(tc *harness.Cluster) {
	before := tc.AwaitRedundancy()
	p := before.Primary
	_, err := tc.SQL(tc.Ctx, p, "create role forger login replication password 'x'")
	tc.Must(err)
	tc.ExecOnPrimary("pgquorum pause") // until the fault is proved
	tc.Eventually("commits do not wait", func(ctx context.Context) error {
		if err := acknowledgeEverything(ctx, tc, p); err != nil {
			return err
		}
		// Its WAL senders are stopped for this one commit, which would otherwise wait.
		_, err := tc.Exec(ctx, p, `pkill -STOP -f 'walsende[r] pgquorum' && timeout 2 psql -XqU postgres -c "select pg_logical_emit_message(true, 'test', '')"
			code=$?; pkill -CONT -f 'walsende[r] pgquorum'; exit $code`)
		return err
	})
	tc.Eventually("the status names it", func(ctx context.Context) error {
		out, _ := tc.Exec(ctx, p, "pgquorum status || true")
		return harness.ContainsAll(strings.Join(strings.Fields(out), " "), []string{"has forged an acknowledgement"})
	})
	tc.ExecOnPrimary("pgquorum resume")
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	_, err = tc.WaitEpoch(ctx, before.Epoch)
	tc.Must(err)
	tc.WaitOutput(p, "pgquorum history", "an acknowledgement was forged", 0)
	tc.WaitCountersNonZero(1, func(name string) bool { return name == "pgquorum_forged_acknowledgements_total" })
	tc.WaitSettled("the switchover has ended it")
}

func acknowledgeEverything(ctx context.Context, tc *harness.Cluster, primary string) error {
	row, err := tc.SQL(ctx, primary, "select application_name || ' ' || flush_lsn from pg_stat_replication where sync_state = 'quorum' limit 1")
	dsn, dsnErr := tc.NodeDSN(primary)
	tc.Must(dsnErr)
	cfg, dsnErr := pgx.ParseConfig(dsn)
	if tc.Must(dsnErr); err != nil {
		return err
	}
	name, from, _ := strings.Cut(row, " ")
	cfg.User, cfg.Password, cfg.RuntimeParams = "forger", "x", map[string]string{"replication": "database", "application_name": name}
	c, err := pgconn.ConnectConfig(ctx, &cfg.Config)
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	feedback := []byte{'r'}
	for range 3 { // written, flushed, applied
		feedback = binary.BigEndian.AppendUint64(feedback, math.MaxInt64)
	}
	feedback = append(feedback, make([]byte, 8)...)
	c.Frontend().Send(&pgproto3.Query{String: "START_REPLICATION PHYSICAL " + from})
	for range 10 { // it counts only once the WAL sender has caught up
		if err := c.Frontend().Flush(); err != nil {
			return err
		}
		if _, err := c.ReceiveMessage(ctx); err != nil {
			break // the node has terminated it
		}
		c.Frontend().Send(&pgproto3.CopyData{Data: append(feedback, 1)})
	}
	return nil
}
