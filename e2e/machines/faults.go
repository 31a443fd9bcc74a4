// SPDX-License-Identifier: Apache-2.0

package machines

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// PowerCut ends a machine without a word to anybody. Boot switches it on again.
func (l *Lab) PowerCut(ctx context.Context, machine string) error {
	if err := l.Silence(ctx, machine); err != nil { // else its kernel would close the connections of the dead processes
		return err
	}
	if err := l.end(machine, syscall.SIGKILL); err != nil {
		return err
	}
	return l.unplug(ctx, machine)
}

// Shutdown ends a machine in order: its Docker stops the containers first.
func (l *Lab) Shutdown(ctx context.Context, machine string) error {
	if err := l.end(machine, syscall.SIGTERM); err != nil {
		return err
	}
	return l.unplug(ctx, machine)
}

// unplug frees the place of a machine at the switch. The kernel may keep its network until the last connection has ended.
func (l *Lab) unplug(ctx context.Context, machine string) error {
	return l.net(ctx, Switch, "ip link del "+machine+" 2>/dev/null || ! ip link show "+machine+" 2>/dev/null")
}

// Silence loses every packet from and to a machine, which notices nothing else. Heal ends it.
func (l *Lab) Silence(ctx context.Context, machine string) error {
	return l.port(ctx, machine, "0", false)
}

// Heal ends Silence. A machine that is off, or was switched on again since, has none.
func (l *Lab) Heal(ctx context.Context, machine string) error {
	if l.pid(machine) == 0 || l.answers(ctx, machine, true) == nil {
		return nil
	}
	return l.port(ctx, machine, "3", true)
}

// port opens or closes a machine's port of the switch, and proves it.
func (l *Lab) port(ctx context.Context, machine, state string, open bool) error {
	if err := l.answers(ctx, machine, !open); err != nil {
		return err
	}
	if err := l.net(ctx, Switch, "bridge link set dev "+machine+" state "+state); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return docker.Wait(ctx, "the switch", func(ctx context.Context) error { return l.answers(ctx, machine, open) })
}

// answers checks that a machine answers from the switch, or that it does not. Nobody listens at port 1: a refusal is an answer.
func (l *Lab) answers(ctx context.Context, machine string, want bool) error {
	ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()
	_, err := l.On(Switch).Dial(ctx, "tcp", l.Address(machine)+":1")
	if got := errors.Is(err, syscall.ECONNREFUSED); got != want {
		return fmt.Errorf("%s answers: %t, want %t (%w)", machine, got, want, err)
	}
	return nil
}

// Replace puts a new machine with an empty disk into the place of one that is off. It has the old name, and is off too.
func (l *Lab) Replace(machine, address string) error {
	if l.pid(machine) != 0 {
		return fmt.Errorf("replace %s: it is on", machine)
	}
	l.mu.Lock()
	l.at[machine] = address
	l.mu.Unlock()
	return os.RemoveAll(l.path(machine, "docker"))
}

// Place is where a client is: how it finds names and connects. The functions are as those of a connection of pgx.
type Place struct {
	Lookup func(ctx context.Context, host string) ([]string, error)
	Dial   func(ctx context.Context, network, addr string) (net.Conn, error)
}

// On is a client on a machine, or at the switch. It knows where the machines are.
func (l *Lab) On(machine string) Place {
	return Place{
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

// In is a client in a container, given the container's process 1. Its Docker tells it names.
func (l *Lab) In(machine string, pid int) Place {
	there := func(ctx context.Context, network, addr string) (net.Conn, error) {
		return docker.Dial(ctx, fmt.Sprintf("/proc/%d/root/proc/%d/ns/net", l.pid(machine), pid), network, addr)
	}
	names := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return there(ctx, network, "127.0.0.11:53")
	}}
	return Place{Lookup: names.LookupHost, Dial: there}
}
