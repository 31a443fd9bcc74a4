// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestInitUnderAManager starts a project where and as Dokploy would, and follows the steps of init's refusal.
func TestInitUnderAManager(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newBareShop(t, "18", "image: localhost/library/postgres:18\n    volumes: ['data:/var/lib/postgresql']")
	const managed = "etc/dokploy/compose/shop/code"
	compose := "cd " + managed + "; docker compose -f compose.yml -p " + s.Name + " "
	s.Sh("printf '\nvolumes: {data: {}}\n' >>compose.yml; rm .env; mkdir -p " + managed + "; mv compose.yml " + managed + "; " + compose + "up -d")
	s.Await(compose+`exec -T app psql -XAtw -c 'create table notes as select 42'`, "SELECT 1")

	said := s.refusal("cd " + managed + "; " + initLine + " --backup ./backups")
	if !strings.Contains(said, "belongs to Dokploy") || !strings.Contains(said, "COMPOSE_PROJECT_NAME=NAME") {
		t.Fatal(said)
	}
	s.expect("ls -A "+managed, "compose.yml")

	s.Sh(compose + "stop")
	s.Sh("cp -a " + managed + "/. .; echo COMPOSE_PROJECT_NAME=" + s.Name + " >>.env; rm -r etc")
	s.swapOneNode("")
	s.expect(asApp("table notes"), "42")
}
