// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const dataMount = "volumes: ['./db:/var/lib/postgresql/data']"

func TestChoiceOfService(t *testing.T) {
	const profiles = "db: {image: 'postgres:17', profiles: [sql], " + dataMount + "}, search: {image: 'pgvector/pgvector:pg17', profiles: [vectors, all], " + dataMount + "}"
	const sidecar = "a: {image: volume-backup, " + dataMount + "}, " // three nodes refuse an entrypoint, and name the service
	for _, c := range []struct{ services, env, want string }{
		{profiles, "COMPOSE_PROFILES=sql", "pgquorum-db/"},
		{profiles, "COMPOSE_PROFILES='web, all'", "pgquorum-search/"},
		{profiles, "COMPOSE_PROFILES=*", "both db and search"},
		{profiles, "", "both db and search"},
		{"db: {image: 'postgres:17', profiles: [sql], " + dataMount + "}, job: {image: 'postgres:17'}", "", "\n  docker compose --profile sql up -d\n"},
		{"a: {image: busybox, " + dataMount + "}, db: {image: 'postgres:17', " + dataMount + "}", "", "pgquorum-db/"},
		{"a: {image: busybox, " + dataMount + "}, db: {image: mine, environment: [POSTGRES_PASSWORD=x], " + dataMount + "}", "", "pgquorum-db/"},
		{"a: {image: 'postgres:17', " + dataMount + "}, db: {image: mine, environment: [POSTGRES_PASSWORD=x], " + dataMount + "}", "", "both a and db"},
		{sidecar + "db: {image: 'postgres:17', entrypoint: /start.sh, " + dataMount + "}", "", `service "db"`},
		{sidecar + "db: {image: 'postgres:17', command: sh -c 'exec docker-entrypoint.sh postgres', " + dataMount + "}", "", `service "db"`},
		{sidecar + "db: {image: mine, entrypoint: /start.sh, environment: [POSTGRES_PASSWORD=x], " + dataMount + "}", "", `service "db"`},
		{"a: {image: postgres-backup, " + dataMount + "}, db: {image: 'postgres:17', entrypoint: /start.sh, " + dataMount + "}", "", "both a and db"},
		{"a: {image: 'postgres:17', entrypoint: /backup.sh, " + dataMount + "}, db: {image: 'postgres:17', " + dataMount + "}", "", "pgquorum-db/"},
		{"a: {image: 'postgres:17', command: tar c ., " + dataMount + "}, db: {image: mine, " + dataMount + "}", "", "pgquorum-db/"},
	} {
		if said := (directory{"compose.yml": "services: {" + c.services + "}", ".env": c.env}).said("compose.yml"); !strings.Contains(said, c.want) {
			t.Errorf("%s with %s: want %q in\n%s", c.services, c.env, c.want, said)
		}
	}
}

// said returns the explanation, or the refusal.
func (d directory) said(from ...string) string {
	_, plan, err := d.plan(Options{Nodes: 3}, from...)
	if err != nil {
		return err.Error()
	}
	return plan.Explanation
}

// TestIncludedService: Compose's own loader gives the first node what the service had.
func TestIncludedService(t *testing.T) {
	d := directory{
		"compose.yml":       "include: [parts/all.yml, {path: [parts/db/db.yml, parts/db/more.yml]}]\nservices: {web: {image: busybox}}",
		"parts/all.yml":     "include: [{path: [db/db.yml, db/more.yml]}]",
		"parts/db/db.yml":   "services: {db: {image: 'postgres:17', env_file: .env, environment: {POSTGRES_USER: '${OWNER}'}, " + dataMount + "}}",
		"parts/db/more.yml": "services: {db: {environment: [TZ]}}",
		"parts/db/.env":     "OWNER=shop\nTZ=UTC\nPOSTGRES_PASSWORD=x",
	}
	for _, remedy := range []string{"OWNER=shop", "TZ=UTC"} {
		name, _, _ := strings.Cut(remedy, "=")
		if said := d.said("compose.yml"); !strings.Contains(said, "sets "+name+": copy that") {
			t.Fatalf("without %s: %s", name, said)
		}
		d[".env"] += remedy + "\n"
	}
	target, plan, err := d.plan(Options{Nodes: 1}, "compose.yml")
	must(t, err)
	maps.Copy(d, directory{target.Override: plan.Override, target.Dir + "/" + SettingsFile: plan.Settings})
	node := d.compose(t, []string{"compose.yml", target.Override})["db1"]
	data, err := filepath.Abs(target.server.data.Source)
	must(t, err)
	got := []string{target.server.data.Source, node.Volumes[0].Source, *node.Environment["POSTGRES_USER"], *node.Environment["TZ"], *node.Environment["POSTGRES_PASSWORD"]}
	if diff := cmp.Diff([]string{"./parts/db/db", data, "shop", "UTC", "x"}, got); diff != "" {
		t.Error(diff)
	}
}

func TestRemedies(t *testing.T) {
	service := func(keys string) string { return "services: {db: {" + keys + "}}" }
	ordinary := service("image: 'postgres:17', " + dataMount)
	for _, c := range []struct {
		directory
		want string
	}{
		{directory{"compose.yml": "include: [{path: sub/db.yml, project_directory: .}]", "sub/db.yml": ordinary}, "directory of sub/db.yml: move that file to ./"},
		{directory{"compose.yml": "", ".env": "COMPOSE_FILE=compose.yml:sub/db.yml", "sub/db.yml": ordinary}, "directory of sub/db.yml: move that file to ./"},
		{directory{"compose.yml": "include: [compose.yml, 'oci://example.com/app']\n" + ordinary}, "add that to each command"},
		{directory{"compose.yml": "include: ['${PART}.yml']"}, "docker run -e PART"},
		{directory{"compose.yml": service("image: 'postgres:17', volumes: ['${DATA}:/var/lib/postgresql/data']"), ".env": "A=${PWD}\nDATA=${A}/${B:-db}"}, `"${PWD}/db"`},
		{directory{"compose.yml": service("image: 'postgres:13-alpine', " + dataMount)}, "docker compose exec -T db sh -c 'pg_dumpall"},
		{directory{"compose.yml": service("image: 'postgres:99', " + dataMount)}, "a newer image of pgquorum"},
		{directory{"compose.yml": service("image: 'postgres:17'")}, "cp -a db:/var/lib/postgresql/data ./db-data\n"},
		{directory{"compose.yml": service("image: 'postgres:18'")}, "cp -a db:/var/lib/postgresql ./db-data\n"},
		{directory{"compose.yml": service("image: postgres")}, "cp -a db:/var/lib/postgresql ./db-data\n"},
		{directory{"compose.yml": service("image: postgres")}, "mount ./db-data/data at /var/lib/postgresql/data instead"},
		{directory{"compose.yml": service("image: postgres, environment: [PGDATA=/pg]")}, "cp -a db:/pg ./db-data\n"},
		{directory{"compose.yml": service("image: 'postgres:18', " + dataMount)}, "Remove the mount of ./db"},
		{directory{"compose.yml": service("image: 'postgres:17'"), "compose.override.yml": signed("db", "")}, "that it had at the last init"},
	} {
		if said := c.said("compose.yml"); !strings.Contains(said, c.want) {
			t.Errorf("%v: want %q in\n%s", c.directory, c.want, said)
		}
	}
}
