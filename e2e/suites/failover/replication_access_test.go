// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestReplicationAccess: members can always replicate, and nobody else can acknowledge a commit. Failover is manual, so that
// a primary without standbys stays.
func TestReplicationAccess(t *testing.T) {
	needs.Declare(t, needs.Long)
	shared := harness.Share(t, manualFailover())
	shared.Run("settings that keep the other nodes out", blockingSettings)
	shared.Run("a non-member acknowledges commits", impersonateStandby)
	shared.Run("an acknowledgement is forged", forgeAcknowledgement)
	shared.Finish()
}

// unauthenticatedClients is their number for each node: more than max_wal_senders.
const unauthenticatedClients = 20

// exhaustWALSenders: unauthenticated clients open replication connections as our role, and stall. A failover must still
// work, including the standby's attach and the old primary's return.
func exhaustWALSenders(tc *harness.Cluster) {
	ctx, leave := context.WithCancel(tc.Ctx)
	defer leave()
	for _, node := range tc.Nodes() {
		dsn, err := tc.NodeDSN(node)
		tc.Must(err)
		cfg, err := pgx.ParseConfig(dsn)
		tc.Must(err)
		var answered atomic.Int32
		for range unauthenticatedClients {
			go holdWALSender(ctx, net.JoinHostPort(cfg.Host, strconv.Itoa(int(cfg.Port))), &answered)
		}
		limit, cancel := tc.WithTimeout(harness.HangTimeout)
		tc.Must(docker.Wait(limit, node+" to answer all unauthenticated clients", func(context.Context) error {
			if n := answered.Load(); n < unauthenticatedClients {
				return fmt.Errorf("%d of %d", n, unauthenticatedClients)
			}
			return nil
		}))
		cancel()
	}
	tc.RunFault(harness.KillPrimary)
}

// holdWALSender reconnects after a random delay: the test exhausts WAL senders, not the CPU.
func holdWALSender(ctx context.Context, address string, answered *atomic.Int32) {
	for ctx.Err() == nil {
		if requestWALSender(ctx, address, func() { answered.Add(1) }) != nil {
			select {
			case <-ctx.Done():
			case <-time.After(rand.N(10 * time.Second)):
			}
		}
	}
}

// requestWALSender sends a replication startup packet over TLS, then stalls. It returns when the connection ends.
func requestWALSender(ctx context.Context, address string, answered func()) error {
	raw, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	defer raw.Close()
	output := make([]byte, 1)
	_, err = raw.Write(binary.BigEndian.AppendUint32([]byte{0, 0, 0, 8}, 80877103)) // SSLRequest
	if _, e := io.ReadFull(raw, output); err != nil || e != nil || output[0] != 'S' {
		return fmt.Errorf("ask for TLS: answer %q, %w", output, errors.Join(err, e))
	}
	c := tls.Client(raw, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // an unauthenticated client does not verify
	text := "\x00\x03\x00\x00user\x00pgquorum\x00replication\x00true\x00\x00"
	if _, err := c.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(text)+4)), text...)); err != nil {
		return err
	}
	if _, err := io.ReadFull(c, output); err != nil {
		return err
	}
	answered()
	_, err = io.Copy(io.Discard, c)
	return errors.Join(io.EOF, err)
}

// impersonateStandby: a role with REPLICATION uses a standby's application_name, and would acknowledge commits that no
// member has.
func impersonateStandby(tc *harness.Cluster) {
	p := tc.AwaitRedundancy().Primary
	_, err := tc.SQL(tc.Ctx, p, "create role cdc login replication")
	tc.Must(err)
	name, err := tc.SQL(tc.Ctx, p, "select application_name from pg_stat_replication where sync_state = 'quorum' limit 1")
	tc.Must(err)
	began := time.Now()
	out, err := tc.Exec(tc.Ctx, p, "mkdir /tmp/wal && PGAPPNAME="+name+" timeout 60 pg_receivewal -U cdc --synchronous --no-loop -D /tmp/wal 2>&1; echo code $?")
	tc.Must(err)
	harness.ReportTime(tc.T, "impostor-terminated", time.Since(began))
	if err := harness.ContainsAll(out, []string{"terminating connection due to administrator command", "code 1"}); err != nil {
		tc.T.Errorf("it was not terminated: %v", err)
	}
	tc.Must(docker.Wait(harness.Deadline(tc.T, harness.HangTimeout), "the log line", func(ctx context.Context) error { // once or twice
		if !strings.Contains(tc.Logs(ctx), "terminating a wal sender: it acknowledges commits under the name of a member") {
			return errors.New("it does not")
		}
		return nil
	}))
	tc.AwaitRedundancy()
}

// blockingSettings: a standby whose settings would block replication from it streams like any other. The status must
// warn before it is promoted (PROTOCOL 12.2.d).
func blockingSettings(tc *harness.Cluster) {
	p := tc.PrimaryNode()
	s := tc.Standbys(p)[0]
	alter := func(how string) {
		_, err := tc.SQL(tc.Ctx, s, "alter system "+how)
		tc.Must(err)
	}
	alter("set ssl = off")
	tc.WaitOutput(p, "pgquorum status | cat", "the setting ssl = off keeps the other nodes from connecting to this Postgres", 0)
	alter("set ssl = on") // without a certificate of the user's
	alter("set listen_addresses = 'localhost'")
	tc.WaitOutput(p, "pgquorum status | cat", "the setting listen_addresses = 'localhost' keeps", 0)
	tc.WaitOutput(p, "pgquorum status | cat", "redundant no", 0)
	tc.WaitOutput(p, "pgquorum switchover "+s, "other nodes could not follow it", 1)
	alter("reset listen_addresses")
	tc.AwaitRedundancy()
	_, err := docker.Command(tc.Ctx, "restart", tc.ContainerOf(s).ID)
	tc.Must(err)
	tc.WaitOutput(s, `psql -U postgres -Atc 'show ssl_cert_file'`, "/pg/server.crt", 0)
	alter("reset ssl")
	tc.AwaitRedundancy()
}
