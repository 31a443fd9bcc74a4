// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const override = "compose.override.yml"

// userProject is a directory with a compose file.
type userProject struct {
	t          *testing.T
	dir        string
	mountTable string
}

func newUserProject(t *testing.T) userProject {
	p := userProject{t: t, dir: t.TempDir()}
	p.write("compose.yml", "services: {db: {image: 'postgres:${PG_MAJOR:-17}', volumes: ['./data:/var/lib/postgresql/data']}}")
	p.write("program", "version 1")
	return p
}

func (p userProject) write(name, text string) {
	must(p.t, os.MkdirAll(filepath.Dir(filepath.Join(p.dir, name)), 0o755))
	must(p.t, os.WriteFile(filepath.Join(p.dir, name), []byte(text), 0o644))
}

func (p userProject) try(line string, env ...string) error {
	_, err := p.told(line, env...)
	return err
}

func (p userProject) told(line string, env ...string) (string, error) {
	args, err := command.Named("init").Parse(append([]string{"--dir", p.dir}, strings.Fields(line)...), time.Now())
	must(p.t, err)
	var out strings.Builder
	c := Container{Image: "pgquorum:18", Program: filepath.Join(p.dir, "program"), Env: append(env, "PG_MAJOR=18"), MountTable: p.mountTable}
	err = runUnder(false, args, c, &out)
	return out.String(), err
}

func (p userProject) swap(flags string, env ...string) map[string]string {
	p.t.Helper()
	must(p.t, p.try("--from ./compose.yml "+flags, env...))
	return contents(p.t, p.dir)
}

// programFile is the one that the override mounts.
func (p userProject) programFile() string {
	return regexp.MustCompile(`pgquorum-db/pgquorum-[0-9a-f]{8}`).FindString(contents(p.t, p.dir)[override])
}

func (p userProject) refuses(line, want string) {
	p.t.Helper()
	before := contents(p.t, p.dir)
	if err := p.try(line); err == nil || !strings.Contains(err.Error(), want) || !maps.Equal(before, contents(p.t, p.dir)) {
		p.t.Errorf("%s: %v; want %q, and no change", line, err, want)
	}
}

func TestFromRepeated(t *testing.T) {
	p := newUserProject(t)
	p.write("pgquorum-db/init.json", `{"nodes":1}`) // of release 0.4.0
	expectCounts(t, p.swap("--backup ./backups")[override], map[string]int{"  db1:\n": 1, "IN_PLACE": 0})
	p.write("pgquorum-db/settings.env", "PGQUORUM_TUNE=on\n")
	first := contents(t, p.dir)
	if !maps.Equal(first, p.swap("")) || !maps.Equal(first, p.swap("--nodes 1 --backup ./backups")) {
		t.Error("a repeat has changed files")
	}
	program := regexp.MustCompile(`pgquorum-[0-9a-f]{8}`).FindString(first[override])
	expectCounts(t, p.swap("--nodes 3")[override], map[string]int{program: 4, "./backups/db:": 4})
	p.write("program", "version 2")
	expectCounts(t, p.swap("")[override], map[string]int{program: 0, "PGQUORUM_NODE: db3": 1, "hostname": 0, "STATUS_PORT:-0}": 3})
	must(t, os.Remove(filepath.Join(p.dir, override)))
	expectCounts(t, p.swap("")[override], map[string]int{"./backups/db:": 4})

	key := regexp.MustCompile(`AGE-SECRET-KEY-\w+`).FindString
	const file = "pgquorum-db/backup.env"
	newKey := key(newUserProject(t).swap("--backup /mnt/b")[file])
	last := p.swap("--backup /mnt/b", "PGQUORUM_BACKUP_KEY="+newKey)
	expectCounts(t, last[file], map[string]int{newKey + "," + key(first[file]): 1})
	for _, name := range []string{"compose.yml", "pgquorum-db/pgquorum_secret", "pgquorum-db/pgquorum_gateway_key", "pgquorum-db/settings.env"} {
		if last[name] == "" || last[name] != first[name] {
			t.Errorf("%s has changed", name)
		}
	}
}

