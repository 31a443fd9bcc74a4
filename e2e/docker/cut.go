// SPDX-License-Identifier: Apache-2.0

package docker

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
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

// Cut drops all packets between this container and the peers that come from or go to a port, in both directions and of
// connections that are there, and proves it: a dial that was answered before is not answered any more in either
// direction, while the port alive still is. Mend ends it, and so does the end of the container's network.
func (c Container) Cut(ctx context.Context, port, alive int, peers ...Container) (mend func(context.Context) error, err error) {
	ips, err := addresses(ctx, peers)
	if err != nil {
		return nil, err
	}
	if err := c.answered(ctx, port, peers, ips); err != nil {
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

// CutNow is Cut without a look at what was answered before: in a window of milliseconds there is no time for it.
func (c Container) CutNow(ctx context.Context, port, alive int, peers ...Container) (mend func(context.Context) error, err error) {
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
	mend = func(ctx context.Context) error {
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
		return c.answered(ctx, port, up, now)
	}
	err = c.reach(ctx, port, false, peers, ips)
	if err == nil {
		err = c.answered(ctx, alive, peers, ips)
	}
	if err != nil {
		return mend, fmt.Errorf("after the cut: %w", err)
	}
	return mend, nil
}

// answered waits until reach finds the port open: on a machine under load, an answer may come late.
func (c Container) answered(ctx context.Context, port int, peers []Container, ips []string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return Wait(ctx, "an answer", func(ctx context.Context) error { return c.reach(ctx, port, true, peers, ips) })
}

// firewall adds or deletes the rules in a network. It is the host's iptables: images have none.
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

// reach checks that the port is answered from here and from each peer, or that it is not.
func (c Container) reach(ctx context.Context, port int, open bool, peers []Container, ips []string) error {
	own, err := c.IP(ctx)
	if err != nil {
		return err
	}
	found := make(chan error)
	for i, p := range peers {
		go func() { found <- c.knock(ctx, ips[i], port, open) }()
		go func() { found <- p.knock(ctx, own, port, open) }()
	}
	for range 2 * len(peers) {
		err = errors.Join(err, <-found)
	}
	return err
}

// knock dials from the container's network, and checks that there is an answer, or none. A refusal is one. Kernels alone take part, so
// it is as quick on a busy machine, and works for a container that is frozen.
func (c Container) knock(ctx context.Context, ip string, port int, want bool) error {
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
	if want && answered || !want && silent {
		return nil
	}
	return fmt.Errorf("port %d of %s: answered %t (%w), want %t", port, ip, answered, err, want)
}

// Dial connects in another network. A socket belongs to the network in which its thread was when it was made.
func Dial(ctx context.Context, namespace, network, addr string) (net.Conn, error) {
	there, err := os.Open(namespace)
	if err != nil {
		return nil, fmt.Errorf("find the client's network: %w", err)
	}
	defer there.Close()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	here, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return nil, fmt.Errorf("find the own network: %w", err)
	}
	defer here.Close()
	if err := unix.Setns(int(there.Fd()), unix.CLONE_NEWNET); err != nil {
		return nil, fmt.Errorf("enter the client's network: %w", err)
	}
	defer func() {
		if err := unix.Setns(int(here.Fd()), unix.CLONE_NEWNET); err != nil {
			panic(fmt.Sprintf("leave the client's network: %v", err)) // other code would run in it
		}
	}()
	return new(net.Dialer).DialContext(ctx, network, addr)
}

// Silence loses every packet from and to the container, which notices nothing else: its machine is cut off the network. It proves that.
// Unsilence ends it, and so does the end of the container.
func (c Container) Silence(ctx context.Context) error { return c.port(ctx, "0", false) }

// Unsilence ends Silence, and proves it.
func (c Container) Unsilence(ctx context.Context) error { return c.port(ctx, "3", true) }

// port gives the container's port of Docker's bridge a state, in which the container answers or not. It needs root.
func (c Container) port(ctx context.Context, state string, answers bool) error {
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
	if err := answer(ctx, ip, !answers); err != nil {
		return err
	}
	if _, err := Run(ctx, nil, "bridge", "link", "set", "dev", card.Name, "state", state); err != nil {
		return err
	}
	return Wait(ctx, "the bridge", func(ctx context.Context) error { return answer(ctx, ip, answers) })
}

// answer checks that somebody answers at an address, or that nobody does. No program listens at port 1: a refusal is an answer.
func answer(ctx context.Context, ip string, want bool) error {
	d := net.Dialer{Timeout: 200 * time.Millisecond}
	_, err := d.DialContext(ctx, "tcp", net.JoinHostPort(ip, "1"))
	if got := errors.Is(err, syscall.ECONNREFUSED); got != want {
		return fmt.Errorf("%s answers: %t, want %t (%w)", ip, got, want, err)
	}
	return nil
}
