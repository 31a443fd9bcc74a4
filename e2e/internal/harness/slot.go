// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// The ports of tests lie below those of `make up`, and below the ephemeral range.
const (
	firstPort    = 21000
	lastPort     = 24999
	portsPerSlot = 10
)

// Slot is a name and a range of loopback ports that no other test on this machine has.
type Slot struct {
	Name string // of the Compose project, and the prefix of all other names
	Port int    // the first of the five ports that the compose file publishes
}

// Reserve holds a slot until the test ends. Its lock is a listener on its last port, which the kernel frees however the
// process ends.
func Reserve(t *testing.T) Slot {
	t.Helper()
	for port := firstPort; port < lastPort; port += portsPerSlot {
		lock, err := listen(port + portsPerSlot - 1)
		if err != nil {
			continue
		}
		t.Cleanup(func() { lock.Close() })
		s := Slot{Name: fmt.Sprintf("pgq-%d", port), Port: port}
		s.removeLeftovers(t)
		if s.portsAreFree() {
			return s
		}
	}
	t.Fatalf("no %d ports in a row are free between %d and %d", portsPerSlot, firstPort, lastPort)
	return Slot{}
}

// GatewayPort is for a gateway outside the compose file.
func (s Slot) GatewayPort() int { return s.Port + 5 }

// SparePorts are for other services.
func (s Slot) SparePorts() [3]int { return [3]int{s.Port + 6, s.Port + 7, s.Port + 8} }

// PortEnv makes the shipped compose file publish the slot's ports.
func (s Slot) PortEnv() (env []string) {
	for i, name := range []string{"PORT", "PORT1", "PORT2", "PORT3", "READ_PORT"} {
		env = append(env, fmt.Sprintf("PGQUORUM_%s=%d", name, s.Port+i))
	}
	return append(env, "STATUS_PORT1=0", "STATUS_PORT2=0", "STATUS_PORT3=0") // Docker chooses
}

// removeLeftovers removes what a killed test has left in the slot.
func (s Slot) removeLeftovers(t *testing.T) {
	t.Helper()
	ctx := Deadline(t, HangTimeout)
	for _, kind := range []struct{ list, remove string }{{"ps -aq", "rm -fv"}, {"volume ls -q", "volume rm"}} {
		res, err := docker.Command(ctx, append(strings.Fields(kind.list), "--filter", "name=^"+s.Name)...)
		if err == nil && res.Stdout != "" {
			_, err = docker.Command(ctx, strings.Fields(kind.remove+" "+res.Stdout)...)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func (s Slot) portsAreFree() bool {
	for i := range portsPerSlot - 1 {
		l, err := listen(s.Port + i)
		if err != nil {
			return false
		}
		l.Close()
	}
	return true
}

func listen(port int) (net.Listener, error) {
	return net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
}

// ListenForContainers opens a port of this machine that containers can connect to.
func ListenForContainers(t *testing.T) net.Listener {
	t.Helper()
	bridge, err := net.InterfaceByName("docker0") // containers of all networks reach this address
	if err != nil {
		t.Fatal(err)
	}
	addresses, err := bridge.Addrs()
	if err != nil || len(addresses) == 0 {
		t.Fatalf("docker0 has no address: %v", err)
	}
	ln, err := net.Listen("tcp", net.JoinHostPort(addresses[0].(*net.IPNet).IP.String(), "0"))
	if err != nil {
		t.Fatal(err)
	}
	return ln
}
