// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"context"
	"fmt"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// The gateway's port is on an address that each machine has for itself, since all have the same compose file.
const (
	gatewayAddress    = "192.0.2.1"
	addGatewayAddress = "ip address add " + gatewayAddress + "/32 dev lo"
)

func (p *project) publishOnLateAddress() {
	p.t.Helper()
	for _, machine := range []string{first, second} {
		p.asRoot(machine, addGatewayAddress)
	}
	p.sh(first, `sed -i 's/"5432:5432"/"`+gatewayAddress+`:5432:5432"/' compose.yml`)
}

// awaitStranded proves that Docker has given up a service's container, and waits until the starter has seen that.
func (p *project) awaitStranded(machine, service string) {
	p.t.Helper()
	script := fmt.Sprintf(`docker inspect -f '{{.State.Running}} {{.State.Error}}' feeds-%s-1 | grep '^false .*cannot assign requested address'
		docker logs --since "$(docker inspect -f '{{.State.StartedAt}}' feeds-db-starter-1)" feeds-db-starter-1 2>&1 | grep 'waits for an address.*feeds-%[1]s-1'`, service)
	p.must(docker.Wait(harness.Deadline(p.t, harness.HangTimeout), script, func(ctx context.Context) error {
		_, err := p.lab.Run(ctx, machine, "sh", "-ec", script) // ssh needs the address
		return err
	}))
}

// bootBeforeVPN expects the machine's ports back. The third is the witness.
func (p *project) bootBeforeVPN(machine string) {
	p.t.Helper()
	p.must(p.lab.BootWithoutAddress(p.ctx, machine))
	p.awaitStranded(machine, "db-node")
	if machine != third {
		p.awaitStranded(machine, "db")
	}
	if machine == second { // as Docker 29.0 to 29.9 leave them
		p.asRoot(machine, "docker network disconnect feeds_default feeds-db-node-1; docker network disconnect feeds_default feeds-db-1")
	}
	p.must(p.lab.GiveAddress(p.ctx, machine))
	p.asRoot(machine, addGatewayAddress)
	p.await(machine, "docker compose port db-node 8008 | grep '^127.0.0.1:[1-9]'")
	ports := fmt.Sprintf(`%s:7432\n%[1]s:7433\n%s:5432\n`, p.lab.Address(machine), gatewayAddress)
	if machine == third {
		ports = p.lab.Address(machine) + `:7432\n`
	} else {
		p.await(machine, "docker compose exec -T db pgquorum health --ready")
	}
	p.run(machine, publishedPorts+" | grep -v :8080$", "^"+ports+"$")
}

// checkStopIsKept: the starter brings back the gateway, and not the node that the user has stopped. It looks at the node first.
func (p *project) checkStopIsKept(machine string) {
	p.t.Helper()
	p.sh(machine, "docker compose stop db-node")
	p.must(p.lab.Shutdown(p.ctx, machine))
	p.must(p.lab.Boot(p.ctx, machine))
	p.awaitStranded(machine, "db")
	p.asRoot(machine, addGatewayAddress)
	p.await(machine, "docker compose exec -T db pgquorum health --ready")
	p.run(machine, "docker compose ps --services | sort", `^app\ndb\ndb-starter\n$`)
	p.run(machine, "docker compose --progress quiet stop; docker ps -q; docker inspect -f '{{.State.ExitCode}}' feeds-db-starter-1", `^0\n$`)
	p.sh(machine, "docker compose up -d")
	p.primary(machine)
}
