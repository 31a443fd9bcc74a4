// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package e2e

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/certs"
	"github.com/pgquorum/pgquorum/e2e/docker"
)

// startNodeAndGateway starts a cluster of one node, which commits as plain Postgres does, and a gateway to it.
func (b *gatewayBench) startNodeAndGateway() (where string, node, gateway docker.Container) {
	b.t.Helper()
	where = newNetwork(b.t)
	node = startServer(b.t, docker.Options{
		Env:   []string{"PGQUORUM_PEERS=pg1", "PGQUORUM_SECRET=" + rand.Text() + rand.Text(), "PGQUORUM_GATEWAY_KEY=" + b.key},
		Flags: []string{"--network", where, "-h", "pg1", "--network-alias", "pg1", "--shm-size", "256m", "-v", newVolume(b.t) + ":/var/lib/postgresql"},
		Args:  append([]string{"postgres"}, sameSettings...),
	})
	return where, node, b.startGateway(where, "pg1")
}

// workloads are arguments of pgbench, by name.
var workloads = []struct{ name, args string }{
	{"select", "-S -M simple"},
	{"select, prepared", "-S -M prepared"},
	{"tpcb", "-M simple"},
	{"insert", "-M simple -f /pools/insert.sql"},
}

// route is how pgbench reaches a Postgres.
type route struct{ name, address string }

// throughput compares pgbench through the pass-through port with HAProxy, and through the session-keeping port with
// PgBouncer in session mode, which also terminates TLS. Each alternates with a direct connection.
func (b *gatewayBench) throughput() string {
	where, node, _ := b.startNodeAndGateway()
	ctx := deadline(b.t, 15*time.Minute)
	b.startTool(where, "haproxy", nil, "haproxy", "-f", "/pools/haproxy.cfg")
	b.startTool(where, "pgbouncer", []string{"PASSWORD=" + password}, "sh", "/pools/pgbouncer.sh")
	client := b.startTool(where, "pgbench", []string{"PGPASSWORD=" + password, "PGUSER=postgres"}, "sleep", "infinity")
	for _, args := range [][]string{{"pgbench", "-i", "-q", "-s", "10"}, {"psql", "-c", poolRows}} {
		if _, err := runPGTool(ctx, node, args[0], args[1:]...); err != nil {
			b.t.Fatal(err)
		}
	}
	return b.compare(ctx, client, route{"direct", "host=pg1 sslmode=disable"}, route{"gateway", "host=gateway port=5434 sslmode=disable"}, route{"haproxy", "host=haproxy sslmode=disable"}) +
		b.compare(ctx, client, route{"direct", "host=pg1 sslmode=require"}, route{"kept", "host=gateway sslmode=require"}, route{"pgbouncer", "host=pgbouncer sslmode=require"})
}

func (b *gatewayBench) compare(ctx context.Context, client docker.Container, direct, us, them route) string {
	var table strings.Builder
	fmt.Fprintf(&table, "%-17s %8s %6s %11s %8s %9s %17s\n", "pgbench", "clients", "rounds", "direct tps", us.name, them.name, us.name+"/"+them.name)
	product, cells := 1.0, 0
	for _, load := range workloads {
		for _, clients := range []int{1, 8, 32} {
			var own, ours, theirs, both []float64
			for range b.rounds {
				before, got := readCPUTimes(b.t), map[string]float64{}
				for _, w := range []route{direct, us, them} {
					args := append(strings.Fields(load.args), "-n", "-c", strconv.Itoa(clients), "-j", strconv.Itoa(min(clients, 2)), "-T", "1", "-d", w.address)
					text, err := runPGTool(ctx, client, "pgbench", args...)
					if err == nil {
						got[w.name], err = parseTPS(text)
					}
					if err != nil {
						b.t.Fatal(w.name, err)
					}
				}
				if before.steal(b.t) > maxStealPercent {
					continue
				}
				own, ours = append(own, got[direct.name]), append(ours, got[us.name]/got[direct.name])
				theirs, both = append(theirs, got[them.name]/got[direct.name]), append(both, got[us.name]/got[them.name])
			}
			if len(both) == 0 {
				continue
			}
			fmt.Fprintf(&table, "%-17s %8d %6d %11.0f %8.2f %9.2f %17.2f\n", load.name, clients, len(both), median(own), median(ours), median(theirs), median(both))
			product *= median(both)
			cells++
		}
	}
	fmt.Fprintf(&table, "geometric mean of the last column: %.2f\n", math.Pow(product, 1/float64(cells)))
	return table.String()
}

const idleSessions = 9000 // each takes two descriptors of the gateway, and a process may have 20,000 on many machines

// memory measures the memory of idle sessions: passed through without TLS, and kept with TLS on both sides.
func (b *gatewayBench) memory() string {
	return "passed through: " + b.measureIdleSessions("5434", false) + "kept, with TLS:  " + b.measureIdleSessions("5432", true)
}