func TestFromGrows(t *testing.T) {
	const settings, secret = "pgquorum-db/settings.env", "pgquorum-db/pgquorum_secret"
	for _, growth := range []string{"--nodes 3", hostsFlag} {
		p := newUserProject(t)
		first := p.swap("")
		expectCounts(t, first[override]+first[settings]+first[secret], map[string]int{"IN_PLACE": 1, "GATEWAY": 0, "CERT_NAMES": 0, "SCHEDULE=change": 1})
		if first[secret] != "" || !maps.Equal(first, p.swap("--nodes 1")) {
			t.Error("it has a secret, or a repeat has changed files")
		}

		compose := first["compose.yml"]
		p.write("compose.yml", strings.Replace(compose, "volumes: [", "volumes: ['./sockets:/run/postgresql', ", 1))
		p.swap("")
		p.refuses("--from compose.yml "+growth, "shares its socket")
		p.write("compose.yml", compose)

		p.write(settings, "export PGQUORUM_GATEWAY_HBA=off")
		said, err := p.told("--from compose.yml " + growth)
		must(t, err)
		expectCounts(t, said, map[string]int{"These habits change": 1, "was missing": 0})
		grown := contents(t, p.dir)[settings]
		expectCounts(t, grown, map[string]int{"GATEWAY_HBA": 1, "HBA=off\n": 1, "MAX_LAG=30s": 1, "CERT_NAMES=db\n": 1})
		p.write(settings, strings.Replace(grown, "PGQUORUM_GATEWAY_MAX_LAG=30s", "", 1))
		expectCounts(t, p.swap("")[settings], map[string]int{"MAX_LAG": 0})
	}
}

// TestFromAfterLeave: a missing override may also be one that git has ignored.
func TestFromAfterLeave(t *testing.T) {
	p := newUserProject(t)
	p.swap("--nodes 3")
	for _, c := range []struct {
		flags   string
		inPlace int
	}{{"", 0}, {"--nodes 1", 1}, {"", 1}} {
		must(t, os.Remove(filepath.Join(p.dir, override)))
		expectCounts(t, p.swap(c.flags)[override], map[string]int{"IN_PLACE": c.inPlace})
	}
}

func TestFromRefusals(t *testing.T) {
	p := newUserProject(t)
	p.refuses("--nodes 1", "needs --from")
	p.refuses("--from compose.yml --name shop", "does not go with --from")
	p.refuses("--from compose.yml --nodes 2", "1, 3 or 5")
	p.refuses("--from /home/me/compose.yml", "a path from there")
	p.refuses("--from compose.yml --service pg", "only db")
	p.refuses("--from compose.yml --backup backups", "./backups")
	p.refuses("--from program", "not a compose file")
	written := p.swap("--nodes 3")
	p.refuses("--from compose.yml --nodes 1", "has 3 nodes")
	p.write("pgquorum-db/init.json", "")
	p.refuses("--from compose.yml", "restore it")
	p.write(override, "# mine\n"+written[override])
	p.refuses("--from compose.yml", "changes that init would lose")
}

func TestFromInterrupted(t *testing.T) {
	p := newUserProject(t)
	obstacle := filepath.Join(p.dir, "pgquorum-db/init.json.partial/file")
	must(t, os.MkdirAll(obstacle, 0o700))
	if err := p.try("--from compose.yml"); err == nil || contents(t, p.dir)[override] != "" {
		t.Fatalf("the override came before the other files: %v", err)
	}
	must(t, os.Remove(obstacle))
	if files := p.swap(""); files[override] == "" || files[p.programFile()] != "version 1" {
		t.Error(files)
	}
}

func TestFromOwnerAndModes(t *testing.T) {
	needs.Declare(t, needs.Root)
	p := newUserProject(t)
	must(t, os.Chown(p.dir, 1234, 1234))
	before := contents(t, p.dir)
	for name := range p.swap("--backup ./backups") {
		info, err := os.Stat(filepath.Join(p.dir, name))
		must(t, err)
		private := name == "backups" || name == "pgquorum-db"
		if owner := info.Sys().(*syscall.Stat_t).Uid; before[name] == "" && owner != 1234 || private && info.Mode().Perm() != 0o700 {
			t.Errorf("%s: owner %d, mode %s", name, owner, info.Mode())
		}
	}
}
