// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/internal/needs"
)

// TestSwarm follows docs/guides/install.md on four hosts, and injects faults while clients write. One client runs in
// its own container, like those of other stacks.
func TestSwarm(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root, needs.Alone)
	s := &swarm{site: startSite(t, "com.docker.swarm.service.name=pgquorum_")}
	s.bootstrap()
	for _, e := range []event{
		{"primary's container killed", 1, killContainer},
		{"update of the stack", 2, func(*site, string) { s.deploy(harness.HostNames[0], s.nextImage) }},
		{"primary's machine: drained", 1, s.drain},
		{"primary's machine: power cut", 1, powerCut},
		{"primary's machine: a new one, other address", 4, s.replace},
	} {
		s.runEvent(e)
	}
	s.stopAndVerify()
}

type swarm struct {
	*site
	dir string
}

// runDocker runs a Docker command on a machine.
func (s *swarm) runDocker(machine string, args ...string) string {
	s.t.Helper()
	out, err := s.tryDocker(s.ctx, machine, args...)
	s.must(err)
	return out
}

func (s *swarm) tryDocker(ctx context.Context, machine string, args ...string) (string, error) {
	res, err := docker.RunIn(ctx, s.dir, s.lab.Docker(machine), "docker", args...)
	return strings.TrimSpace(res.Stdout), err
}

// waitDockerOutput waits until a Docker command prints want. A Swarm without a leader does not answer for some seconds.
func (s *swarm) waitDockerOutput(machine, want string, args ...string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, 4*time.Minute)
	defer cancel()
	s.must(docker.Wait(ctx, strings.Join(args, " ")+" to say "+want, func(ctx context.Context) error {
		got, err := s.tryDocker(ctx, machine, args...)
		if err == nil && got != want {
			err = errors.New("it reports " + got)
		}
		return err
	}))
}

// join makes a machine a member of the Swarm, as a manager asks it to.
func (s *swarm) join(manager, machine, role string) {
	s.t.Helper()
	token := s.runDocker(manager, "swarm", "join-token", "-q", role)
	s.runDocker(machine, "swarm", "join", "--token", token, "--advertise-addr", s.lab.Address(machine), s.lab.Address(manager)+":2377")
}

// bootstrap follows the page and starts the clients.
func (s *swarm) bootstrap() {
	s.t.Helper()
	first := harness.HostNames[0]
	p := harness.NewDocShell(s.t, append(s.lab.Docker(first), "PGQUORUM_IMAGE="+harness.Image()))
	s.dir = p.Dir
	s.runDocker(first, "swarm", "init", "--advertise-addr", s.lab.Address(first))
	for _, m := range harness.HostNames[1:] {
		s.join(first, m, "manager")
	}
	s.join(first, harness.AppHost, "worker")
	file, err := os.ReadFile("compose/swarm.yml")
	s.must(errors.Join(err, os.WriteFile(filepath.Join(s.dir, "swarm.yml"), file, 0o600)))
	began := time.Now()
	p.Run("swarm-deploy")
	s.password, err = readPassword(filepath.Join(s.dir, ".secrets"))
	s.must(err)
	s.waitRedundant()
	s.t.Logf("three nodes replicate after %s", time.Since(began).Round(time.Millisecond))
	if output := p.Run("swarm-status"); !strings.Contains(output, "redundant yes") {
		s.t.Errorf("the status reports\n%s", output)
	}
	s.checkNoWarnings()
	id := s.runDocker(harness.AppHost, "run", "-d", "--network", "pgquorum", "--entrypoint", "sleep", harness.Image(), "infinity")
	c, err := docker.Container{ID: id, Host: s.lab.Socket(harness.AppHost)}.State(s.ctx)
	s.must(err)
	s.startWriters("db", s.lab.In(harness.AppHost, c.Pid))
}

// deploy deploys the stack as the file has it now, and waits until Swarm has updated both services.
func (s *swarm) deploy(manager, image string) {
	s.t.Helper()
	before := map[string]string{"pgquorum_pg": "", "pgquorum_db": ""} // when the last update began
	for service := range before {
		before[service] = s.runDocker(manager, "service", "inspect", "--format", "{{with .UpdateStatus}}{{.StartedAt}}{{end}}", service)
	}
	env := append(s.lab.Docker(manager), "PGQUORUM_IMAGE="+image)
	_, err := docker.RunIn(s.ctx, s.dir, env, "docker", "stack", "deploy", "-c", "swarm.yml", "pgquorum")
	s.must(err)
	for service, last := range before {
		s.waitDockerOutput(manager, "completed", "service", "inspect", "--format",
			`{{with .UpdateStatus}}{{if ne (print .StartedAt) "`+last+`"}}{{.State}}{{end}}{{end}}`, service)
	}
}

func (s *swarm) drain(_ *site, primary string) {
	s.runDocker(primary, "node", "update", "--availability", "drain", primary)
	s.waitFailover(primary)
	s.runDocker(primary, "node", "update", "--availability", "active", primary)
}

// replace puts a new machine with the old name, another address and an empty disk into the place of the primary's.
func (s *swarm) replace(_ *site, primary string) {
	s.must(s.lab.PowerCut(s.ctx, primary))
	s.waitFailover(primary)
	manager := harness.OtherHosts(primary)[0]
	s.waitDockerOutput(manager, "down", "node", "inspect", "--format", "{{.Status.State}}", primary)
	s.runDocker(manager, "node", "demote", primary)
	s.runDocker(manager, "node", "rm", "--force", primary)
	before, now := primary+":"+s.lab.Address(primary), "10.0.0.99"
	s.must(s.lab.Replace(primary, now))
	s.must(s.lab.Boot(s.ctx, primary))
	s.join(manager, primary, "manager")
	s.runDocker(manager, "node", "update", "--label-add", "pgquorum=node", primary)
	file := filepath.Join(s.dir, "swarm.yml")
	text, err := os.ReadFile(file)
	s.must(err)
	s.must(os.WriteFile(file, []byte(strings.Replace(string(text), before, primary+":"+now, 1)), 0o600))
	s.deploy(manager, s.nextImage)
}
