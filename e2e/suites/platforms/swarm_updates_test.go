// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestSwarmUpdates: a good image reaches every node, a broken one only the first, and a removed stack starts again.
func TestSwarmUpdates(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root, needs.Alone)
	onBothNetworks(t, func(s *swarm) []event {
		return []event{
			{"update", 3, s.updateWell}, // Swarm chooses the order
			{"update to an image that exits", 1, s.updateToExit},
			{"update to an image that finds no peer", 1, s.updateToIsolation},
			{"services removed and deployed", 3, s.startCold},
		}
	})
}

func (s *swarm) updateWell(_ *site, manager string) {
	before := s.nodeContainers()
	s.image = s.nextImage
	s.update(manager, s.image, "completed")
	s.checkReplaced(before, len(before))
}

func (s *swarm) updateToExit(_ *site, manager string) {
	before := s.nodeContainers()
	s.update(manager, s.buildBroken("exits", `ENTRYPOINT ["false"]`), "rollback_completed")
	s.checkReplaced(before, 1)
}

// updateToIsolation is the fault that looks most like a cold start to the updated node.
func (s *swarm) updateToIsolation(_ *site, manager string) {
	otherSecrets := fmt.Sprintf(`ENTRYPOINT ["env", "-uPGQUORUM_SECRET_FILE", "-uPGQUORUM_GATEWAY_KEY_FILE", `+
		`"PGQUORUM_SECRET=%s", "PGQUORUM_GATEWAY_KEY=%s", "pgquorum", "run"]`, rand.Text()+rand.Text(), rand.Text()+rand.Text())
	before, broken := s.nodeContainers(), s.buildBroken("isolated", otherSecrets+"\nCMD [\"postgres\"]")
	s.update(manager, broken, "updating")
	for _, service := range swarmServices {
		tasks := []string{"service", "ps", service, "--format", `{{if eq .Image "` + broken + `"}}{{printf "%.8s" .CurrentState}}{{end}}`}
		s.waitDockerOutput(manager, "Starting", tasks...)
		machine := s.runDocker(manager, "service", "ps", service, "--format", `{{if eq .Image "`+broken+`"}}{{.Node}}{{end}}`)
		container := []string{"ps", "--filter", "name=" + service, "--filter", "ancestor=" + broken, "--format"}
		s.waitDockerOutput(machine, broken, append(container, "{{.Image}}")...)
		id := s.runDocker(machine, append(container, "{{.ID}}")...)
		s.waitDockerOutput(machine, "11111", "inspect", "--format", "{{range .State.Health.Log}}{{.ExitCode}}{{end}}", id)
		s.t.Log(s.runDocker(machine, "inspect", "--format", "{{(index .State.Health.Log 4).Output}}", id))
		s.waitDockerOutput(manager, "Starting", tasks...)
	}
	s.waitForWrites()
	s.update(manager, s.image, "completed")
	s.checkReplaced(before, 1)
}

// startCold keeps the network, which the clients use. On an overlay, the nodes get other addresses.
func (s *swarm) startCold(_ *site, manager string) {
	s.runDocker(manager, append([]string{"service", "rm"}, swarmServices...)...)
	for _, m := range harness.HostNames {
		s.waitDockerOutput(m, "", "ps", "-q")
	}
	s.deploy(manager, s.image)
}

// buildBroken gives every machine the image with more lines of a Dockerfile.
func (s *swarm) buildBroken(tag, lines string) string {
	name := "pgquorum:" + tag
	for _, m := range append(harness.HostNames[:3:3], harness.AppHost) {
		harness.BashIn(s.t, s.dir, append(s.lab.Docker(m), "FILE=FROM "+s.image+"\n"+lines), "docker build -q -t "+name+` - <<<"$FILE"`)
	}
	return name
}

func (s *swarm) nodeContainers() (ids []string) {
	for _, m := range harness.HostNames {
		ids = append(ids, s.runDocker(m, "ps", "--filter", "name=pgquorum_pg", "--format", "{{.ID}} {{.Image}}"))
	}
	return ids
}

// checkReplaced checks that all nodes run the good image, and how many of them have a new container.
func (s *swarm) checkReplaced(before []string, want int) {
	s.t.Helper()
	s.waitHealthy()
	replaced := 0
	for i, now := range s.nodeContainers() {
		if !strings.HasSuffix(now, " "+s.image) {
			s.t.Errorf("%s runs %q, want %s", harness.HostNames[i], now, s.image)
		}
		if now != before[i] {
			replaced++
		}
	}
	if replaced != want {
		s.t.Errorf("Swarm has replaced %d nodes, want %d", replaced, want)
	}
}