// measureIdleSessions measures one port. That many real backends would not fit into memory, so packets to port 5432 are
// redirected to a mock server.
func (b *gatewayBench) measureIdleSessions(port string, secure bool) string {
	where, _, gateway := b.startNodeAndGateway()
	ctx := deadline(b.t, 5*time.Minute)
	must := func(err error) {
		if err != nil {
			b.t.Fatal(err)
		}
	}
	res, err := docker.Command(ctx, "network", "inspect", "-f", "{{(index .IPAM.Config 0).Gateway}}", where)
	must(err)
	ln, err := net.Listen("tcp", net.JoinHostPort(strings.TrimSpace(res.Stdout), "0"))
	must(err)
	defer ln.Close()
	files, err := certs.Postgres([]byte("the seed of a certificate that nobody verifies"), "db")
	must(err)
	pair, err := tls.X509KeyPair(files.Cert, files.Key)
	must(err)
	go serveMock(ln, &tls.Config{Certificates: []tls.Certificate{pair}})
	state, err := gateway.State(ctx)
	must(err)
	pid := strconv.Itoa(state.Pid)
	_, err = docker.Run(ctx, nil, "nsenter", "-t", pid, "-n", "iptables", "-w", "-t", "nat", "-A", "OUTPUT", "-p", "tcp", "--dport", "5432",
		"-j", "DNAT", "--to-destination", ln.Addr().String())
	must(err)
	address, err := gateway.IP(ctx)
	must(err)

	idle, idleAll := memoryOf(b.t, pid)
	var open sync.WaitGroup
	done := make(chan struct{})
	defer close(done)
	slots, failed := make(chan struct{}, 50), make(chan error, idleSessions)
	for range idleSessions {
		open.Add(1)
		slots <- struct{}{}
		go func() {
			c, err := openMockSession(net.JoinHostPort(address, port), secure)
			failed <- err
			<-slots
			open.Done()
			if err == nil {
				<-done
				c.Close()
			}
		}()
	}
	open.Wait()
	for range idleSessions {
		must(<-failed)
	}
	<-time.After(10 * time.Second) // let them become idle
	full, fullAll := memoryOf(b.t, pid)
	return fmt.Sprintf("a gateway without clients %.1f MB, each of %d idle sessions %.1f KB of the process, %.1f KB with the kernel's part\n",
		float64(idle)/1e6, idleSessions, float64(full-idle)/1e3/idleSessions, float64(fullAll-idleAll)/1e3/idleSessions)
}

// memoryOf returns, in bytes, the RSS of a process and the memory of its cgroup, including kernel memory.
func memoryOf(t *testing.T, pid string) (own, all int) {
	t.Helper()
	rss, _, _, err := readProcessUsage(pid)
	if err != nil {
		t.Fatal(err)
	}
	groups, err := os.ReadFile("/proc/" + pid + "/cgroup")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(groups)) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		file := "/sys/fs/cgroup" + f[2] + "/memory.current"
		if f[1] == "memory" { // version 1
			file = "/sys/fs/cgroup/memory" + f[2] + "/memory.usage_in_bytes"
		}
		if text, err := os.ReadFile(file); err == nil {
			all, err = strconv.Atoi(strings.TrimSpace(string(text)))
			if err != nil {
				t.Fatal(err)
			}
			return rss << 10, all
		}
	}
	t.Fatalf("the memory of process %s is counted nowhere: %s", pid, groups)
	return 0, 0
}

// mockReply is AuthenticationOk and ReadyForQuery, which completes both a login and a query.
const mockReply = "R\x00\x00\x00\x08\x00\x00\x00\x00Z\x00\x00\x00\x05I"

// sslRequest is the SSLRequest packet.
const sslRequest = "\x00\x00\x00\x08\x04\xd2\x16\x2f"

// serveMock answers every message with mockReply.
func serveMock(ln net.Listener, conf *tls.Config) {
	for {
		c, err := ln.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			buf := make([]byte, 64)
			for {
				n, err := c.Read(buf)
				if err != nil {
					return
				}
				reply := mockReply
				if string(buf[:n]) == sslRequest {
					reply = "S"
				}
				if _, err := io.WriteString(c, reply); err != nil {
					return
				}
				if reply == "S" {
					c = tls.Server(c, conf)
				}
			}
		}()
	}
}

// openMockSession logs in to the mock server and sends one query.
func openMockSession(address string, secure bool) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	c, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	ask := func(packet string, n int) {
		if _, e := io.WriteString(c, packet); err == nil {
			_, err = io.ReadFull(c, make([]byte, n))
			err = errors.Join(e, err)
		}
	}
	if secure {
		ask(sslRequest, 1)
		c = tls.Client(c, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // nothing is secret here
	}
	ask("\x00\x00\x00\x17\x00\x03\x00\x00user\x00postgres\x00\x00", len(mockReply))
	ask("Q\x00\x00\x00\x0dselect 1\x00", len(mockReply))
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}
