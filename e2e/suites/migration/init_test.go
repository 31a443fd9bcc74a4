// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const initLine = `docker run --rm -v "$PWD:/out" pgquorum:18 init --from compose.yml --nodes 1`

// newBareShop has a client app, and a service db with a password and these keys.
func newBareShop(t *testing.T, major, keys string) *shop {
	s := &shop{Project: harness.NewProject(t, t.TempDir(), major), service: "db", use: func() {}}
	s.Sh(fmt.Sprintf(`cat >compose.yml <<'END'
services:
  db:
    environment: {POSTGRES_PASSWORD: hunter2}
    %s
  app: {image: localhost/library/postgres:%s, init: true, entrypoint: [sleep, 1h], environment: [PGHOST=db, PGUSER=postgres, PGPASSWORD=hunter2]}
END`, keys, major))
	return s
}

// refusal returns what a script says, which has to fail.
func (s *shop) refusal(script string) string {
	s.T.Helper()
	said, err := s.Try("exec 2>&1; " + script)
	if err == nil {
		s.T.Fatalf("%s succeeds:\n%s", script, said)
	}
	return said
}

// TestInitInRepository: the compose file is in a folder of the application's repository, which is the build's context and
// has the env file. It includes the database. An ordinary user owns it all, and builds.
func TestInitInRepository(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	s := newBareShop(t, "18", "")
	s.Sh(`mkdir -p deploy/parts; mv .env prod.env; echo POSTGRES_PASSWORD=hunter2 >db.env; printf '*.env\r\n!Docker*' >.dockerignore
		printf 'FROM scratch\nCOPY . /\nCMD ["none"]\n' >Dockerfile
		{ printf 'include: [parts/db.yml]\nservices:\n  web: {build: .., profiles: [later]}\n'; grep app: compose.yml; } >deploy/compose.yml; rm compose.yml
		echo 'services: {db: {image: "localhost/library/postgres:18", env_file: ../../db.env, volumes: ["./data:/var/lib/postgresql"]}}' >deploy/parts/db.yml
		printf '\r\ndeploy/parts/data' >>.dockerignore; echo /deploy/parts/data >.gitignore; chown -R 1234:1234 .; chmod 755 ..`)
	const there, compose = "cd deploy; ", "docker compose --env-file ../prod.env "
	s.Sh(there + compose + "up -d")
	s.Await(there+compose+`exec -T app psql -XAtw -c 'create table orders as select 42'`, "SELECT 1")

	wider := harness.LineWith(s.refusal(there+initLine+" --nodes 3 --backup ./backups --env-file ../prod.env"), "docker run --rm")
	s.Sh(there + harness.LineWith(s.Sh(there+wider), " up -d"))
	s.Await(there+compose+`exec -T app psql -XAtw -c 'table orders'`, "42")
	s.Sh(there + compose + "exec -T db pgquorum status --wait; " + compose + "exec -T db pgquorum backup --wait")

	const private = ` | grep -E 'secret|_key|(settings|backup)\.env|backups/db/|db[23]/' || :`
	s.expect("git init -q; git -c safe.directory=\"$PWD\" add -A; git -c safe.directory=\"$PWD\" ls-files >staged; cat staged"+private, "")
	s.Sh(fmt.Sprintf(`setpriv --reuid 1234 --regid 1234 --groups "$(stat -c %%g /var/run/docker.sock)" env DOCKER_CONFIG=/nonexistent docker build -q -t %s-web .
		id=$(docker create %[1]s-web); docker export $id | tar -t >copied; docker rm $id; grep -q deploy/compose.override.yml copied`, s.Name))
	s.expect("cat copied"+private, "")

	s.T.Log("the program that runs stays, although three versions are newer")
	s.Sh(there + "ls pgquorum-db/pgquorum-* >running; touch pgquorum-db/pgquorum-0000000{1,2,3}; " + wider + " --build")
	s.expect(there+"test -f $(cat running); ls pgquorum-db/pgquorum-0000000? | wc -l", "2")

	s.T.Log("the data is served again with all that a fresh clone gets from init")
	s.Sh(there + "rm pgquorum-db/pgquorum[-_]* pgquorum-db/settings.env")
	s.Sh(there + harness.LineWith(s.Sh(there+wider+" --build=false"), " up -d") + " --force-recreate")
	s.Await(there+compose+`exec -T app psql -XAtw -c 'table orders'`, "42")
	s.Sh(there + compose + "exec -T db pgquorum status --wait")
}

// TestInitRemedyWithoutVolume: the tag tells no version.
func TestInitRemedyWithoutVolume(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newBareShop(t, "18", "image: $COMPOSE_PROJECT_NAME-hub/library/postgres")
	s.Sh("docker tag localhost/library/postgres:18 " + s.Name + "-hub/library/postgres")
	s.start()
	said := s.refusal(initLine)
	s.Sh(harness.LineWith(said, "docker compose cp"))
	mount := regexp.MustCompile(`Add (\S+) to its volumes`).FindStringSubmatch(said)[1]
	s.Sh(fmt.Sprintf(`sed -i '/^  db:/a\    volumes: ["%s"]' compose.yml; docker compose up -d`, mount))
	s.work("on the copy")
	s.swapOneNode("")
}

// TestInitRemedyForOldVersion: a server of 15 plays one of 13, by its tag and by the form of its passwords.
func TestInitRemedyForOldVersion(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newBareShop(t, "15", "image: $COMPOSE_PROJECT_NAME-hub/library/postgres:13\n    volumes: [./old:/var/lib/postgresql/data]")
	s.Sh(fmt.Sprintf(`docker tag localhost/library/postgres:15 %[1]s-hub/library/postgres:13; docker tag %[2]s %[1]s-hub/library/postgres:17`, s.Name, harness.OfficialImage(t, "17")))
	s.start()
	s.Sh(asApp("set password_encryption = md5; alter role postgres password 'hunter2'"))
	said := s.refusal(initLine)
	step := func(part string) {
		line := harness.LineWith(said, part)
		s.Sh(strings.ReplaceAll(line[strings.Index(line, "docker compose"):], "~/", "./"))
	}
	step("pg_dumpall")
	s.Sh(`sed -i 's/postgres:13/postgres:17/; s,./old,./new,; s/{POSTGRES_/{POSTGRES_HOST_AUTH_METHOD: md5, POSTGRES_/' compose.yml`)
	step("pg_isready")
	step("psql")
	s.work("on the new version")
	s.swapOneNode("")
}
