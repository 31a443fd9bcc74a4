// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

var swarmServices = []string{"pgquorum_pg", "pgquorum_db"}

// TestSwarm injects faults into a stack while clients write. ROUNDS repeats the kill, to measure its outage.
func TestSwarm(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	onBothNetworks(t, func(s *swarm) []event {
		return append(slices.Repeat([]event{{"primary's container killed", 1, killContainer}}, harness.Rounds(t, 1)),
			event{"primary's machine: drained", 1, s.drain},
			event{"primary's machine: power cut", 1, powerCut},
			event{"all machines: power cut", 3, s.blackOut},
			event{"primary's machine: a new one, other address", 1, s.replace})
	})
}

// onBothNetworks follows docs/guides/layouts.md#swarm on four hosts, and plays events.
func onBothNetworks(t *testing.T, events func(*swarm) []event) {
	for _, network := range []string{"host", "overlay"} {
		t.Run(network, func(t *testing.T) {
			s := &swarm{site: startSite(t, "com.docker.swarm.service.name=pgquorum_"), image: harness.Image()}
			t.Cleanup(s.logGossip)
			s.bootstrap(network == "overlay")
			for _, e := range events(s) {
				s.runEvent(event{e.name, e.maxChanges, func(at *site, primary string) {
					e.act(at, primary)
					s.waitHealthy()
				}})
			}
			s.stopAndVerify()
		})
	}
}

type swarm struct {
	*site
	dir   string
	image string // the last good one
}

// gossipLine matches what Docker logs of the gossip by which the machines of a Swarm learn each other's DNS names.
var gossipLine = regexp.MustCompile(`(?im)^.*(?:gossip|memberlist|networkdb|bootstrap|bulk sync|Starting up).*\n`)

// logGossip shows, after a failure, whether a machine was left without the names of the others' containers.
func (s *swarm) logGossip() {
	if !s.t.Failed() {
		return
	}
	for _, m := range slices.Concat(harness.HostNames, []string{harness.AppHost}) {
		s.t.Logf("==== the Docker of %s\n%s", m, strings.Join(gossipLine.FindAllString(s.lab.DockerLog(m), -1), ""))
	}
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

// bootstrap follows the page and starts the clients, in a container like those of other stacks.
func (s *swarm) bootstrap(overlay bool) {
	s.t.Helper()
	first := harness.HostNames[0]
	p := harness.NewDocShell(s.t, append(s.lab.Docker(first), "PGQUORUM_IMAGE="+harness.Image()))
	s.dir = p.Dir
	s.runDocker(first, "swarm", "init", "--advertise-addr", s.lab.Address(first))
	for _, m := range harness.HostNames[1:] {
		s.join(first, m, "manager")
	}
	s.join(first, harness.AppHost, "worker")
	s.writeStack(overlay)
	began := time.Now()
	p.Run("swarm-deploy")
	var err error
	s.password, err = readPassword(filepath.Join(s.dir, ".secrets"))
	s.must(err)
	s.waitHealthy()
	s.waitRedundant()
	s.t.Logf("three nodes replicate after %s", time.Since(began).Round(time.Millisecond))
	if output := p.Run("swarm-status"); !strings.Contains(output, "redundant yes") {
		s.t.Errorf("the status reports\n%s", output)
	}
	if !overlay { // there, nodes report the names that they wait for
		s.checkNoWarnings()
	}
	p.Run("swarm-status", "status --wait", "backup --wait")
	id := s.runDocker(harness.AppHost, "run", "-d", "--network", "pgquorum", "--entrypoint", "sleep", harness.Image(), "infinity")
	c, err := docker.Container{ID: id, Host: s.lab.Socket(harness.AppHost)}.State(s.ctx)
	s.must(err)
	inContainer := s.lab.In(harness.AppHost, c.Pid)
	if overlay {
		// The route to a new container may come only with one of Docker's syncs, which are 30 s apart.
		s.toNodes, s.lateRoute = inContainer, harness.HangTimeout
		s.startWriter("gateway", s.dsn("db", ""), inContainer)
		return
	}
	s.startWriters("db", inContainer)
}

// writeStack edits the shipped file as the page says.
func (s *swarm) writeStack(overlay bool) {
	bucket, server, _ := strings.Cut(harness.StartS3(s.t, "").Address, "endpoint=")
	endpoint, err := s.lab.Forward(s.ctx, server)
	s.must(err)
	edits := "PGQUORUM_BACKUP: " + bucket + "endpoint=" + endpoint + "\nAWS_ACCESS_KEY_ID: " + harness.S3KeyID + "\nAWS_SECRET_ACCESS_KEY: " + harness.S3Secret + "\n"
	if overlay {
		edits += manual.Block(s.t, "swarm-overlay")
	}
	file, err := os.ReadFile("compose/swarm.yml")
	s.must(err)
	for line := range strings.Lines(edits) {
		key, _, _ := strings.Cut(line, " ")
		file = regexp.MustCompile(key+" .*").ReplaceAllLiteral(file, []byte(strings.TrimSpace(line)))
	}
	s.must(os.WriteFile(filepath.Join(s.dir, "swarm.yml"), file, 0o600))
}

// waitHealthy waits until all nodes and gateways have passed their health checks.
func (s *swarm) waitHealthy() {
	s.t.Helper()
	for _, m := range harness.HostNames {
		s.waitDockerOutput(m, "running", "ps", "--filter", "name=pgquorum_pg", "--filter", "health=healthy", "--format", "{{.State}}")
	}
	s.waitDockerOutput(harness.HostNames[0], "Running\nRunning", "service", "ps", "pgquorum_db", "--filter", "desired-state=running", "--format", `{{printf "%.7s" .CurrentState}}`)
}

func (s *swarm) deploy(manager, image string) {
	s.t.Helper()
	env := append(s.lab.Docker(manager), "PGQUORUM_IMAGE="+image)
	_, err := docker.RunIn(s.ctx, s.dir, env, "docker", "stack", "deploy", "-c", "swarm.yml", "pgquorum")
	s.must(err)
}

// update deploys an image, and waits until the updates of both services have a state.
func (s *swarm) update(manager, image, state string) {
	s.t.Helper()
	before := map[string]string{} // when the last update began
	for _, service := range swarmServices {
		before[service] = s.runDocker(manager, "service", "inspect", "--format", "{{with .UpdateStatus}}{{.StartedAt}}{{end}}", service)
	}
	s.deploy(manager, image)
	for service, last := range before {
		s.waitDockerOutput(manager, state, "service", "inspect", "--format",
			`{{with .UpdateStatus}}{{if ne (print .StartedAt) "`+last+`"}}{{.State}}{{end}}{{end}}`, service)
	}
}

func (s *swarm) blackOut(*site, string) {
	for _, m := range harness.HostNames {
		s.must(s.lab.PowerCut(s.ctx, m))
	}
	var booting sync.WaitGroup // a manager's Docker waits for the others before it answers
	errs := make([]error, len(harness.HostNames))
	for i, m := range harness.HostNames {
		booting.Go(func() { errs[i] = s.lab.Boot(s.ctx, m) })
	}
	booting.Wait()
	s.must(errors.Join(errs...))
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
	s.must(s.lab.Replace(primary, "10.0.0.99"))
	s.must(s.lab.Boot(s.ctx, primary))
	s.join(manager, primary, "manager")
	s.runDocker(manager, "node", "update", "--label-add", "pgquorum=node", primary)
}
