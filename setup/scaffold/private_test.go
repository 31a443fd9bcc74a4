// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pgquorum/pgquorum/tools/needs"
)

const database = "db: {image: 'postgres:17', volumes: ['./data:/var/lib/postgresql/data']}"

func git(t *testing.T, dir string, args ...string) string {
	t.Helper()
	cmd := exec.Command("git", args...)
	cmd.Dir, cmd.Env = dir, []string{"GIT_CONFIG_NOSYSTEM=1"}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("git %v: %v\n%s", args, err, out)
	}
	return string(out)
}

// staged returns what `git add -A` takes.
func staged(t *testing.T, dir string) []string {
	git(t, dir, "init", "-q")
	git(t, dir, "add", "-A")
	return strings.Fields(git(t, dir, "ls-files"))
}

func excluding(patterns ...string) string {
	return ignoreHeading + "\n" + strings.Join(patterns, "\n") + "\n"
}

func expectFiles(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	files := contents(t, dir)
	for name, text := range want {
		if files[name] != text {
			t.Errorf("%s is %q, not %q", name, files[name], text)
		}
	}
}

func TestSwapStaysOutOfGit(t *testing.T) {
	p := newUserProject(t)
	p.write(".gitignore", "*.log\r\n!*.env")
	p.swap("--backup ./back[up]s")
	for _, name := range []string{"back[up]s/db/base/1", "pgquorum-db/db2/pgquorum-cluster/README.md", "back[up]s/mine.sql"} {
		p.write(name, "rows")
	}
	want := []string{
		".dockerignore", ".gitignore", "back[up]s/mine.sql", override, "compose.yml",
		"pgquorum-db/.gitignore", "pgquorum-db/README.md", "pgquorum-db/init.json", "program",
	}
	if diff := cmp.Diff(want, staged(t, p.dir)); diff != "" {
		t.Error(diff)
	}
}

func TestClusterStaysOutOfGitAndBuilds(t *testing.T) {
	for name, runs := range map[string][]string{
		"one machine": {". --witness --backup=./backups"},
		"machines":    {". --witness --backup=/mnt/b --hosts=" + shippedHosts, ". --join=pg4=10.0.0.4", "pg1 --witness --join=pg5=10.0.0.5"},
	} {
		t.Run(name, func(t *testing.T) {
			p := userProject{t: t, dir: t.TempDir()}
			p.write(".secrets/postgres_password", "mine")
			p.write(".dockerignore", "node_modules")
			for _, line := range runs {
				words := strings.Fields(line)
				_, err := run(filepath.Join(p.dir, words[0]), words[1:]...)
				must(t, err)
			}
			want := map[string]string{".dockerignore": "node_modules\n" + excluding("/backups", "/.secrets", "/.env")}
			if len(runs) == 1 {
				p.write("backups/base/1", "rows")
			} else {
				want = map[string]string{
					".dockerignore": "node_modules\n" + excluding("/pg1/.secrets", "/pg1/.env", "/pg2/.secrets", "/pg2/.env", "/pg3/.secrets", "/pg3/.env", "/.secrets") +
						excluding("/pg4/.secrets", "/pg4/.env"),
					"pg1/.dockerignore": excluding("/.secrets", "/.env") + excluding("/pg5/.secrets", "/pg5/.env"),
					"pg4/.dockerignore": excluding("/.secrets", "/.env"),
				}
			}
			expectFiles(t, p.dir, want)
			for _, file := range staged(t, p.dir) {
				if !slices.Contains([]string{composeFile, deployFile, gitIgnoreFile, dockerIgnoreFile}, filepath.Base(file)) {
					t.Errorf("git takes %s", file)
				}
			}
		})
	}
}

func TestSwapStaysOutOfBuilds(t *testing.T) {
	p := newUserProject(t)
	p.write("deploy/compose.yml", `services:
  `+database+`
  web: {build: {context: .., dockerfile: ci/images/web/Dockerfile}, profiles: [idle]}
  dumps: {build: {context: ./tools, additional_contexts: [old=./backups, base=docker-image://alpine]}}
  remote: {build: 'https://example.com/app.git'}
  unknown: {build: '${SOURCES}'}`)
	p.write("ci/images/web/Dockerfile.dockerignore", "")
	p.write("deploy/.dockerignore", "\ufeff.env\r\npgquorum-db/\r\n")
	p.write("deploy/.containerignore", "pgquorum-db\n!pg*")
	p.write("deploy/docker/job.dockerignore", "")
	p.write("deploy/backups/mine.sql", "")
	const line = "--from deploy/compose.yml --backup ./backups"
	said, err := p.told(line)
	must(t, err)
	expectCounts(t, said, map[string]int{"in ../.dockerignore, ": 1, "if the build context ${SOURCES} holds pgquorum-db or backups/db": 1})
	expectFiles(t, p.dir, map[string]string{
		".dockerignore":                         excluding("/deploy/pgquorum-db", "/deploy/backups/db"),
		"ci/images/web/Dockerfile.dockerignore": excluding("/deploy/pgquorum-db", "/deploy/backups/db"),
		"deploy/.dockerignore":                  "\ufeff.env\r\npgquorum-db/\r\n" + ignoreHeading + "\r\n/backups/db\r\n",
		"deploy/.containerignore":               "pgquorum-db\n!pg*\n" + excluding("/pgquorum-db", "/backups/db"),
		"deploy/docker/job.dockerignore":        excluding("/pgquorum-db", "/backups/db"),
		"deploy/backups/.dockerignore":          excluding("/db"),
		"deploy/tools/.dockerignore":            "",
	})
	before := contents(t, p.dir)
	must(t, p.try(line))
	if !maps.Equal(before, contents(t, p.dir)) {
		t.Error("a repeat has changed files")
	}
}

