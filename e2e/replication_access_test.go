// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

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
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// unauthenticatedClients is their number for each node: more than max_wal_senders.
const unauthenticatedClients = 20

// exhaustWALSenders: unauthenticated clients open replication connections as our role, and stall. A failover must still
// work, including the standby's attach and the old primary's return.
func exhaustWALSenders(tc *testCluster) {
	ctx, leave := context.WithCancel(tc.ctx)
	defer leave()
	for _, node := range tc.Nodes() {
		dsn, err := tc.NodeDSN(node)
		tc.must(err)
		cfg, err := pgx.ParseConfig(dsn)
		tc.must(err)
		var answered atomic.Int32
		for range unauthenticatedClients {
			go holdWALSender(ctx, net.JoinHostPort(cfg.Host, strconv.Itoa(int(cfg.Port))), &answered)
		}
		limit, cancel := tc.withTimeout(20 * time.Second)
		tc.must(docker.Wait(limit, node+" to answer all unauthenticated clients", func(context.Context) error {
			if n := answered.Load(); n < unauthenticatedClients {
				return fmt.Errorf("%d of %d", n, unauthenticatedClients)
			}
			return nil
		}))
		cancel()
	}
	tc.runFault(killPrimary)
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
func impersonateStandby(tc *testCluster) {
	p := tc.waitRedundant(time.Minute).Primary
	_, err := tc.sql(tc.ctx, p, "create role cdc login replication")
	tc.must(err)
	name, err := tc.sql(tc.ctx, p, "select application_name from pg_stat_replication where sync_state = 'quorum' limit 1")
	tc.must(err)
	out, err := tc.exec(tc.ctx, p, "mkdir /tmp/wal && PGAPPNAME="+name+" timeout 2 pg_receivewal -U cdc --synchronous --no-loop -D /tmp/wal 2>&1; echo code $?")
	tc.must(err)
	if err := containsAll(out, []string{"terminating connection due to administrator command", "code 1"}); err != nil {
		tc.t.Errorf("it is there after 2 s: %v", err)
	}
	tc.must(docker.Wait(deadline(tc.t, 30*time.Second), "the log line", func(ctx context.Context) error { // once or twice
		if !strings.Contains(tc.Logs(ctx), "terminating a wal sender: it acknowledges commits under the name of a member") {
			return errors.New("it does not")
		}
		return nil
	}))
	tc.waitRedundant(time.Minute)
}
