// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var oneInPlace = Options{Nodes: 1, InPlace: true}

func TestInPlaceGolden(t *testing.T) {
	for name, o := range map[string]Options{
		"chat":   {Backups: true, BackupDir: "./backups/chat_db"},
		"social": {Backups: true, Checksums: true},
		"photos": {RestoreOrder: "1234abcd"},
		"cloud":  {Build: true},
	} {
		o.Nodes, o.InPlace = 1, true
		_, plan, err := load(t, name).plan(o, projects[name].file)
		must(t, err)
		expectGolden(t, name+"-in-place", plan)
	}
}

// TestInPlaceAsComposeLoadsIt: the service keeps all that it had, and no other appears.
func TestInPlaceAsComposeLoadsIt(t *testing.T) {
	for name, p := range projects {
		t.Run(name, func(t *testing.T) {
			d := load(t, name)
			target, plan, err := d.plan(oneInPlace, p.file)
			must(t, err)
			maps.Copy(d, directory{target.Override: plan.Override, target.Dir + "/" + SettingsFile: ""})
			services := d.compose(t, append(target.files.names, target.Override))
			plain := loadProject(t, target.files.names)
			s, old := services[target.Service], plain[target.Service]
			maps.DeleteFunc(s.Environment, func(name string, _ *string) bool {
				return strings.HasPrefix(name, "PGQUORUM_") || strings.HasPrefix(name, "COMPOSE_")
			})
			s.Volumes, s.EnvFiles, s.Init, s.StopGracePeriod = s.Volumes[:len(s.Volumes)-3], old.EnvFiles, old.Init, old.StopGracePeriod
			if target.disablesLabels() {
				s.SecurityOpt = old.SecurityOpt
			}
			services[target.Service] = s
			if diff := cmp.Diff(plain, services); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestInPlaceVariants(t *testing.T) {
	const immich, entrypoint = "image: ghcr.io/immich-app/postgres:14", "entrypoint:"
	for _, c := range []struct{ keys, want, not string }{
		{keys: "volumes: ['data:/var/lib/postgresql/data', 'fast:/run/postgresql', './c:/var/lib/postgresql/data/c']"},
		{keys: "environment: {POSTGRES_INITDB_WALDIR: /wal}"},
		{keys: "command: -k /tmp -c fsync=off -c hba_file=/var/lib/postgresql/data/hba"},
		{keys: "network_mode: host", not: "networks:"},
		{keys: "user: me\n    read_only: true", not: "build:"},
		{keys: "entrypoint: /start.sh\n    image: dhi.io/postgres:17\n    volumes: ['data:/var/lib/postgresql']", not: entrypoint},
		{keys: "command: sh -c 'exec postgres'", not: entrypoint},
		{keys: "stop_grace_period: 1h", not: "stop_grace_period"},
		{keys: "image: dhi.io/postgres:17\n    volumes: ['data:/var/lib/postgresql']", want: entrypoint},
		{keys: immich, not: entrypoint},
		{keys: immich + "\n    environment: [PGQUORUM_FOLLOW=postgresql://old]", want: "PGQUORUM_PRESTART"},
		{keys: "image: apache/age\n    " + Target{}.entrypointKey(), want: "shared_preload_libraries=age"},
		{keys: "volumes: [{type: bind, source: ./db, target: /var/lib/postgresql/data, bind: {selinux: Z}}]", want: "label=disable"},
		{keys: "volumes: ['./db:/var/lib/postgresql/data:z']\n    security_opt: [label=disable]", not: "label=disable"},
	} {
		_, plan, err := changed(c.keys).plan(oneInPlace, "compose.yml")
		if err != nil || !strings.Contains(plan.Override, c.want) || (c.not != "" && strings.Contains(plan.Override, c.not)) {
			t.Errorf("%s: %v; want %q, and no %q, in\n%s", c.keys, err, c.want, c.not, plan.Override)
		}
	}
}

func TestInPlaceRestoreBehindOwnStart(t *testing.T) {
	for _, keys := range []string{"entrypoint: /start.sh", "command: sh -c 'exec postgres'", `build: {dockerfile_inline: "FROM postgres:17\nCMD /mine.sh"}`} {
		d := changed(keys)
		d[".env"] = "PGQUORUM_RESTORE=latest"
		if _, _, err := d.plan(oneInPlace, "compose.yml"); err == nil || !strings.Contains(err.Error(), "may create an empty database") {
			t.Errorf("%s: %v", keys, err)
		}
	}
}

func TestInPlaceBadVariable(t *testing.T) {
	if _, _, err := changed("environment: [PGQUORUM_TUNA=on]").plan(oneInPlace, "compose.yml"); err == nil || !strings.Contains(err.Error(), "PGQUORUM_TUNA") {
		t.Error(err)
	}
}

func TestPinnedDataDir(t *testing.T) {
	const immich, mount18 = "image: immich-app/postgres:", "\n    volumes: ['data:/var/lib/postgresql']"
	for _, c := range []struct{ keys, earlier, want string }{
		{"", "", ""},
		{immich + "17", "", legacyDataDir},
		{immich + "18", legacyDataDir, legacyDataDir},
		{immich + "18" + mount18, legacyDataDir, volumeRoot + "/18/docker"},
		{immich + "19" + mount18, volumeRoot + "/18/docker", volumeRoot + "/18/docker"},
		{immich + "17\n    environment: [PGDATA=/var/lib/postgresql/data/pg]", legacyDataDir, ""},
	} {
		d := changed(c.keys)
		d["compose.override.yml"] = signed("db", inPlaceVariable)
		target, err := Find(d.read, nil, []string{"compose.yml"}, "")
		must(t, err)
		if got := target.PinnedDataDir(c.earlier); got != c.want {
			t.Errorf("%s after %q: %q, want %q", c.keys, c.earlier, got, c.want)
		}
	}
}

// TestEntrypointScript moves /usr/local to a directory of its own.
func TestEntrypointScript(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"sbin/" + ScriptFile: strings.ReplaceAll(EntrypointScript, "/usr/local", dir),
		"bin/" + ScriptFile:  `greet() { echo "sourced $1"; }`,
		"bin/pgquorum":       "#!/bin/sh\n" + `printf '%s|' "$PGQUORUM_ENTRYPOINT" "$@"`,
	} {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755))
	}
	ran := dir + "/bin/" + ScriptFile + "|run|-c|a b|"
	for line, want := range map[string]string{
		ScriptFile + " -c 'a b'":                                         ran,
		"bash " + ScriptFile + " -c 'a b'":                               ran,
		`set -eu; source "$(command -v ` + ScriptFile + `)"; greet once`: "sourced once\n",
	} {
		shell := exec.CommandContext(t.Context(), "bash", "-c", line)
		shell.Dir, shell.Env = dir, []string{"PATH=" + dir + "/sbin:" + dir + "/bin:/usr/bin:/bin"}
		if got, err := shell.CombinedOutput(); err != nil || string(got) != want {
			t.Errorf("%s: %v: %q, want %q", line, err, got, want)
		}
	}
}
