// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	local "github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// clientsPerNode is how many clients of the store each node has: far more than it serves at a time.
const clientsPerNode = 32

// TestBenchStore prints the key-value store's throughput, and how a flood of puts affects the remaining lease and the
// write outage after a kill of the primary.
func TestBenchStore(t *testing.T) {
	rounds := harness.Rounds(t, 5)
	tc := harness.StartCluster(t, harness.Options{})
	tc.Ledger.Stop()
	small, large := strings.Repeat("x", 100), strings.Repeat("x", 16<<10)
	for _, x := range []struct{ what, method, query, value string }{
		{"puts of 100 bytes", http.MethodPut, "", small},
		{"puts of 16 kB", http.MethodPut, "", large},
		{"linearizable gets", http.MethodGet, "&linearizable=1", ""},
		{"gets", http.MethodGet, "", ""},
	} {
		stop := flood(tc, x.method, x.query, x.value)
		<-time.After(5 * time.Second) // the measured time itself, not a wait for something
		t.Logf("%s: %s", x.what, stop())
	}
	for _, flooded := range []string{"", small, large} {
		stop := func() string { return "no flood" }
		if flooded != "" {
			stop = flood(tc, http.MethodPut, "", flooded)
		}
		lease := sampleLease(tc, 5*time.Second)
		var outages []time.Duration
		for range rounds {
			s, err := measureFault(tc, harness.KillPrimary)
			tc.Must(err)
			outages = append(outages, s.libpq)
		}
		slices.Sort(outages)
		t.Logf("puts of %d bytes: %s; lease left: median %d ms, least %d ms; outages %v", len(flooded), stop(), lease[len(lease)/2], lease[0], outages)
	}
	for _, n := range tc.Nodes() {
		state, err := tc.ContainerOf(n).State(tc.Ctx)
		tc.Must(err)
		rss, _, _, err := harness.ReadProcessUsage(strconv.Itoa(state.Pid))
		tc.Must(err)
		t.Logf("%s: PID 1 has %d kB afterwards", n, rss)
	}
}

// socket is a client of a node's local socket.
func socket(tc *harness.Cluster, node string) (*http.Client, error) {
	c, err := tc.Container(tc.Ctx, node)
	if err != nil {
		return nil, err
	}
	state, err := c.State(tc.Ctx)
	path := fmt.Sprintf("/proc/%d/root/run/pgquorum/%s", state.Pid, local.SocketName)
	return &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
		MaxIdleConnsPerHost: clientsPerNode,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", path)
		},
	}}, err
}

// flood starts many clients on each node, which return when a dead node does. stop ends them and returns the
// throughput.
func flood(tc *harness.Cluster, method, query, value string) (stop func() string) {
	tc.T.Helper()
	ctx, cancel := context.WithCancel(tc.Ctx)
	var all sync.WaitGroup
	var done, refused atomic.Int64
	for _, node := range tc.Nodes() {
		first, err := socket(tc, node)
		tc.Must(err)
		all.Go(func() {
			for c := first; ctx.Err() == nil; {
				if c != nil {
					runStoreClients(ctx, tc, c, method, query, value, &done, &refused)
				}
				select {
				case <-ctx.Done():
				case <-time.After(time.Second): // asking Docker costs more CPU than the flood
				}
				c, _ = socket(tc, node)
			}
		})
	}
	began := time.Now()
	return func() string {
		took := time.Since(began)
		cancel()
		all.Wait()
		return fmt.Sprintf("%.0f a second, %d refused or in doubt", float64(done.Load())/took.Seconds(), refused.Load())
	}
}

// runStoreClients runs the clients of one node until ctx or the node ends.
func runStoreClients(ctx context.Context, tc *harness.Cluster, c *http.Client, method, query, value string, done, refused *atomic.Int64) {
	var all sync.WaitGroup
	for i := range clientsPerNode {
		all.Go(func() {
			for {
				req, err := http.NewRequestWithContext(ctx, method, fmt.Sprintf("http://node%s?key=%d%s", local.PathStore, i, query), strings.NewReader(value))
				if err != nil {
					return
				}
				res, err := c.Do(req)
				if err != nil {
					return
				}
				_, _ = io.Copy(io.Discard, res.Body)
				_ = res.Body.Close()
				if res.StatusCode == http.StatusOK {
					done.Add(1)
				} else {
					refused.Add(1)
				}
			}
		})
	}
	all.Wait()
}

// sampleLease samples the primary's remaining lease for d, and returns the sorted values in ms.
func sampleLease(tc *harness.Cluster, d time.Duration) []int64 {
	tc.T.Helper()
	c, err := socket(tc, tc.PrimaryNode())
	tc.Must(err)
	left := []int64{}
	for began := time.Now(); time.Since(began) < d; {
		res, err := c.Get("http://node" + local.PathStatus)
		tc.Must(err)
		var doc local.Doc
		tc.Must(json.NewDecoder(res.Body).Decode(&doc))
		_ = res.Body.Close()
		for _, m := range doc.Members {
			if m.Name == doc.Primary {
				left = append(left, m.LeaseMS)
			}
		}
		<-time.After(10 * time.Millisecond) // between samples
	}
	slices.Sort(left)
	return left
}
