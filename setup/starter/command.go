// SPDX-License-Identifier: Apache-2.0

package starter

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/pgquorum/pgquorum/internal/durable"
)

const (
	// Command is the name of the command. Its arguments are a Compose project and some of its services.
	Command = "starter"
	// Socket is where its container needs Docker's socket.
	Socket = "/var/run/docker.sock"
	// StateDir is where it needs a volume, for what has to outlast a reboot. It writes nowhere else.
	StateDir = "/var/lib/pgquorum-starter"

	memoryFile = StateDir + "/containers.json"
	interval   = 5 * time.Second
)

// starter watches some services of a project.
type starter struct {
	docker    docker
	project   string
	services  []string
	addresses func() ([]netip.Addr, error)
	log       *slog.Logger

	file    string
	stored  []byte                // the text of that file: a memory for each container, by ID
	awaited map[string]netip.Addr // as last logged, by the container's name
}

// Run is `pgquorum starter`. It fails if Docker does not answer, since only a new start mounts the socket of a restarted daemon.
func Run(ctx context.Context, args []string, log *slog.Logger) error {
	if len(args) < 2 {
		return errors.New("usage: pgquorum starter PROJECT SERVICE... (a spread project runs it)")
	}
	s := starter{
		docker: newDocker(Socket), project: args[0], services: args[1:], addresses: machineAddresses, log: log,
		file: memoryFile, awaited: map[string]netip.Addr{},
	}
	s.stored, _ = os.ReadFile(s.file) // a new volume has none
	for {
		if err := s.look(ctx); err != nil && ctx.Err() == nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(interval):
		}
	}
}

func machineAddresses() (addresses []netip.Addr, err error) {
	all, err := net.InterfaceAddrs()
	for _, entry := range all {
		if prefix, err := netip.ParsePrefix(entry.String()); err == nil {
			addresses = append(addresses, prefix.Addr())
		}
	}
	return addresses, err
}

// look does what the containers need now. What fails for one of them is tried again at the next look.
func (s *starter) look(ctx context.Context) error {
	present, err := s.addresses()
	if err != nil {
		return fmt.Errorf("read the machine's addresses: %w", err)
	}
	before, after := map[string]memory{}, map[string]memory{}
	_ = json.Unmarshal(s.stored, &before) // it is empty at first
	for _, service := range s.services {
		ids, err := s.docker.find(ctx, s.project, service)
		if err != nil {
			return fmt.Errorf("find the containers of %s: %w", service, err)
		}
		for _, id := range ids {
			if after[id], err = s.tend(ctx, id, before[id], present); err != nil {
				s.log.Warn("cannot see to a container", "service", service, "err", err)
			}
		}
	}
	s.store(after)
	return nil
}

// tend returns the container's new memory, also with an error.
func (s *starter) tend(ctx context.Context, id string, m memory, present []netip.Addr) (memory, error) {
	c, err := s.docker.inspect(ctx, id)
	if err != nil {
		return m, err
	}
	m, p := decide(c, m, present)
	if p.await.IsValid() && p.await != s.awaited[c.Name] {
		s.log.Info("a container waits for an address of this machine", "container", c.Name, "address", p.await)
	}
	s.awaited[c.Name] = p.await
	for name, e := range p.connect {
		if err := s.docker.connect(ctx, id, name, e); err != nil {
			return m, err
		}
	}
	if !p.start {
		return m, nil
	}
	s.log.Info("starting a container whose address has come", "container", c.Name)
	return m, s.docker.restart(ctx, id)
}

// store goes on without the file, as on a full disk, because only a reboot needs that.
func (s *starter) store(memories map[string]memory) {
	text, _ := json.Marshal(memories) // plain values
	if bytes.Equal(text, s.stored) {
		return
	}
	s.stored = text
	if err := durable.WriteFile(s.file, text); err != nil {
		s.log.Warn("cannot store the networks of the containers", "err", err)
	}
}