// TestAbsolutePathsIntoProject: the project is at /home/me/shop, and /home is a file system of its own.
func TestAbsolutePathsIntoProject(t *testing.T) {
	for prefix, want := range map[string]string{"/home/me/shop": excluding("/data-db2", "/data-db3", "/b"), "~/shop": excluding("/data-db2", "/data-db3", "/b"), "/mnt": excluding("/b")} {
		p := newUserProject(t)
		p.mountTable = "1 0 8:1 /me/shop " + p.dir + " rw - ext4 /dev/sda1 rw\n"
		p.write("compose.yml", "services: {"+strings.Replace(database, "./", prefix+"/", 1)+"}")
		p.swap("--nodes 3 --backup /home/me/shop/b")
		expectFiles(t, p.dir, map[string]string{".gitignore": want, ".dockerignore": strings.Replace(want, "\n", "\n/pgquorum-db\n", 1)})
	}
}

func TestAbsoluteBackupsOfNewCluster(t *testing.T) {
	p := userProject{t: t, dir: t.TempDir()}
	p.mountTable = "1 0 8:1 /@/srv/shop " + p.dir + " rw - btrfs /dev/sda1 rw\n"
	must(t, p.try("--backup /srv/shop/b"))
	want := excluding("/b", "/.secrets", "/.env")
	expectFiles(t, p.dir, map[string]string{".gitignore": want, ".dockerignore": want})
}

func TestFreshClone(t *testing.T) {
	p := newUserProject(t)
	first := p.swap("--nodes 5 --backup ./backups")
	clone := userProject{t: t, dir: t.TempDir()}
	for _, name := range staged(t, p.dir) {
		clone.write(name, strings.ReplaceAll(first[name], "\n", "\r\n"))
	}
	_, line, _ := strings.Cut(contents(t, clone.dir)["pgquorum-db/README.md"], "pgquorum:18 init ")
	line, _, _ = strings.Cut(line, "\n")
	clone.refuses(line, "pgquorum-db/backup.env is missing")

	clone.write("pgquorum-db/backup.env", first["pgquorum-db/backup.env"])
	said, err := clone.told(line)
	must(t, err)
	expectCounts(t, said, map[string]int{"settings.env was missing": 1, "A secret was missing": 1, "WARNING": 0})
	got := contents(t, clone.dir)
	for name := range first {
		if _, exists := got[name]; !exists {
			t.Errorf("%s is missing", name)
		}
	}
	if got[override] != first[override] {
		t.Error(cmp.Diff(first[override], got[override]))
	}

	must(t, os.Remove(filepath.Join(clone.dir, "pgquorum-db/backup.env")))
	said, err = clone.told(line + " --backup ./backups")
	must(t, err)
	expectCounts(t, said, map[string]int{"cannot read the earlier backups": 1, "settings.env was missing": 0})
}

func TestProjectOfEarlierRelease(t *testing.T) {
	p := newUserProject(t)
	p.swap("--build")
	p.write("pgquorum-db/.gitignore", "pgquorum\npgquorum_secret\npgquorum_gateway_key\nbackup.env\n")
	said, err := p.told("--from compose.yml --build=false")
	must(t, err)
	expectCounts(t, said, map[string]int{"until now, git could get": 1})
	expectFiles(t, p.dir, map[string]string{"pgquorum-db/.gitignore": gitIgnore, "pgquorum-db/Dockerfile": "", "pgquorum-db/pgquorum": ""})
}

// TestOldProgramsGo: the first version still runs, as in a container that was never recreated.
func TestOldProgramsGo(t *testing.T) {
	needs.Declare(t, needs.Native)
	p := newUserProject(t)
	shell, err := os.ReadFile("/bin/sh")
	must(t, err)
	var names []string
	for age, version := range []string{string(shell), string(shell), "2", "3", "4", "5"} {
		p.write("program", version)
		p.swap("")
		names = append(names, filepath.Join(p.dir, p.programFile()))
		chosen := time.Unix(int64(age), 0)
		must(t, os.Chtimes(names[age], chosen, chosen))
		if age == 0 {
			container := exec.CommandContext(t.Context(), names[0])
			container.Args[0] = "sh"
			_, err := container.StdinPipe() // it waits for commands
			must(t, err)
			must(t, container.Start())
			t.Cleanup(func() { container.Wait() })
		}
	}
	left, err := filepath.Glob(filepath.Join(p.dir, "pgquorum-db/pgquorum-*"))
	must(t, err)
	if diff := cmp.Diff(slices.Sorted(slices.Values(slices.Delete(names, 1, 3))), left); diff != "" {
		t.Error(diff)
	}
}
