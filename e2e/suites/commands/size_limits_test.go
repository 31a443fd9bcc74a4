// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package commands

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// endless repeats a byte.
type endless byte

func (e endless) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = byte(e)
	}
	return len(p), nil
}

// sendEndlessly follows head with input that never ends, and returns what comes back.
func sendEndlessly(t *testing.T, address, head string, encrypted bool) *bufio.Reader {
	t.Helper()
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	if encrypted {
		c = tls.Client(c, &tls.Config{InsecureSkipVerify: true})
	}
	t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(20 * time.Second))
	go func() { _, _ = io.Copy(c, io.MultiReader(strings.NewReader(head), endless('x'))) }()
	return bufio.NewReader(c)
}

func memoryCap(mb int) []string {
	return []string{fmt.Sprintf("--memory=%dm", mb), fmt.Sprintf("--memory-swap=%dm", mb)}
}

// TestSizeLimits: input beyond each limit of docs/limits.md is refused by containers that have no memory for it.
func TestSizeLimits(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	ctx, key := harness.Deadline(t, 5*time.Minute), "PGQUORUM_GATEWAY_KEY=key-"+harness.AnotherSecret
	node := harness.StartOneNodeCluster(t, append(memoryCap(256), "-e", "PGQUORUM_API_TOKEN="+harness.AnotherSecret, "-e", key)...)
	ip, err := node.IP(ctx)
	if err != nil {
		t.Fatal(err)
	}
	gateway := harness.StartContainer(t, docker.Options{
		Args: []string{"pgquorum", "gateway"}, Env: []string{"PGQUORUM_PEERS=pg1", key},
		Flags: append(memoryCap(48), "--add-host", "pg1:"+ip, "-p", "127.0.0.1::5432"),
	})
	harness.WaitServing(t, gateway)

	t.Run("HTTP", func(t *testing.T) {
		const rest = " HTTP/1.1\r\nHost: pg1\r\nAuthorization: Bearer " + harness.AnotherSecret + "\r\nContent-Length: 9000000000\r\n\r\n"
		for head, want := range map[string]string{
			"GET /":                         "Too Large",
			"GET / HTTP/1.1\r\nCookie: ":    "Too Large",
			"POST /switchover" + rest:       "the limit is 4 kB",
			"PATCH /config" + rest:          "the limit is",
			"PUT /store?key=a" + rest + " ": "16",
		} {
			res, err := http.ReadResponse(sendEndlessly(t, ip+":8008", head, true), nil)
			if err != nil {
				t.Errorf("%.20q: %v", head, err)
				continue
			}
			body, _ := io.ReadAll(res.Body)
			_ = res.Body.Close()
			if res.StatusCode/100 != 4 || !strings.Contains(string(body), want) {
				t.Errorf("%.20q: %s: %s", head, res.Status, body)
			}
		}
	})
	t.Run("messages before a login", func(t *testing.T) {
		front, _ := gateway.Addr(ctx, "5432")
		for _, address := range []string{front, ip + ":7432"} {
			if _, err := io.Copy(io.Discard, sendEndlessly(t, address, "\x7f\xff\xff\xff\x00\x03\x00\x00", false)); os.IsTimeout(err) {
				t.Errorf("%s reads on", address)
			}
		}
	})
	t.Run("commands and SQL", func(t *testing.T) {
		for line, want := range map[string]string{
			`pgquorum store put $(printf 'k%.0s' $(seq 256)) v`:                                                                       "255",
			`pgquorum store put k $(printf 'v%.0s' $(seq 17000))`:                                                                     "16",
			`pgquorum hba add "host all $(printf 'u%.0s' $(seq 130000)) all reject"`:                                                  "nothing was done",
			`psql -U postgres -c 'create extension if not exists pgquorum' -c "select pgquorum.store_put('k', repeat('v', 5000000))"`: "16",
		} {
			if res, _ := node.Exec(ctx, "sh", "-c", line); res.Code == 0 || !strings.Contains(res.Stdout+res.Stderr, want) {
				t.Errorf("%s: code %d: %.400s", line, res.Code, res.Stdout+res.Stderr)
			}
		}
	})
	t.Run("a file in place of a password", func(t *testing.T) {
		res := harness.RunContainer(t, append(memoryCap(48), harness.MemberFlags("pg1", "pg1", "-e", "POSTGRES_PASSWORD=", "-e", "POSTGRES_PASSWORD_FILE=/dev/zero")...))
		if res.Code != 78 || !strings.Contains(res.Stderr, "the limit is 1 MB") {
			t.Errorf("code %d: %s", res.Code, res.Stderr)
		}
	})
	t.Run("a gateway streams what exceeds its memory", func(t *testing.T) {
		c, err := harness.Connect(ctx, gateway)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close(ctx)
		var back string
		if err := c.QueryRow(ctx, "select repeat('x', 50000000)", pgx.QueryExecModeSimpleProtocol).Scan(&back); err != nil || len(back) != 50e6 {
			t.Fatalf("a row: %d bytes, %v", len(back), err)
		}
		if _, err := c.Exec(ctx, "select 1 /*"+back[:35e6]+"*/"); err != nil {
			t.Errorf("a statement: %v", err)
		}
	})
	for name, c := range map[string]docker.Container{"node": node, "gateway": gateway} {
		pid, err := c.Init()
		if err != nil {
			t.Fatalf("the %s has ended: %v", name, err)
		}
		status, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status")
		_, peak, _ := strings.Cut(string(status), "VmHWM:")
		var kB int
		if _, err := fmt.Sscan(peak, &kB); err != nil || kB > 45<<10 {
			t.Errorf("PID 1 of the %s has had %d kB: %v", name, kB, err)
		}
		t.Logf("%s: at most %d kB", name, kB)
	}
	if got := harness.Query(t, gateway, "select 'served'"); got != "served" {
		t.Errorf("afterwards: %q", got)
	}
}
