// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/google/go-cmp/cmp"

	"github.com/pgquorum/pgquorum/internal/textfile"
)

var rewrite = flag.Bool("rewrite", false, "write the golden files")

// The container tests run the same projects.
var projects = map[string]struct {
	file string
	Options
}{
	"workflow": {"compose.yml", Options{Nodes: 3, PagePort: 12401}},
	"social":   {"docker-compose.yml", Options{Nodes: 3, Checksums: true, Backups: true}},
	"photos":   {"docker-compose.yml", Options{Nodes: 1}},
	"cloud":    {"compose.yaml", Options{Nodes: 3}},
	"chat":     {"docker-compose.yaml", Options{Nodes: 3, Backups: true, BackupDir: "./backups/chat_db"}},
	"feeds":    {"compose.yml", Options{Nodes: 1, PagePort: 12401}},
}

type directory map[string]string

func (d directory) read(name string) ([]byte, error) {
	if text, ok := d[name]; ok {
		return []byte(text), nil
	}
	return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
}

func (d directory) plan(o Options, from ...string) (Target, Plan, error) {
	target, err := Find(d.read, nil, from, "")
	if err != nil {
		return target, Plan{}, err
	}
	plan, err := target.Plan(o, "program")
	return target, plan, err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func load(t *testing.T, project string) directory {
	d, files := directory{}, os.DirFS("testdata/projects/"+project)
	must(t, fs.WalkDir(files, ".", func(name string, _ fs.DirEntry, err error) error {
		if text, err := fs.ReadFile(files, name); err == nil {
			d[name] = string(text)
		}
		return err
	}))
	return d
}

func (p Plan) String() string {
	return strings.Join([]string{p.Explanation, p.Dockerfile, p.Settings, p.Override}, "========\n")
}

func TestGolden(t *testing.T) {
	for name, p := range projects {
		_, plan, err := load(t, name).plan(p.Options, p.file)
		must(t, err)
		expectGolden(t, name, plan)
	}
}

func expectGolden(t *testing.T, name string, plan Plan) {
	golden := "testdata/" + name + ".txt"
	if *rewrite {
		must(t, os.WriteFile(golden, []byte(plan.String()), 0o644))
	}
	want, err := os.ReadFile(golden)
	must(t, err)
	if diff := cmp.Diff(string(want), plan.String()); diff != "" {
		t.Errorf("%s:\n%s", golden, diff)
	}
	if strings.Contains(plan.String(), "hunter2") {
		t.Errorf("%s: the password is copied", name)
	}
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	for editor, save := range map[string]func(string) string{
		"CR LF":            strings.NewReplacer("\n", "\r\n").Replace,
		"BOM":              func(s string) string { return "\ufeff" + s },
		"BOM and CR LF":    func(s string) string { return "\ufeff" + strings.ReplaceAll(s, "\n", "\r\n") },
		"UTF-16":           func(s string) string { return textfile.EncodeLike("\xff\xfe", strings.ReplaceAll(s, "\n", "\r\n")) },
		"trailing spaces":  strings.NewReplacer("\n", "  \n").Replace,
		"no final newline": strings.TrimSpace,
		"an old heading":   strings.NewReplacer("# Shaped", "---\nversion: '3.8'\n# Shaped").Replace,
	} {
		for name, p := range projects {
			d := load(t, name)
			target, clean, err := d.plan(p.Options, p.file)
			must(t, err)
			for file, text := range d {
				d[file] = save(text)
			}
			if _, saved, err := d.plan(p.Options, p.file); err != nil || !cmp.Equal(saved, clean) {
				t.Errorf("%s with %s: %v\n%s", name, editor, err, cmp.Diff(clean, saved))
			}
			d[target.Override] = save(clean.Override)
			if _, again, err := d.plan(p.Options, p.file); err != nil || again.Override != clean.Override {
				t.Errorf("%s with %s, repeated: %v", name, editor, err)
			}
		}
	}
}

// TestAsComposeLoadsIt uses the loader of a recent Compose. The container tests may have an older one.
func TestAsComposeLoadsIt(t *testing.T) {
	for name, p := range projects {
		t.Run(name, func(t *testing.T) {
			d := load(t, name)
			target, plan, err := d.plan(p.Options, p.file)
			must(t, err)
			old := d.compose(t, target.files.names)[target.Service]
			maps.Copy(d, directory{target.Override: plan.Override, target.Dir + "/" + SettingsFile: plan.Settings, target.Dir + "/" + BackupFile: ""})
			services := d.compose(t, append(target.files.names, target.Override))
			gateway := services[target.Service]
			outside := func(s types.ServiceConfig) []any { return []any{s.Ports, s.Networks, s.ContainerName, s.Labels} }
			if diff := cmp.Diff(outside(old), outside(gateway)); diff != "" {
				t.Error(diff)
			}
			for i, name := range append(target.nodes(p.Nodes), target.Service) {
				s := services[name]
				hasData := slices.ContainsFunc(s.Volumes, func(v types.ServiceVolumeConfig) bool {
					return filepath.Base(v.Source) == filepath.Base(old.Volumes[0].Source)
				})
				isFirst, isBuilt := i == 0, plan.Dockerfile != ""
				builder := isBuilt && isFirst || !isBuilt && name == target.Service && old.Build != nil
				followsImage := s.Image == old.Image || old.Build != nil && s.Image == "shop-"+target.Service
				if hasData != isFirst || (s.Build != nil) != builder || followsImage == isBuilt {
					t.Errorf("%s has the volumes %v, and builds %v as %s", name, s.Volumes, s.Build, s.Image)
				}
				for key, value := range old.Environment {
					if key != "PGDATA" && !cmp.Equal(s.Environment[key], value) {
						t.Errorf("%s lacks %s", name, key)
					}
				}
				delete(s.Labels, "pgquorum.swap")
				claims := len(s.Ports) + len(s.Labels) + len(s.ContainerName)
				if len(s.Ports) == 1 && s.Ports[0].Target == 8008 && s.Ports[0].HostIP == "127.0.0.1" { // its status page
					claims--
				}
				for _, network := range s.Networks {
					if network != nil {
						claims += len(network.Aliases)
					}
				}
				if name != target.Service && (claims > 0 || len(old.Command) > 0 && !slices.Equal(s.Command, old.Command)) {
					t.Errorf("%s has %v, and runs %v", name, outside(s), s.Command)
				}
			}
		})
	}
}

func (d directory) compose(t *testing.T, files []string) types.Services {
	t.Chdir(t.TempDir())
	for name, text := range d {
		must(t, os.MkdirAll(filepath.Dir(name), 0o755))
		must(t, os.WriteFile(name, []byte(text), 0o644))
	}
	return loadProject(t, files)
}

// loadProject reads the working directory.
func loadProject(t *testing.T, files []string) types.Services {
	options, err := cli.NewProjectOptions(files, cli.WithName("shop"), cli.WithEnvFiles(), cli.WithDotEnv)
	must(t, err)
	project, err := options.LoadProject(t.Context())
	must(t, err)
	return project.Services
}

const plain = "{image: 'postgres:17', volumes: ['data:/var/lib/postgresql/data']}"

// changed is a project whose service db differs from plain by some keys.
func changed(keys string) directory {
	return directory{
		"compose.yml":  "x-db: &db " + plain + "\nvolumes: {data: {}, fast: {}}\nservices:\n  db:\n    <<: *db\n    " + keys + "\n",
		"sub/base.yml": "services: {base: {env_file: [{path: none.env, required: false}, db.env]}}",
		"sub/db.env":   "export PGDATA='/var/lib/postgresql/data/a$b'",
	}
}

func TestRefusals(t *testing.T) {
	for keys, want := range map[string]string{
		"image: postgres:13-alpine":        "runs Postgres 13",
		"image: pgvector/pgvector:pg12":    "runs Postgres 12",
		"image: bitnami/postgresql:16":     "outside the data directory",
		"image: $IMAGE":                    "docker run -e IMAGE",
		"image: ${IMAGE":                   "line 6: a ${ begins no variable",
		"image: null":                      "neither image nor build",
		"image: [a]":                       "line 6",
		"image: postgres:18":               "/var/lib/postgresql/18/docker is on no named volume",
		"volumes: []":                      "on no named volume",
		"entrypoint: /start.sh":            "entrypoint of its own",
		"command: sh -c 'exec postgres'":   `begins with "sh"`,
		"command: -c fsync=off":            "argument -c fsync=off",
		"command: -k /tmp":                 "where the gateway looks",
		"command: -p $PORT":                "depends on PORT",
		"network_mode: host":               "network_mode",
		"pid: host":                        "PID 1",
		"deploy: {replicas: 2}":            "2 replicas",
		"volumes_from: [other]":            "volumes_from",
		"env_file: ../db.env":              "mount it too: open ../db.env",
		"environment: [PGDATA]":            "depends on PGDATA",
		"environment: [PGQUORUM_PEERS=db]": "cluster already",
		"environment: [PGQUORUM_TUNA=on]":  "PGQUORUM_TUNA",
		"extends: db":                      "in a circle",
		"container_name: db2":              "host name db2",
		"\n  other: *db":                   "both db and other",
		"\n\tuser: me":                     "not a compose file",

		"volumes: [/var/lib/postgresql/data]":                                           "on no named volume",
		"volumes: ['data:/var/lib/postgresql']":                                         "on no named volume",
		"volumes: ['data:/var/lib/postgresql/data', './c:/var/lib/postgresql/data/c']":  "inside the data directory",
		"volumes: ['data:/var/lib/postgresql/data', 'sockets:/run/postgresql/']":        "shares its socket",
		"environment: {POSTGRES_INITDB_WALDIR: /wal}":                                   "WAL directory",
		"command: -c hba_file=/var/lib/postgresql/data/hba":                             "names the data directory",
		`build: {dockerfile_inline: "FROM postgres AS a\nENTRYPOINT /mine.sh\nFROM a"}`: "entrypoint of its own",

		"networks: {a: {ipv4_address: 10.0.0.2}}\nnetworks: {a: {ipam: {config: [{subnet: 10.0.0.0/30}]}}}": "no room",
	} {
		if _, _, err := changed(keys).plan(Options{Nodes: 3}, "compose.yml"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v; want %q", keys, err, want)
		}
	}
}

func TestVariants(t *testing.T) {
	for keys, want := range map[string]string{
		"image: postgres:${TAG}\n    user: me":                               `BASE: "postgres:${TAG}"`,
		"read_only: true\n    image: postgres:16":                            "because with read_only",
		"cap_add: [CHOWN]":                                                   "user: root",
		"network_mode: service:vpn\n  vpn: {image: vpn, networks: [tunnel]}": "tunnel: {}",
		"volumes: ['./db:/var/lib/postgresql/data']\n    user: me":           "WARNING: docker compose down -v",
		"image: mirror:5000/apache/age:PG16@sha256:1":                        "shared_preload_libraries=age",

		"image: dhi.io/postgres:17\n    volumes: ['data:/var/lib/postgresql']":                          `ADOPT_FROM: "/var/lib/postgresql/*/data"`,
		"image: cgr.dev/chainguard/postgres\n    volumes: ['data:/var/lib/postgresql']":                 "ADOPT_FROM: /var/lib/postgresql/data\n",
		`build: {dockerfile_inline: "FROM postgres:18\nENV TZ=UTC PGDATA=/var/lib/postgresql/data/pg"}`: "ADOPT_FROM: /var/lib/postgresql/data/pg\n",

		"container_name: shop-db-":                        "PGQUORUM_CERT_NAMES=db\n",
		"volumes: ['./db:/var/lib/postgresql/data:rw,Z']": `security_opt: ["label=disable"]`,

		"image: mine": "skip an image's own ENTRYPOINT",

		"environment: ['PGDATA=${DIR:-/var/lib/postgresql/data/pg}']":  `ADOPT_FROM: "${DIR:-/var/lib/postgresql/data/pg}"`,
		"extends: {file: sub/base.yml, service: base}":                 `ADOPT_FROM: "/var/lib/postgresql/data/a$$b"`,
		"image: postgres\n    volumes: ['data:/var/lib/postgresql']":   "ADOPT_FROM: default\n",
		`volumes: ['C:\db:/var/lib/postgresql/data']`:                  `the data in "C:\db"`,
		"volumes: ['${DIR:?set it}:/var/lib/postgresql/data']":         `the data in "${DIR}"`,
		"volumes: ['data:/var/lib/postgresql/data', 'fast:/mnt/fast']": "share the volume fast",
		"read_only: true": `tmpfs: ["/var/run/postgresql:mode=777"]`,
		"\n  tar: {<<: *db, command: tar, env_file: /etc/tar.env}": "tar also mounts data",

		"networks: {a: {ipv6_address: 'fd00::ffff:fffe'}}\nnetworks: {a: {ipam: {config: [{subnet: 'fd00::/96'}]}}}": `ipv6_address: "fd00::ffff:fffb"`,
	} {
		if _, plan, err := changed(keys).plan(Options{Nodes: 3}, "compose.yml"); err != nil || !strings.Contains(plan.String(), want) {
			t.Errorf("%s: %v; want %q in\n%s", keys, err, want, plan)
		}
	}
}

func TestNameOfOverride(t *testing.T) {
	const file, included = "services: {db: " + plain + "}", "compose.pgquorum-db.yml"
	for _, c := range []struct {
		directory
		from, override, line string
	}{
		{directory{"docker-compose.yaml": file}, "docker-compose.yaml", "docker-compose.override.yaml", ""},
		{directory{"prod.yml": file, "compose.override.yml": ""}, "prod.yml", included, "prod.yml:" + included},
		{directory{"compose.yml": file, "compose.yaml": ""}, "compose.yml", included, "compose.yml:" + included},
		{directory{"compose.yml": file, "docker-compose.override.yml": ""}, "compose.yml", included, "compose.yml:docker-compose.override.yml:" + included},
		{directory{"a.yml": "services: {db: {pid: host}}", "b.yml": file + "\n---\nservices: {db: {pid: !reset null}}"}, "a.yml b.yml", included, "a.yml:b.yml:" + included},
		{directory{"a.yml": "", "b.yml": file, ".env": "COMPOSE_FILE=./a.yml;b.yml"}, "a.yml", included, "'a.yml;b.yml;" + included + "'"},
		{directory{"a.yml": file, included: emptied + "\n", ".env": "COMPOSE_FILE=a.yml:" + included}, "a.yml", included, ""},
	} {
		target, plan, err := c.plan(Options{Nodes: 1}, strings.Fields(c.from)...)
		_, rest, _ := strings.Cut(plan.Explanation, "COMPOSE_FILE=")
		if line, _, _ := strings.Cut(rest, "\n"); err != nil || target.Override != c.override || line != c.line || target.Swapped {
			t.Errorf("%v: %s, COMPOSE_FILE=%s, %v", c.directory, target.Override, line, err)
		}
	}
}

// TestFamiliesAreThoseOfTheManual: the container tests try the manual's table.
func TestFamiliesAreThoseOfTheManual(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/images.md")
	must(t, err)
	rows := regexp.MustCompile("(?m)^\\| (`.*) \\| (none|`.*`) \\|$").FindAllStringSubmatch(string(page), -1)
	if len(rows) == 0 {
		t.Fatal("the page has no table")
	}
	for _, row := range rows {
		for _, name := range regexp.MustCompile("`(.*?)`").FindAllStringSubmatch(row[1], -1) {
			f := parseImage(name[1])
			if lines := fmt.Sprintf("`%s`", strings.Join(f.lines, "` `")); f.repository == "" || lines != strings.Replace(row[2], "none", "``", 1) {
				t.Errorf("%s: init has %+v, and the manual %s", name[1], f.family, row[2])
			}
		}
	}
}

// TestClonesLastAsLongAsTheOriginal: what `docker compose down -v` spares of the plain server, it spares of the cluster.
func TestClonesLastAsLongAsTheOriginal(t *testing.T) {
	for source, want := range map[string]string{
		"data":       "db2",
		"./db":       "./pgquorum-db/db2",
		"/srv/db/":   "/srv/db-db2",
		"../db":      "./pgquorum-db/db2",
		"external":   "./pgquorum-db/db2",
		"own-device": "./pgquorum-db/db2",
	} {
		d := directory{"compose.yml": "services: {db: {image: 'postgres:17', volumes: ['" + source + ":/var/lib/postgresql/data']}}\n" +
			"volumes: {data: {}, external: {external: true}, own-device: {driver_opts: {o: bind, device: /mnt}}}"}
		target, _, err := d.plan(Options{Nodes: 3}, "compose.yml")
		must(t, err)
		plan, err := target.Plan(Options{Nodes: 3, Clones: target.ClonePrefix()}, "program")
		must(t, err)
		if !strings.Contains(plan.Override, `"`+want+`:/var/lib/postgresql/data"`) || strings.Contains(plan.Explanation, "WARNING") {
			t.Errorf("beside %s, db2 does not get %s:\n%s", source, want, plan)
		}
	}
}

// TestNewMajorVersion: a swapped project goes from 17 to 18 by its tag, with its mount where it was or where 18 wants it.
func TestNewMajorVersion(t *testing.T) {
	for keys, want := range map[string]string{
		"image: postgres:18": "PGDATA: /var/lib/postgresql/data/pgquorum-cluster/data",
		"image: postgres:18\n    volumes: ['data:/var/lib/postgresql']": "PGDATA: /var/lib/postgresql/pgquorum-cluster/data",
	} {
		target, before, err := changed("").plan(Options{Nodes: 3}, "compose.yml")
		must(t, err)
		d := changed(keys)
		d[target.Override] = before.Override
		_, after, err := d.plan(Options{Nodes: 3}, "compose.yml")
		must(t, err)
		if !strings.Contains(after.Override, want) || !strings.Contains(after.Override, "ADOPT_FROM: default\n") {
			t.Errorf("%s: want %q in\n%s", keys, want, after.Override)
		}
		if mountStays := !strings.Contains(keys, "volumes"); mountStays && after.Override != before.Override {
			t.Errorf("the tag alone changes the override:\n%s", cmp.Diff(before.Override, after.Override))
		}
	}
}
