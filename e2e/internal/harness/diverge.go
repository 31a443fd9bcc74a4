// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// Rules of the reconcile table by which a node rejoins.
const (
	RewindRule = "rule=R550"
	CloneRule  = "rule=R520"
)

// Diverge writes WAL on the primary that no standby receives, and verifies that. It returns the first segment that the
// primary needs to start.
func (tc *Cluster) Diverge(ctx context.Context, p string) (string, error) {
	end, segment, err := tc.WriteCutOff(ctx, p)
	if err != nil {
		return "", err
	}
	for _, n := range tc.Standbys(p) {
		if has, err := tc.SQL(ctx, n, "select pg_last_wal_receive_lsn() >= '"+end+"'"); err != nil || has != "f" {
			return "", errors.Join(err, fmt.Errorf("%s has the WAL up to %s: %s", n, end, has))
		}
	}
	return segment, nil
}

// WriteCutOff is Diverge without the verification. It also returns the end of the WAL.
func (tc *Cluster) WriteCutOff(ctx context.Context, p string) (end, segment string, err error) {
	if _, err := tc.SQL(ctx, p, "create table if not exists stock (id int, what text)"); err != nil {
		return "", "", err
	}
	if _, err := tc.Partition(ctx, p, PostgresPort, RaftPort, tc.Standbys(p)...); err != nil { // ends with the container
		return "", "", err
	}
	// In one command: after 10 s without progress another node takes over, and Postgres is killed.
	output, err := tc.Exec(ctx, p, `psql -XAtqU postgres -v ON_ERROR_STOP=1 -c "set synchronous_commit = local; create table unconfirmed as select generate_series(1, 1000)" \
		-c "select pg_switch_wal()" -c checkpoint \
		-c "set synchronous_commit = local; insert into unconfirmed values (0); insert into stock select i, 'lost' from generate_series(1, 7) i" \
		-c "select pg_current_wal_flush_lsn(), pg_walfile_name(redo_lsn) from pg_control_checkpoint()"`)
	if err != nil {
		return "", "", err
	}
	end, segment, _ = strings.Cut(output[strings.LastIndex(output, "\n")+1:], "|")
	return end, segment, nil
}
