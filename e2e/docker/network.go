// SPDX-License-Identifier: Apache-2.0

package docker

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/netns"
)

// IP is the container's address on its networks; the first, if there are several.
func (c Container) IP(ctx context.Context) (string, error) {
	if c.Address != "" {
		return c.Address, nil
	}
	res, err := c.command(ctx, "inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}", c.ID)
	if err != nil {
		return "", err
	}
	if ips := strings.Fields(res.Stdout); len(ips) > 0 {
		return ips[0], nil
	}
	return "", fmt.Errorf("find the address of %s: it has none", c.ID)
}

// Cut drops all TCP packets on a port between this container and the peers, in both directions and including
// established connections. It verifies that port has become unreachable and that alive has not. The partition ends with
// the returned function, or with the container's network namespace.
func (c Container) Cut(ctx context.Context, port, alive int, peers ...Container) (heal func(context.Context) error, err error) {
	ips, err := addresses(ctx, peers)
	if err != nil {
		return nil, err
	}
	if err := c.waitReachable(ctx, port, peers, ips); err != nil {
		return nil, fmt.Errorf("before the cut: %w", err)
	}
	return c.CutNow(ctx, port, alive, peers...)
}

func addresses(ctx context.Context, peers []Container) (ips []string, err error) {
	for _, p := range peers {
		ip, err := p.IP(ctx)
		if err != nil {
			return nil, err
		}
		ips = append(ips, ip)
	}
	return ips, nil
}

// CutNow is Cut without the reachability check beforehand, for windows of a few milliseconds.
func (c Container) CutNow(ctx context.Context, port, alive int, peers ...Container) (heal func(context.Context) error, err error) {
	ips, err := addresses(ctx, peers)
	if err != nil {
		return nil, err
	}
	pid, err := c.Init()
	if err != nil {
		return nil, err
	}
	network, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid)) // it may outlive the container, with the rules
	if err != nil {
		return nil, fmt.Errorf("cut with iptables, as root: %w", err)
	}
	if err := firewall(ctx, network, "-A", port, ips); err != nil {
		return nil, errors.Join(err, network.Close())
	}
	heal = func(ctx context.Context) error {
		defer network.Close()
		if err := firewall(ctx, network, "-D", port, ips); err != nil {
			return err
		}
		if _, err := c.Init(); err != nil {
			return nil // it does not run: nobody can be reached from there
		}
		var up []Container
		for _, p := range peers { // those that run, which may have other addresses by now
			if s, err := p.State(ctx); err == nil && s.Running {
				up = append(up, p)
			}
		}
		now, err := addresses(ctx, up)
		if err != nil {
			return err
		}
		return c.waitReachable(ctx, port, up, now)
	}
	err = c.checkReachability(ctx, port, false, peers, ips)
	if err == nil {
		err = c.waitReachable(ctx, alive, peers, ips)
	}
	if err != nil {
		return heal, fmt.Errorf("after the cut: %w", err)
	}
	return heal, nil
}

// waitReachable retries checkReachability, because a loaded host may answer late.
func (c Container) waitReachable(ctx context.Context, port int, peers []Container, ips []string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return Wait(ctx, "an answer", func(ctx context.Context) error { return c.checkReachability(ctx, port, true, peers, ips) })
}

// firewall adds or deletes the DROP rules in a network namespace. It uses the host's iptables: the images have none.
func firewall(ctx context.Context, network *os.File, op string, port int, ips []string) error {
	rules := []string{"*filter"}
	for _, ip := range ips {
		for _, chain := range []string{"INPUT -s ", "OUTPUT -d "} {
			for _, side := range []string{" --sport ", " --dport "} {
				rules = append(rules, op+" "+chain+ip+" -p tcp"+side+strconv.Itoa(port)+" -j DROP")
			}
		}
	}
	_, err := Run(ctx, nil, "nsenter", fmt.Sprintf("--net=/proc/%d/fd/%d", os.Getpid(), network.Fd()), "sh", "-ec",
		`printf '%s\n' "$@" COMMIT | iptables-restore -w --noflush`, "sh", strings.Join(rules, "\n"))
	if err != nil {
		return fmt.Errorf("cut with iptables, as root: %w", err)
	}
	return nil
}

