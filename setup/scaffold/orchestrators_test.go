// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestOrchestratorsFollowInit: the files for Swarm and Nomad give nodes and gateways the settings that init --hosts gives them.
func TestOrchestratorsFollowInit(t *testing.T) {
	files := written(t, "--hosts", shippedHosts)
	shared, _, _ := strings.Cut(files["pg1/"+envFile], ownHeading)
	_, initsGateway, _ := strings.Cut(files["pg1/"+composeFile], "\n  db:\n")
	settings := regexp.MustCompile(`(?m)^(PGQUORUM_\w+)=(.*)$`).FindAllStringSubmatch(shared, -1)
	// An orchestrator puts its gateways on any machines, so no node can expect one on its own.
	settings = slices.DeleteFunc(settings, func(s []string) bool { return s[1] == "PGQUORUM_IMAGE" || s[1] == "PGQUORUM_GATEWAY_EXPECTED" })
	if len(settings) == 0 || initsGateway == "" {
		t.Fatal("init writes no settings, or no gateway")
	}
	for _, o := range []struct{ path, gatewayBegins, line string }{
		{"compose/swarm.yml", " db: ", " NAME: ${NAME:-VALUE} "},
		{"examples/nomad/pgquorum.nomad.hcl", ` group "db" `, ` NAME = "VALUE" `},
	} {
		text, err := os.ReadFile("../../" + o.path)
		must(t, err)
		node, gateway, _ := strings.Cut(strings.Join(strings.Fields(string(text)), " "), o.gatewayBegins)
		for _, s := range settings {
			line := strings.NewReplacer("NAME", s[1], "VALUE", s[2]).Replace(o.line)
			if !strings.Contains(node, line) {
				t.Errorf("%s: the nodes lack%s", o.path, line)
			}
			if strings.Contains(initsGateway, s[1]+":") && !strings.Contains(gateway, line) {
				t.Errorf("%s: the gateways lack%s", o.path, line)
			}
		}
	}
}
