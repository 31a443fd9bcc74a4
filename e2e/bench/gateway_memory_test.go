// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

const idleSessions = 8900 // each takes two descriptors of the gateway, which admits 8,950 if it may have 20,000

// memory measures the memory of idle sessions: passed through without TLS, and kept with TLS on both sides.
func (b *gatewayBench) memory() string {
	return "passed through: " + b.measureIdleSessions("5434", false) + "kept, with TLS:  " + b.measureIdleSessions("5432", true)
}

// measureIdleSessions measures one port. That many real backends would not fit into memory, so packets to port 5432 are
// redirected to a mock server.
func (b *gatewayBench) measureIdleSessions(port string, secure bool) string {
	where, node, gateway := b.startNodeAndGateway()
	ctx := harness.Deadline(b.t, 5*time.Minute)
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
	// Without SCRAM, the gateway accepts only a certificate of the cluster.
	pem, err := runPGTool(ctx, node, "psql", "-Atc", "select pg_read_file(setting) from pg_settings where name in ('ssl_cert_file', 'ssl_key_file')")
	must(err)
	pair, err := tls.X509KeyPair([]byte(pem), []byte(pem))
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
	rss, _, _, err := harness.ReadProcessUsage(pid)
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

// The mock's responses: AuthenticationOk and BackendKeyData, or CommandComplete, and then ReadyForQuery.
const (
	mockLogin  = "R\x00\x00\x00\x08\x00\x00\x00\x00K\x00\x00\x00\x0cpid.key.Z\x00\x00\x00\x05I"
	mockResult = "C\x00\x00\x00\x0dSELECT 0\x00Z\x00\x00\x00\x05I"
)

// sslRequest is the SSLRequest packet.
const sslRequest = "\x00\x00\x00\x08\x04\xd2\x16\x2f"

// serveMock admits every client, and answers every query.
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
				reply := mockLogin
				switch {
				case string(buf[:n]) == sslRequest:
					reply = "S"
				case buf[0] == 'Q':
					reply = mockResult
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
	ask := func(packet, want string) {
		if _, e := io.WriteString(c, packet); err == nil {
			got := make([]byte, len(want))
			_, err = io.ReadFull(c, got)
			err = errors.Join(e, err, harness.ErrorIf(got[0] != want[0], fmt.Sprintf("the response is %q", got)))
		}
	}
	if secure {
		ask(sslRequest, "S")
		c = tls.Client(c, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // nothing is secret here
	}
	ask("\x00\x00\x00\x17\x00\x03\x00\x00user\x00postgres\x00\x00", mockLogin)
	ask("Q\x00\x00\x00\x0dselect 1\x00", mockResult)
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}
