// SPDX-License-Identifier: Apache-2.0

package machines

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// PowerCut stops a machine without closing its connections. Boot starts it again.
func (l *Lab) PowerCut(ctx context.Context, machine string) error {
	if err := l.Disconnect(ctx, machine); err != nil { // else its kernel would close the connections of the dead processes
		return err
	}
	if err := l.signalAndWait(machine, syscall.SIGKILL); err != nil {
		return err
	}
	return l.unplug(ctx, machine)
}

// Shutdown stops a machine cleanly: its Docker daemon stops the containers first.
func (l *Lab) Shutdown(ctx context.Context, machine string) error {
	if err := l.signalAndWait(machine, syscall.SIGTERM); err != nil {
		return err
	}
	return l.unplug(ctx, machine)
}

// unplug removes a machine's port from the switch. The kernel may keep its network namespace until the last connection
// has ended.
func (l *Lab) unplug(ctx context.Context, machine string) error {
	return l.runInNetwork(ctx, Switch, "ip link del "+machine+" 2>/dev/null || ! ip link show "+machine+" 2>/dev/null")
}

// Disconnect drops every packet from and to a machine, until Heal.
func (l *Lab) Disconnect(ctx context.Context, machine string) error {
	return l.setSwitchPort(ctx, machine, "0", false)
}

// Heal reconnects a machine. It does nothing if the machine is off or has rebooted since.
func (l *Lab) Heal(ctx context.Context, machine string) error {
	if l.pid(machine) == 0 || l.checkAnswers(ctx, machine, true) == nil {
		return nil
	}
	return l.setSwitchPort(ctx, machine, "3", true)
}

// setSwitchPort opens or closes a machine's switch port, and verifies the effect.
func (l *Lab) setSwitchPort(ctx context.Context, machine, state string, open bool) error {
	if err := l.checkAnswers(ctx, machine, !open); err != nil {
		return err
	}
	if err := l.runInNetwork(ctx, Switch, "bridge link set dev "+machine+" state "+state); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return docker.Wait(ctx, "the switch", func(ctx context.Context) error { return l.checkAnswers(ctx, machine, open) })
}

// checkAnswers checks whether a machine is reachable from the switch. Nothing listens on port 1, so a refusal proves
// it.
func (l *Lab) checkAnswers(ctx context.Context, machine string, want bool) error {
	ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()
	_, err := l.On(Switch).Dial(ctx, "tcp", l.Address(machine)+":1")
	if got := errors.Is(err, syscall.ECONNREFUSED); got != want {
		return fmt.Errorf("%s answers: %t, want %t (%w)", machine, got, want, err)
	}
	return nil
}

// Replace gives a machine that is off an empty disk and an address. It keeps its name and stays off.
func (l *Lab) Replace(machine, address string) error {
	if l.pid(machine) != 0 {
		return fmt.Errorf("replace %s: it is on", machine)
	}
	l.mu.Lock()
	l.at[machine] = address
	l.mu.Unlock()
	return errors.Join(os.RemoveAll(l.path(machine, "docker")), os.RemoveAll(l.path(machine, "home")))
}

// ClientNetwork is how a client resolves names and dials, with the signatures that pgx uses.
type ClientNetwork struct {
	Lookup func(ctx context.Context, host string) ([]string, error)
	Dial   func(ctx context.Context, network, addr string) (net.Conn, error)
}

// On returns the network of a client on a machine, or at the switch. It resolves the machines' names.
func (l *Lab) On(machine string) ClientNetwork {
	return ClientNetwork{
		Lookup: func(_ context.Context, host string) ([]string, error) {
			if at := l.Address(host); at != "" {
				return []string{at}, nil
			}
			return []string{host}, nil
		},
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return docker.Dial(ctx, fmt.Sprintf("/proc/%d/ns/net", l.pid(machine)), network, addr)
		},
	}
}

// In returns the network of a client in the container whose PID 1 is pid. It resolves names with Docker's DNS.
func (l *Lab) In(machine string, pid int) ClientNetwork {
	there := func(ctx context.Context, network, addr string) (net.Conn, error) {
		return docker.Dial(ctx, fmt.Sprintf("/proc/%d/root/proc/%d/ns/net", l.pid(machine), pid), network, addr)
	}
	names := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return there(ctx, network, "127.0.0.11:53")
	}}
	return ClientNetwork{Lookup: names.LookupHost, Dial: there}
}

// Forward lets the machines reach a server of this host, until ctx ends. It returns the address at the switch.
func (l *Lab) Forward(ctx context.Context, server string) (string, error) {
	ln, err := docker.Listen(fmt.Sprintf("/proc/%d/ns/net", l.pid(Switch)), l.Address(Switch)+":0")
	if err != nil {
		return "", err
	}
	context.AfterFunc(ctx, func() { ln.Close() })
	pass := func(to, from net.Conn) {
		io.Copy(to, from)
		to.Close()
	}
	go func() {
		for in, err := ln.Accept(); err == nil; in, err = ln.Accept() {
			if out, err := net.Dial("tcp", server); err != nil {
				in.Close()
			} else {
				go pass(in, out)
				go pass(out, in)
			}
		}
	}()
	return ln.Addr().String(), nil
}
