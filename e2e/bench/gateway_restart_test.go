// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/stats"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// TestBenchGatewayRestart compares the write outage of a gateway's restart with that of a killed primary. While the container has
// no network, a SYN is lost, and a client without a dial timeout waits a second for its retransmission.
func TestBenchGatewayRestart(t *testing.T) {
	tc := harness.StartIdleCluster(t, harness.Options{Env: map[string]string{"PGQUORUM_LOG_LEVEL": "info"}})
	tc.RestartGatewayOn(harness.Image())
	published, err := tc.Address()
	tc.Must(err)
	gateway := tc.ContainerOf(stack.Gateway)
	ip, err := gateway.IP(tc.Ctx)
	tc.Must(err)
	restart := harness.Fault{Name: "restart", Expect: harness.SamePrimary, Inject: func(ctx context.Context, tc *harness.Cluster) (harness.HealFunc, error) {
		_, err := tc.Compose(ctx, "restart", "--no-deps", stack.Gateway)
		return nil, err
	}}
	timeouts := []time.Duration{0, 50 * time.Millisecond}
	var writers []*ledger.Ledger
	for _, timeout := range timeouts {
		dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
			return (&net.Dialer{Timeout: timeout}).DialContext(ctx, network, net.JoinHostPort(ip, "5432"))
		}
		tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: published, Writers: 8, Lookup: net.DefaultResolver.LookupHost, Dial: dial})
		tc.Must(err)
		writers = append(writers, tc.Ledger)
		defer tc.Ledger.Stop()
	}
	var outages [2][2][]float64 // by writer and fault
	for range harness.Rounds(t, 5) {
		for f, fault := range []harness.Fault{restart, harness.KillInit} {
			began := time.Now()
			tc.RunFault(fault)
			for w, l := range writers {
				tc.Must(l.WaitAck(tc.Ctx))
				d, _ := l.Snapshot().Since(began).Outage()
				outages[w][f] = append(outages[w][f], d.Seconds())
			}
		}
	}
	for w, o := range outages {
		t.Logf("dial timeout %v: restart %.2f s, failover %.2f s, ratio %.2f", timeouts[w], stats.Median(o[0]), stats.Median(o[1]), stats.Median(o[0])/stats.Median(o[1]))
	}
	shell := shellRestart(tc)
	t.Logf("a container with only a shell: restart %.2f s, ratio to a failover %.2f", shell, shell/stats.Median(outages[1][1]))
}

// shellRestart is Docker's own part of a restart: the median time without a process, in a container with a gateway's network and ports.
func shellRestart(tc *harness.Cluster) float64 {
	c := harness.StartContainer(tc.T, docker.Options{
		Flags: []string{"--network", tc.Project() + "_default", "-p", "127.0.0.1::5432", "-p", "127.0.0.1::5433", "--entrypoint", "bash"},
		Args:  []string{"-c", `trap 'echo $EPOCHREALTIME; exit' INT; echo $EPOCHREALTIME up; sleep infinity & wait`},
	})
	var gaps []float64
	harness.WaitLog(tc.T, c, "up", 1)
	for i := range harness.Rounds(tc.T, 5) {
		_, err := docker.Command(tc.Ctx, "restart", c.ID)
		tc.Must(err)
		harness.WaitLog(tc.T, c, "up", i+2)
		var stopped, started float64
		_, err = fmt.Sscan(strings.Split(harness.Logs(tc.T, c), "up")[i+1], &stopped, &started)
		tc.Must(err)
		gaps = append(gaps, started-stopped)
	}
	return stats.Median(gaps)
}