// checkReachability checks that the port is open, or closed, in both directions between this container and each peer.
func (c Container) checkReachability(ctx context.Context, port int, open bool, peers []Container, ips []string) error {
	own, err := c.IP(ctx)
	if err != nil {
		return err
	}
	found := make(chan error)
	for i, p := range peers {
		go func() { found <- c.probePort(ctx, ips[i], port, open) }()
		go func() { found <- p.probePort(ctx, own, port, open) }()
	}
	for range 2 * len(peers) {
		err = errors.Join(err, <-found)
	}
	return err
}

// probePort dials from the container's network namespace. A refused connection counts as reachable. Only the kernels
// take part, so it is fast on a busy host and works for a paused container.
func (c Container) probePort(ctx context.Context, ip string, port int, want bool) error {
	pid, err := c.Init()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
	defer cancel()
	conn, err := Dial(ctx, fmt.Sprintf("/proc/%d/ns/net", pid), "tcp", net.JoinHostPort(ip, strconv.Itoa(port)))
	if err == nil {
		_ = conn.Close()
	}
	late, ok := errors.AsType[net.Error](err)
	silent, answered := ok && late.Timeout(), err == nil || errors.Is(err, syscall.ECONNREFUSED)
	if (want && answered) || (!want && silent) {
		return nil
	}
	return fmt.Errorf("port %d of %s: answered %t (%w), want %t", port, ip, answered, err, want)
}

// Dial connects from another network namespace.
func Dial(ctx context.Context, namespace, network, addr string) (net.Conn, error) {
	return netns.Open(namespace, func() (net.Conn, error) { return new(net.Dialer).DialContext(ctx, network, addr) })
}

// Listen listens on a TCP address in another network namespace.
func Listen(namespace, addr string) (net.Listener, error) {
	return netns.Open(namespace, func() (net.Listener, error) { return net.Listen("tcp", addr) })
}

// Disconnect drops every packet from and to the container, as if its cable were pulled, and verifies that. It lasts until
// the container is reconnected or exits.
func (c Container) Disconnect(ctx context.Context) error { return c.setBridgePort(ctx, "0", false) }

// Reconnect restores the container's network, and verifies that.
func (c Container) Reconnect(ctx context.Context) error { return c.setBridgePort(ctx, "3", true) }

// setBridgePort sets the state of the container's port on Docker's bridge, and verifies the effect. It needs root.
func (c Container) setBridgePort(ctx context.Context, state string, answers bool) error {
	s, err := c.State(ctx)
	if err != nil {
		return err
	}
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/root/sys/class/net/eth0/iflink", s.Pid))
	if err != nil {
		return fmt.Errorf("find the network card of %s, as root: %w", c.ID, err)
	}
	index, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		return fmt.Errorf("find the network card of %s: %w", c.ID, err)
	}
	card, err := net.InterfaceByIndex(index)
	if err != nil {
		return fmt.Errorf("find the network card of %s: %w", c.ID, err)
	}
	ip, err := c.IP(ctx)
	if err != nil {
		return err
	}
	if err := checkHostAnswers(ctx, ip, !answers); err != nil {
		return err
	}
	if _, err := Run(ctx, nil, "bridge", "link", "set", "dev", card.Name, "state", state); err != nil {
		return err
	}
	return Wait(ctx, "the bridge", func(ctx context.Context) error { return checkHostAnswers(ctx, ip, answers) })
}

// checkHostAnswers checks whether an address is reachable. Nothing listens on port 1, so a refusal proves it.
func checkHostAnswers(ctx context.Context, ip string, want bool) error {
	d := net.Dialer{Timeout: 200 * time.Millisecond}
	_, err := d.DialContext(ctx, "tcp", net.JoinHostPort(ip, "1"))
	if got := errors.Is(err, syscall.ECONNREFUSED); got != want {
		return fmt.Errorf("%s answers: %t, want %t (%w)", ip, got, want, err)
	}
	return nil
}
