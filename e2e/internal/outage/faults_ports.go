// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package outage

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// firewallRule is a way to close a port.
type firewallRule struct {
	name, arguments string
	refuses         bool
}

var firewallRules = []firewallRule{
	{"drops-new", "--syn -j DROP", false},
	{"drops-all", "-j DROP", false},
	{"refuses-new", "--syn -j REJECT --reject-with tcp-reset", true},
	{"refuses-all", "-j REJECT --reject-with tcp-reset", true},
}

// portFaults close each port on which the container listens for others.
func portFaults(ctx context.Context, on target) (all []fault, err error) {
	res, err := docker.Run(ctx, nil, "nsenter", "--net="+on.proc("ns/net"), "ss", "--no-header", "--listening", "--tcp", "--numeric")
	if err != nil {
		return nil, err
	}
	seen := map[uint16]bool{}
	for line := range strings.Lines(res.Stdout) {
		address, err := netip.ParseAddrPort(strings.Replace(strings.Fields(line)[3], "*", "[::]", 1))
		if err != nil {
			return nil, err
		}
		port := address.Port()
		if address.Addr().IsLoopback() || seen[port] {
			continue
		}
		seen[port] = true
		for _, rule := range firewallRules {
			apply := func(ctx context.Context, later *undoList) error { return closePort(ctx, on, int(port), rule, later) }
			all = append(all, fault{"port", fmt.Sprintf("%d-%s", port, rule.name), on, apply})
		}
	}
	return all, nil
}

func closePort(ctx context.Context, on target, port int, rule firewallRule, later *undoList) error {
	ip, err := on.IP(ctx)
	if err != nil {
		return err
	}
	address := net.JoinHostPort(ip, strconv.Itoa(port))
	err = knock(ctx, address)
	if err != nil {
		return fmt.Errorf("before the fault: %w", err)
	}
	network, err := os.Open(on.proc("ns/net")) // so that the rule can be deleted even if the container has restarted
	if err != nil {
		return err
	}
	later.add(func(context.Context) error { return network.Close() })
	iptables := func(ctx context.Context, operation string) error {
		arguments := fmt.Sprintf("--net=/proc/%d/fd/%d iptables -w %s INPUT ! -i lo -p tcp --dport %d %s", os.Getpid(), network.Fd(), operation, port, rule.arguments)
		_, err := docker.Run(ctx, nil, "nsenter", strings.Fields(arguments)...)
		return err
	}
	err = iptables(ctx, "-I")
	if err != nil {
		return err
	}
	later.add(func(ctx context.Context) error { return iptables(ctx, "-D") })

	err = knock(ctx, address)
	if err == nil || errors.Is(err, syscall.ECONNREFUSED) != rule.refuses {
		return fmt.Errorf("a connection to %s ends with: %w", address, err)
	}
	return nil
}

func knock(ctx context.Context, address string) error {
	dialer := net.Dialer{Timeout: 2 * time.Second}
	c, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	return c.Close()
}
