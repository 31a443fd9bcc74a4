// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// No manager runs here. Each of these functions takes the steps of one for the file in its text box, with the variables that it keeps.
var deployments = map[string]func(*managed){
	"dokploy": func(m *managed) {
		m.Sh(`code=etc/dokploy/compose/shop/code; rm -rf $code; mkdir -p $code; cp box $code/docker-compose.yml; cp variables $code/.env; cd $code
			docker compose -p ` + m.Name + ` --env-file .env -f docker-compose.yml up -d --build --remove-orphans`)
	},
	"coolify": func(m *managed) {
		m.Sh("mkdir -p service; cp variables service/.env")
		m.write("service/docker-compose.yml", asCoolifyWritesIt(m.T, m.Sh("cat box"), m.Name))
		m.Sh("docker compose --project-directory service -f service/docker-compose.yml --project-name " + m.Name + " up -d --remove-orphans --force-recreate --build")
	},
	"komodo": func(m *managed) {
		m.Sh(`rm -rf stack; mkdir stack; cp box stack/compose.yaml; cp variables stack/.env; cd stack
			for step in config pull 'up -d'; do docker compose -p ` + m.Name + ` -f compose.yaml --env-file .env $step; done`)
	},
	// Its directory is in its own container, so the host has none.
	"portainer": func(m *managed) {
		m.Sh(`docker compose -p ` + m.Name + ` --project-directory "$PWD/data/compose/7" --env-file variables -f - up -d --wait <box; test ! -e data`)
	},
}

