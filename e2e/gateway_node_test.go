// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// nodeGateway turns the gateway of every node on.
func nodeGateway() map[string]string {
	return map[string]string{"PGQUORUM_GATEWAY_PORT": "6432"}
}

// enter connects from one node's container to a port of another one's gateway, and returns what a statement answers.
func (w *world) enter(ctx context.Context, from, node, port, statement string) (string, error) {
	w.t.Helper()
	secret, err := w.Password()
	w.must(err)
	return w.exec(ctx, from, fmt.Sprintf("PGPASSWORD=%s psql -XAtqw -v ON_ERROR_STOP=1 'host=%s port=%s user=postgres connect_timeout=20' -c %q", secret, node, port, statement))
}

// gatewayPID is the process of a node's gateway, in its container.
func (w *world) gatewayPID(node string) string {
	w.t.Helper()
	pid, err := w.exec(w.ctx, node, "for p in /proc/[0-9]*; do tr '\\0' ' ' <$p/cmdline 2>/dev/null | grep -q '^pgquorum gateway' && basename $p; done; true")
	w.must(err)
	return pid
}

// TestGatewayOfNode: every node is an entry that leads to the primary, and stays one when its process is killed, when its own Postgres
// is fenced, and when the primary dies.
func TestGatewayOfNode(t *testing.T) {
	w := quietWorld(t, setup{project: "pgq-nodegateway", port: 25531, env: nodeGateway()})
	primary := w.primary()
	for _, n := range w.Nodes() {
		for port, standby := range map[string]string{"6432": "f", "6433": "t"} {
			got, err := w.enter(w.ctx, n, n, port, "select pg_is_in_recovery()")
			if err != nil || got != standby {
				t.Errorf("port %s of %s leads to a standby: %s, want %s (%v)", port, n, got, standby, err)
			}
		}
		// The image's pg_hba.conf trusts loopback addresses.
		if got, err := w.exec(w.ctx, n, "psql -XAtqw 'host="+n+" port=6432 user=postgres connect_timeout=20' -c 'select inet_client_addr()'"); err == nil {
			t.Errorf("%s: without a password a client is in, from %s", n, got)
		}
	}
	pid := w.gatewayPID(primary)
	for _, file := range []string{"environ", "fd/3", "mem"} {
		if _, err := w.sql(w.ctx, primary, fmt.Sprintf("select pg_read_binary_file('/proc/%s/%s', 0, 9)", pid, file)); err == nil {
			t.Errorf("%s of the gateway's process can be read from SQL", file)
		}
	}
	if _, err := w.exec(w.ctx, primary, "kill -9 "+pid); err != nil {
		t.Error(err)
	}
	if _, err := w.enter(w.ctx, w.other(primary), primary, "6432", "select 1"); err != nil {
		t.Errorf("after the gateway's process was killed: %v", err)
	}
	if next := w.gatewayPID(primary); next == pid || next == "" {
		t.Errorf("the gateway's process is %q, and was %q", next, pid)
	}

	before, err := w.AnyStatus(w.ctx)
	w.must(err)
	ctx, cancel := w.limit(30 * time.Second)
	defer cancel()
	secret, err := w.Password()
	w.must(err)
	var newcomers sync.WaitGroup // they come all the time, so that some have to wait, however short the failover is
	for _, n := range w.standbys(primary) {
		newcomers.Go(func() {
			_, _ = w.exec(ctx, n, fmt.Sprintf("for i in $(seq 100); do PGPASSWORD=%s psql -XAtqw 'host=%s port=6432 user=postgres connect_timeout=20' -c 'select 1'; done", secret, n))
		})
	}
	w.must(w.container(primary).KillInit(w.ctx))
	for _, n := range w.standbys(primary) { // at once: they wait for the next primary
		if got, err := w.enter(ctx, n, n, "6432", "select pg_is_in_recovery()"); err != nil || got != "f" {
			t.Errorf("%s, after the primary was killed: %q %v", n, got, err)
		}
	}
	_, err = w.waitEpoch(ctx, before.Epoch)
	w.must(err)
	newcomers.Wait()
	w.redundant(60 * time.Second)

	w.trustNeighbours()
	w.counted(3, func(name string) bool { return strings.HasPrefix(name, "pgquorum_gateway_") })

	leaving := w.other(w.primary())
	if code, err := w.container(leaving).Stop(w.ctx, 20*time.Second); err != nil || code != 0 {
		t.Errorf("%s ends with code %d (%v)", leaving, code, err)
	}
	if log := w.Logs(w.ctx); strings.Contains(log, "a client was not let in") {
		t.Error("a gateway accepts on a port that was closed")
	}
}

// trustNeighbours has Postgres let the addresses of its own network in without a password. Gateways are among them, so they must lead
// nobody there.
func (w *world) trustNeighbours() {
	w.t.Helper()
	const line = "host all all samenet trust"
	for _, n := range w.Nodes() {
		_, err := w.exec(w.ctx, n, "sed -i '1i "+line+"' $PGDATA/pg_hba.conf")
		w.must(err)
	}
	from, primary := w.other(w.primary()), w.primary()
	ctx, cancel := w.limit(30 * time.Second)
	defer cancel()
	bare := func(port string) error {
		_, err := w.exec(ctx, from, "psql -XAtqw 'host="+primary+" port="+port+" user=postgres connect_timeout=20' -c 'select 1'")
		return err
	}
	w.must(docker.Wait(ctx, "postgres to let its neighbours in", func(context.Context) error { return bare("5432") }))
	if err := bare("6432"); err == nil || !strings.Contains(err.Error(), "found no server") {
		w.t.Errorf("through a gateway whose address is trusted: %v", err)
	}
	if log := w.Logs(w.ctx); !strings.Contains(log, "a node shuts this gateway out") || !strings.Contains(log, "not everybody: "+line) {
		w.t.Error("the gateways do not say why they lead nobody anywhere")
	}
	for _, n := range w.Nodes() {
		_, err := w.exec(w.ctx, n, "sed -i 1d $PGDATA/pg_hba.conf")
		w.must(err)
	}
	w.must(docker.Wait(ctx, "the gateways to lead to the primary again", func(context.Context) error {
		_, err := w.enter(ctx, from, primary, "6432", "select 1")
		return err
	}))
}
