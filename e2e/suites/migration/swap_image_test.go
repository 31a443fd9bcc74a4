// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// These tests are about what only the user's image knows, and about its next major version.

const firstNodeSays = "docker compose exec -T db1 pgquorum status --json || true"

// newPlainShop starts a project with a server of this image, whose volume is mounted as up to version 17.
func newPlainShop(t *testing.T, major string, image func(*harness.Project) string) *shop {
	p := harness.NewProject(t, t.TempDir(), major)
	p.Sh(fmt.Sprintf(`cat >compose.yml <<END
services:
  db:
    image: %s
    environment:
      - POSTGRES_PASSWORD=owner
    volumes: ["data:/var/lib/postgresql/data"]
  app:
    image: localhost/library/postgres:%s
    init: true
    entrypoint: [sleep, infinity]
    environment: [PGHOST=db, PGUSER=postgres, PGPASSWORD=owner, PGCONNECT_TIMEOUT=10]
volumes: {data: {}}
END
docker compose up -d`, image(p), major))
	s := &shop{Project: p, major: major, service: "db", superuser: "postgres", use: func() {}}
	s.work("on the single server")
	return s
}

// TestSwapUnknownImage: an image's entrypoint keeps the data below PGDATA, gives the server an option, and empties a
// directory of another version. The server also has another port. Each refusal leaves the data alone, and its line cures it.
func TestSwapUnknownImage(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newPlainShop(t, "18", func(p *harness.Project) string {
		p.Sh(`cat >start <<'END'
export PGDATA=$PGDATA/v18
[ "$(cat $PGDATA/PG_VERSION)" = 18 ] || find /var/lib/postgresql/data -mindepth 1 -delete
exec docker-entrypoint.sh postgres -c work_mem=7MB
END
printf '%s\n' 'FROM localhost/library/postgres:18' 'ENV PGDATA=/var/lib/postgresql/data' 'COPY start /' 'ENTRYPOINT ["sh", "/start"]' |
	docker build -q -f - -t ` + p.Name + "-vendor .")
		return p.Name + "-vendor"
	})
	s.Sh(asApp("alter system set port = 6000") + "; sed -i 's/PGHOST=db/&, PGPORT=6000/' compose.yml; docker compose restart db; docker compose up -d")
	s.use = func() { s.expect(asApp("show work_mem"), "7MB") }
	s.work("on another port")

	s.Sh(harness.OneNodeBehindGateway("db"))
	s.printed = s.Swap("")
	s.Await(firstNodeSays, "had options that this node lacks")
	line := regexp.MustCompile(`command: \[.*?]`).FindString(strings.ReplaceAll(s.Sh(firstNodeSays), `\"`, `"`))
	s.leave()

	s.Sh("sed -i '/^  db:/a\\    " + line + "' compose.yml")
	s.Swap("")
	s.Await(firstNodeSays, "add PGPORT=6000 to the service's environment")
	s.Sh(`sed -i '/POSTGRES_PASSWORD/a\      - PGPORT=6000' compose.yml`)
	s.swap("")
	s.Sh(asApp("create extension pgquorum"))

	s.Sh("docker compose -f compose.yml up -d")
	s.Await("docker compose logs db", "THIS DATABASE IS IN A PGQUORUM CLUSTER")
	s.Sh("docker compose up -d")
	s.work("after a start without the override")
	s.leave()
}

// TestSwapNewMajorVersion: the tag and one command upgrade a swapped project. Its way back, and a moved mount, need init.
func TestSwapNewMajorVersion(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newPlainShop(t, "15", func(*harness.Project) string { return "localhost/library/postgres:15" })
	s.swap("--backup ./backups")
	s.Sh(s.exec("pgquorum backup --wait"))
	s.Sh(asApp("create table dropped as select 'before the upgrade' a"))
	s.Sh(asApp("drop table dropped"))
	s.Await(s.exec("pgquorum backups --drops"), "dropped")
	const version, volume = "select current_setting('server_version_num')::int / 10000", "/var/lib/postgresql"
	for _, node := range []string{"db1", "db2", "db3"} {
		s.Await("docker compose exec -T "+node+" ls "+volume+"/data/pgquorum-cluster/pgquorum/kit | grep -x 15", "15")
	}
	s.Sh("docker tag " + harness.OfficialImage(t, "18") + " localhost/library/postgres:18; sed -i '0,/postgres:15/s//postgres:18/' compose.yml; docker compose up -d")
	s.work("with the new tag")
	s.expect(asApp(version), "15")
	s.expect("docker compose exec -T db1 cat "+volume+"/data/PG_VERSION", "18")
	s.Sh(s.exec("pgquorum status --wait"))
	s.Sh("! docker compose exec -T db1 pgquorum leave 2>refusal && grep 'give the service an image of 15 ' refusal")
	s.Sh("sed -i '0,/postgres:18/s//postgres:15/' compose.yml; docker compose up -d")
	s.work("with the old tag again")
	s.Sh("sed -i '0,/postgres:15/s//postgres:18/' compose.yml")
	s.Sh(manual.Block(t, "swap-upgrade"))
	s.work("after the upgrade")
	s.expect(asApp(version), "18")
	s.Sh(s.exec("pgquorum status --wait") + "; " + s.exec("pgquorum upgrade --finish"))
	at := strings.Fields(harness.LineWith(s.Sh(s.exec("pgquorum backups --drops")), "dropped"))[0]
	dump := strings.Replace(manual.Block(t, "swap-dump-old"), "postgres:15", "localhost/library/postgres:15", 1)
	s.Sh("MOMENT=" + at + " DATABASE=postgres TABLE=dropped\n" + dump + "\ngrep 'before the upgrade' table.sql")
	s.Sh("! docker compose exec -T db1 pgquorum leave 2>refusal && grep 'add PGDATA=" + volume + "/data ' refusal")
	s.work("after the refused departure")

	s.Sh("sed -i 's," + volume + "/data," + volume + ",' compose.yml; docker compose up -d")
	for _, node := range []string{"db1", "db2", "db3"} {
		s.Await("docker compose exec -T "+node+" pgquorum status --json || true", "now mounts the data at "+volume+",")
	}
	s.swap("")
	s.leave()
	s.Sh(s.exec("test ! -e "+volume+"/PG_VERSION") + "; " + s.exec("test -e "+volume+"/18/docker/global"))
}