// asCoolifyWritesIt expands the anchors, renames the volumes, and gives each service a name, a restart policy and all variables.
func asCoolifyWritesIt(t *testing.T, text, id string) string {
	var file struct {
		Services map[string]map[string]any
		Volumes  map[string]any
	}
	if err := yaml.Unmarshal([]byte(text), &file); err != nil {
		t.Fatal(err)
	}
	file.Volumes = map[string]any{}
	for name, own := range file.Services {
		service := map[string]any{"restart": "unless-stopped"}
		maps.Copy(service, own)
		service["container_name"], service["env_file"] = name+"-"+id, []string{".env"}
		mounts, _ := service["volumes"].([]any)
		for i, mount := range mounts {
			if source, rest, _ := strings.Cut(mount.(string), ":"); !filepath.IsAbs(source) {
				renamed := id + "_" + source + "-renamed"
				mounts[i], file.Volumes[renamed] = renamed+":"+rest, map[string]string{"name": renamed}
			}
		}
		file.Services[name] = service
	}
	written, err := yaml.Marshal(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(written)
}

// managedFile shares its variables with the application. Its own images are on this machine alone.
const managedFile = `# The shop
services:
    db:
        image: localhost/library/postgres:%s
        pull_policy: never
        environment: &login
            POSTGRES_PASSWORD: ${PASSWORD:?}
        volumes:
            - data:%s
    app:
        image: localhost/library/postgres:%[1]s
        pull_policy: never
        entrypoint: [sleep, infinity]
        stop_signal: SIGKILL
        environment: {<<: *login, PGHOST: db, PGUSER: postgres, PGPASSWORD: "${PASSWORD}", PGCONNECT_TIMEOUT: 10}
volumes:
    data:
`

// managed is a project of a manager. Its user has a terminal in which Compose finds no file.
type managed struct {
	*shop
	steps    func(*managed)
	provider string // the image
	key      string // as a line of the variables
}

func newManaged(t *testing.T, manager, major, mount string) *managed {
	p := harness.NewProject(t, t.TempDir(), major)
	m := &managed{shop: &shop{Project: p, service: "db", use: func() {}}, steps: deployments[manager], provider: p.Name + "-program"}
	m.write("old.yml", strings.ReplaceAll(fmt.Sprintf(managedFile, major, mount), "\n", "\r\n"))
	m.Sh("echo PASSWORD=owner >variables; docker tag " + harness.GatewayImage() + " " + m.provider)
	m.deploy("old.yml", "on the plain server")
	return m
}

func (m *managed) write(name, text string) {
	if err := os.WriteFile(filepath.Join(m.Dir, name), []byte(text), 0o644); err != nil {
		m.T.Fatal(err)
	}
}

// print runs the manual's block, and keeps the key that it shows.
func (m *managed) print(backups string) {
	said := m.Sh("exec 2>&1; " + harness.FilledBlock(m.T, "manager-print", "pgquorum-gateway", m.provider, "/mnt/backups", backups+" --image "+m.provider, "compose.yml", "old.yml"))
	m.key = harness.LineWith(said, "PGQUORUM_BACKUP_KEY=")
	m.expect("grep -c 'pull_policy: never' pasted.yml; ! grep AGE-SECRET pasted.yml", "3")
}

func (m *managed) deploy(file, stage string) {
	m.T.Helper()
	m.Sh("cp " + file + " box")
	m.steps(m)
	m.work(stage)
}

func (m *managed) awaitBackup() {
	m.Await(harness.FilledBlock(m.T, "manager-status", "shop", m.Name), "")
	m.Sh(m.exec("pgquorum backup --wait"))
}

// TestManagers: each deployment of a pasted file keeps every row and backup.
func TestManagers(t *testing.T) {
	needs.Declare(t, needs.Long)
	for _, manager := range slices.Sorted(maps.Keys(deployments)) {
		t.Run(manager, func(t *testing.T) {
			m := newManaged(t, manager, "18", "/var/lib/postgresql")
			m.print(m.Dir + "/backups")
			m.Sh("echo " + m.key + " >>variables")
			m.deploy("pasted.yml", "with the pasted file")
			m.awaitBackup()
			moment, rows := m.Sh(asApp(`select to_json(now())#>>'{}'`)), m.rows
			m.deploy("pasted.yml", "after a second deployment")
			m.Sh("docker compose -p " + m.Name + " down")
			m.deploy("pasted.yml", "after a stop")
			m.expectBackedUp()
			m.expect(m.exec("pgquorum dump --at "+moment+" -t orders | grep -c ^order-"), strconv.Itoa(rows))
			m.expectFolders(1)
			m.expect("docker compose -p "+m.Name+" ps -a --format '{{.State}}'", "running\nrunning\nrunning") // or the manager shows trouble
			m.expect("docker compose exec -T app printenv | grep -c PGQUORUM_IN_PLACE || :", "0")
			m.deploy("old.yml", "with the old file")
			m.Sh(m.exec("test ! -e /usr/local/sbin/pgquorum"))
		})
	}
}

// hear runs a command of pgquorum, which may fail, and returns what it says. That and the log must not name what this user lacks.
func (m *managed) hear(command string) string {
	m.T.Helper()
	said := m.Sh(m.exec("pgquorum "+command) + " 2>&1 || :")
	all := said + m.Sh("docker compose -p "+m.Name+" logs db")
	if line := regexp.MustCompile(`.*(\boverride\b|pgquorum-db/|init --from|\.env\b).*`).FindString(all); line != "" {
		m.T.Errorf("pgquorum %s, or the log, says: %s", command, line)
	}
	return said
}

func (m *managed) expectToHear(command, want string) {
	m.T.Helper()
	if said := m.hear(command); !strings.Contains(said, want) {
		m.T.Fatalf("pgquorum %s does not say %q:\n%s", command, want, said)
	}
}

// releaseProgram puts the same program with another version under the provider's name.
func (m *managed) releaseProgram() (before, after string) {
	before = strings.TrimPrefix(m.Sh(m.exec("pgquorum version")), "pgquorum ")
	after = before[:len(before)-1] + "9"
	if after == before {
		after = before[:len(before)-1] + "8"
	}
	m.Sh("mkdir release; " + m.exec("cat /usr/local/sbin/pgquorum") + " >release/pgquorum; chmod 755 release/pgquorum")
	program, err := os.ReadFile(filepath.Join(m.Dir, "release/pgquorum"))
	if err != nil {
		m.T.Fatal(err)
	}
	m.write("release/pgquorum", string(bytes.ReplaceAll(program, []byte(before), []byte(after))))
	m.Sh(fmt.Sprintf(`printf '%%s\n' 'FROM %s' 'COPY pgquorum /usr/local/bin/' >release/Dockerfile; docker build -q -t %s release`, harness.GatewayImage(), m.provider))
	return before, after
}

// TestManagedYear does all that the manual promises, under the manager that deletes the directory.
func TestManagedYear(t *testing.T) {
	needs.Declare(t, needs.Long)
	const dataDir = "/var/lib/postgresql/data"
	m, store := newManaged(t, "dokploy", "17", dataDir), harness.StartS3(t, "")
	m.print("'" + store.Address + "'")
	m.Sh("printf '%s\\n' AWS_ACCESS_KEY_ID=" + harness.S3KeyID + " AWS_SECRET_ACCESS_KEY=" + harness.S3Secret + " >>variables")
	m.deploy("pasted.yml", "without the key")
	m.Await(m.exec("pgquorum status || :"), "PGQUORUM_BACKUP_KEY")
	m.expectToHear("status", "no backups are taken")
	m.expectToHear("doctor", "plain_server")
	if objects, err := store.Local.List(t.Context(), ""); err != nil || len(objects) > 0 {
		t.Fatalf("the bucket has %v: %v", objects, err)
	}

	m.Sh("echo " + m.key + " >>variables")
	m.deploy("pasted.yml", "with the key")
	m.awaitBackup()
	m.expectToHear("status", "restorable to any time")
	m.expectToHear("backups", "encrypted")
	m.hear("doctor")
	m.expect(asApp("create extension pgquorum; select count(*) from pg_extension where extname = 'pgquorum'"), "1")

	moment := m.Sh(asApp(`select to_json(now())#>>'{}'`))
	m.Sh(asApp("drop table orders"))
	m.Sh(m.exec("pgquorum dump --at "+moment+" -t orders") + " | docker compose exec -T app psql -Xqw -v ON_ERROR_STOP=1")
	m.work("with the table back")
	m.expectToHear("restore --at "+moment, "--may-lose-commits")

	before, after := m.releaseProgram()
	started := m.Sh(asApp(serverStart))
	// Some versions of Compose recreate db with its dependency, and the others do this.
	m.Sh("cd etc/dokploy/compose/shop/code; docker compose -p " + m.Name + " up -d --wait db-pgquorum")
	m.work("beside a refilled volume")
	m.expect(m.exec("pgquorum version"), "pgquorum "+after)
	m.expect(asApp(serverStart), started)
	m.awaitBackup()
	m.expect(m.exec("sh -c 'for program in /usr/local/sbin/.pgquorum-*/pgquorum; do $program version; done' | grep -cF "+before), "1")
	m.Sh(harness.FilledBlock(t, "manager-update", "pgquorum-gateway", m.provider) + " 2>said; ! grep AGE-SECRET said")
	m.expect("diff pasted.yml updated.yml | grep -c '^[<>]' || :", "2")
	m.deploy("updated.yml", "after the update")
	m.Await(m.exec("pgquorum status --json || :"), after)
	m.expectBackedUp()
	m.expectFolders(1)

	m.Sh(asApp(harness.ClearAttverSQL))
	m.Sh("docker tag " + harness.OfficialImage(t, "18") + ` localhost/library/postgres:18
		sed -i '0,/postgres:17/s//postgres:18/' updated.yml old.yml; sed -i 's|^\( *\)POSTGRES_PASSWORD.*|&\n\1PGDATA: ` + dataDir + `|' old.yml`)
	m.deploy("updated.yml", "with the new tag")
	m.Sh(m.exec("pgquorum status --wait"))
	m.T.Log(m.hear("upgrade"))
	m.work("after the upgrade")
	m.expect(asApp("select current_setting('server_version_num')::int / 10000"), "18")
	m.awaitBackup()
	m.work("before the host is lost")
	m.expectBackedUp()
	m.hear("status")

	m.Sh("docker compose -p " + m.Name + " down -v -t 0; echo PGQUORUM_RESTORE=latest >>variables")
	m.deploy("updated.yml", "on a new host")
	m.Sh(m.exec("pgquorum status --wait"))
	m.hear("status")
	m.Sh("sed -i /RESTORE/d variables")
	m.deploy("updated.yml", "without the order to restore")
	m.awaitBackup()
	m.expectBackedUp()

	m.expectToHear("leave", "without the lines of pgquorum")
	m.hear("status")
	m.deploy("old.yml", "with the old file")
}
