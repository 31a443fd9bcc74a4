// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"errors"
	"flag"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/config"
)

var rewrite = flag.Bool("rewrite", false, "write the files in compose/")

const shippedHosts = "pg1=10.0.0.1,pg2=10.0.0.2,pg3=10.0.0.3"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func run(dir string, args ...string) (string, error) {
	var out strings.Builder
	err := runLine(false, dir, args, &out)
	return out.String(), err
}

// contents are all files below dir. A directory has no text.
func contents(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(p string, _ fs.DirEntry, err error) error {
		text, _ := os.ReadFile(filepath.Join(dir, p))
		all[p] = string(text)
		return err
	}))
	return all
}

func written(t *testing.T, args ...string) map[string]string {
	t.Helper()
	dir := t.TempDir()
	_, err := run(dir, args...)
	must(t, err)
	return contents(t, dir)
}

func TestShippedFiles(t *testing.T) {
	for path, want := range map[string]string{
		"../../compose/docker-compose.yml": regexp.MustCompile(`, "[^"]*:8008"`).ReplaceAllString(written(t)[composeFile], ""),
		"../../compose/machines.yml":       written(t, "--hosts", shippedHosts)["pg2/"+composeFile],
	} {
		want = strings.Replace(want, envFileLine, "# "+envFileLine, 1)
		if *rewrite {
			must(t, os.WriteFile(path, []byte(want), 0o644))
		}
		if got, err := os.ReadFile(path); err != nil || string(got) != want {
			t.Errorf("%s is not what init writes (%v): edit the file in setup/scaffold, and run go test ./setup/scaffold -rewrite", path, err)
		}
	}
}

func TestEachProjectIsItsOwn(t *testing.T) {
	seen := map[string]bool{}
	for range 2 {
		files := written(t)
		for _, name := range []string{".env", ".secrets/postgres_password", ".secrets/pgquorum_secret", ".secrets/pgquorum_gateway_key"} {
			if text := files[name]; len(text) < 48 || seen[text] {
				t.Errorf("%s is short, or was seen before: %q", name, text)
			}
			seen[files[name]] = true
		}
	}
	if env := written(t, "--name", "Shop", "--image", "example/pg:17")[".env"]; !strings.Contains(env, "\nCOMPOSE_PROJECT_NAME=shop\nPGQUORUM_IMAGE=example/pg:17\n") {
		t.Errorf(".env is %q", env)
	}
}

// TestPodman: only Podman gets the policy always, with which Docker would start nodes that were stopped on purpose.
func TestPodman(t *testing.T) {
	for env, args := range map[string][]string{".env": nil, "pg3/.env": {"--hosts", shippedHosts}} {
		for podman, up := range map[bool]string{false: "docker compose up -d", true: "podman compose up -d"} {
			if args != nil && !podman {
				up = "./deploy"
			}
			var out strings.Builder
			dir := t.TempDir()
			must(t, runLine(podman, dir, args, &out))
			if text := contents(t, dir)[env]; strings.Contains(text, "\nPGQUORUM_RESTART=always\n") != podman {
				t.Errorf("Podman %t: %s is %q", podman, env, text)
			}
			if text := out.String(); !strings.Contains(text, up) || strings.Contains(text, "podman-restart") != podman {
				t.Errorf("Podman %t: init prints\n%s", podman, text)
			}
		}
	}
}

func TestOwnerAndMode(t *testing.T) {
	dir, owner := t.TempDir(), os.Geteuid()
	if owner == 0 {
		owner = 1234
		must(t, os.Chown(dir, owner, owner))
	}
	_, err := run(dir, "--hosts", shippedHosts)
	must(t, err)
	for p := range contents(t, dir) {
		info, err := os.Stat(filepath.Join(dir, p))
		must(t, err)
		private := p != "." && filepath.Base(p) != composeFile && !strings.HasSuffix(p, "ignore")
		if uid := int(info.Sys().(*syscall.Stat_t).Uid); uid != owner || private && info.Mode()&0o077 != 0 {
			t.Errorf("%s: owner %d, mode %s", p, uid, info.Mode())
		}
	}
}

// TestHosts: the machines share the secrets, also one that was there, and differ in their names.
func TestHosts(t *testing.T) {
	dir := t.TempDir()
	must(t, os.Mkdir(filepath.Join(dir, secretsDir), 0o700))
	must(t, os.WriteFile(filepath.Join(dir, secretsDir, "postgres_password"), []byte("old"), 0o600))
	said, err := run(dir, "--hosts", " A = 192.168.1.5, b=[fd00::2],", "--hosts=c=192.168.1.7")
	must(t, err)
	files := contents(t, dir)
	for _, n := range []string{"a", "b", "c"} {
		if files[n+"/.secrets/postgres_password"] != "old" || files[n+"/.secrets/pgquorum_secret"] != files["a/.secrets/pgquorum_secret"] {
			t.Errorf("%s has other secrets", n)
		}
		expectCounts(t, files[n+"/.env"], map[string]int{"\nPGQUORUM_GATEWAY_SPARES=on\n": 1, "\nPGQUORUM_GATEWAY_EXPECTED=on\n": 1})
		if env := files[n+"/.env"]; !strings.Contains(env, "\nPGQUORUM_GATEWAY_HBA=on\n") || !strings.HasSuffix(env, "PGQUORUM_NODE="+n+"\nPGQUORUM_GATEWAY_NAME=db-"+n+"\n") {
			t.Errorf("%s/.env is %q", n, env)
		}
		if !strings.Contains(files[n+"/"+composeFile], `&nodes "a,b,c"`+"\n"+`x-addresses: &addresses ["a:192.168.1.5", "b:fd00::2", "c:192.168.1.7"]`) {
			t.Errorf("the compose file of %s lacks the hosts", n)
		}
		expectCounts(t, files[n+"/"+composeFile], map[string]int{"enable_ipv6: true": 1})
	}
	if !strings.Contains(said, "  ./deploy\n") || files[deployFile] != deployScript || !strings.Contains(said, " a/.secrets/postgres_password.") {
		t.Errorf("it says\n%s", said)
	}
}

func TestNeverOverwrites(t *testing.T) {
	for there, hosts := range map[string]bool{
		composeFile: false, "compose.yaml": false, ".env": false, ".secrets": false, ".secrets/pgquorum_secret": false,
		deployFile: true, "pg3/.env": true, "pg3/.secrets/pgquorum_secret": true,
		"pg3": true, // a file, which is found only after the other directories were written
	} {
		dir, args := t.TempDir(), []string{}
		if hosts {
			args = []string{"--hosts", shippedHosts}
		}
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, there)), 0o700))
		must(t, os.WriteFile(filepath.Join(dir, there), []byte("\n"), 0o600))
		before := contents(t, dir)
		_, err := run(dir, args...)
		if err == nil || !strings.Contains(err.Error(), there) || !maps.Equal(before, contents(t, dir)) {
			t.Errorf("with %s: %v, and now there are %q", there, err, contents(t, dir))
		}
	}
}

func TestBadArguments(t *testing.T) {
	const two = "--hosts=a=10.0.0.1,b=10.0.0.2,"
	for arg, want := range map[string]string{
		two: "not 2", "--hosts=": "not 0", two + "c": "NAME=ADDRESS", two + "../c=10.0.0.3": "cannot be a node's name", two + "db=10.0.0.3": "gateway",
		two + "c=10.0.0.3:5432": "without a port", two + "c=127.0.0.1": "cannot reach c", two + "A=10.0.0.3": "repeats", two + "c=10.0.0.1": "repeats",
		"--name=my shop": "Compose takes", "--image=a\nB=c": "not the name of an image", "here": "unexpected argument", "--force": "not defined",
		"--backup=": "give s3://", "--backup=my-bucket": "give s3://", "--backup=./../x": "give s3://", "--backup=/a:b": "colons", "--backup=https://x": "write s3://",
		"--join=": "one machine", "--join=a=10.0.0.1,b=10.0.0.2": "one machine", "--join=pg4": "NAME=ADDRESS",
	} {
		dir := t.TempDir()
		if _, err := run(dir, arg); !errors.Is(err, ErrUsage) || !strings.Contains(err.Error(), want) || len(contents(t, dir)) > 1 {
			t.Errorf("%q: %v", arg, err)
		}
	}
	if _, err := run(filepath.Join(t.TempDir(), "out")); err == nil || !strings.Contains(err.Error(), `-v "$PWD:`) {
		t.Errorf("without a mount: %v", err)
	}
}

func runLine(podman bool, dir string, words []string, out io.Writer) error {
	args, err := command.Named("init").Parse(append([]string{"--dir", dir}, words...), time.Now())
	if err != nil {
		return errors.Join(err, ErrUsage)
	}
	return runUnder(podman, args, Container{Image: "pgquorum:18", UID: os.Geteuid()}, out)
}

func expectCounts(t *testing.T, text string, want map[string]int) {
	t.Helper()
	for part, n := range want {
		if strings.Count(text, part) != n {
			t.Errorf("%q should occur %d times in\n%s", part, n, text)
		}
	}
}

// TestComposeVariablesStayOut: a node gets all of .env, and refuses a variable that it does not know.
func TestComposeVariablesStayOut(t *testing.T) {
	for _, compose := range []string{oneMachine, machines} {
		for _, m := range regexp.MustCompile(`\$\{(PGQUORUM_\w+)`).FindAllStringSubmatch(compose, -1) {
			_, _, err := config.Parse([]string{m[1] + "=x"}, nil, "pg1", os.ReadFile)
			if strings.Contains(err.Error(), "no such variable") && !strings.Contains(compose, " "+m[1]+`: ""`) {
				t.Errorf("%s in .env would stop the nodes", m[1])
			}
		}
	}
}

func TestWitnessAndBackups(t *testing.T) {
	one := written(t, "--witness", "--backup", "./my backups/")
	expectCounts(t, one[composeFile], map[string]int{`, "./my backups:/backup"]`: 3, "PGQUORUM_ROLE: witness": 1, "&environment": 1, "\n  env_file: .env": 1})
	expectCounts(t, one[envFile], map[string]int{"\nPGQUORUM_BACKUP=file:///backup\n": 1, "_KEY=AGE-SECRET-KEY-1": 1, "PGQUORUM_DEGRADE=auto": 1})
	if _, made := one["my backups"]; !made {
		t.Error("the directory is missing")
	}
	three := written(t, "--witness", "--backup", "file:///mnt/share", "--hosts", shippedHosts)
	expectCounts(t, three["pg1/"+composeFile], map[string]int{`"/mnt/share:/backup"`: 1})
	if strings.ReplaceAll(three["pg1/.env"], "pg1", "pg3")+"PGQUORUM_ROLE=witness\n" != three["pg3/.env"] {
		t.Errorf("the machines differ in more than name and role:\n%s\n%s", three["pg1/.env"], three["pg3/.env"])
	}
	if _, err := run(t.TempDir(), "--backup=./backups", "--hosts", shippedHosts); !errors.Is(err, ErrUsage) {
		t.Errorf("a directory for each machine: %v", err)
	}
	b, err := newBackups("'s3://shop/db?endpoint=127.0.0.1:9000'\r", backupMount, false, Container{Env: []string{"AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=a$b"}})
	must(t, err)
	expectCounts(t, b.env, map[string]int{"=s3://shop/db?endpoint=127.0.0.1:9000\nAWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY='a$b'\n": 1})
}

func TestJoinBesideDeploy(t *testing.T) {
	dir := t.TempDir()
	_, err := run(dir, "--hosts", shippedHosts)
	must(t, err)
	said, err := run(dir, "--join", "pg4=10.0.0.4")
	must(t, err)
	expectCounts(t, said, map[string]int{"ssh 10.0.0.1 'cd pg1 && docker compose exec -T pg pgquorum member add pg4'\n  ./deploy\n": 1, "not copied": 0})
	if files := contents(t, dir); files["pg4/.env"] != strings.ReplaceAll(files["pg1/.env"], "pg1", "pg4") {
		t.Errorf("pg4/.env is %q", files["pg4/.env"])
	}
}

func TestJoin(t *testing.T) {
	dir := t.TempDir()
	_, err := run(dir, "--hosts", shippedHosts, "--witness", "--backup=/mnt/share")
	must(t, err)
	home := filepath.Join(dir, "pg3")
	for name, more := range map[string]string{composeFile: "# mine\n", envFile: "export PGQUORUM_LISTEN=10.0.0.3\nPGQUORUM_TUNE=on", "docker-compose.override.yml": ""} {
		must(t, os.WriteFile(filepath.Join(home, name), []byte("\ufeff"+strings.ReplaceAll(contents(t, home)[name]+more, "\n", "\r\n")), 0o600))
	}
	before := contents(t, home)
	replaced, err := run(home, "--join", "PG2=10.0.0.9")
	must(t, err)
	added, err := run(home, "--join", "pg4=[fd00::4]", "--witness")
	must(t, err)
	expectCounts(t, replaced+added, map[string]int{"member add": 1, "member add pg4": 1, "ssh 10.0.0.9": 1, "not copied: docker-compose.override.yml.": 2})
	files := contents(t, home)
	expectCounts(t, files["pg2/"+composeFile], map[string]int{`["pg1:10.0.0.1", "pg2:10.0.0.9", "pg3:10.0.0.3"]`: 1, "# mine": 1, "/mnt/share": 1})
	expectCounts(t, files["pg2/.env"], map[string]int{"pg3": 0, "ROLE": 0, "LISTEN": 0, "\nPGQUORUM_TUNE=on\n": 1, "NODE=pg2\n": 1, "AGE-SECRET": 1})
	expectCounts(t, files["pg4/"+composeFile]+files["pg4/.env"], map[string]int{`"pg1,pg2,pg3,pg4"`: 1, `"pg4:fd00::4"`: 1, "ROLE=witness": 1, "${PGQUORUM_ROLE:-}": 1})
	for name, text := range before {
		if strings.HasSuffix(name, "ignore") { // no container reads it
			continue
		}
		if files[name] != text || strings.HasPrefix(name, secretsDir) && files["pg2/"+name] != text {
			t.Errorf("%s was changed, or not copied", name)
		}
	}
	must(t, os.Remove(filepath.Join(dir, "pg1", secretsDir, "pgquorum_secret")))
	for want, line := range map[string][]string{
		"never overwrites": {home, "--join=pg2=10.0.0.8"}, "of this machine": {home, "--join=pg5=10.0.0.3"}, "leave out --name": {home, "--join=pg5=10.0.0.5", "--name=x"},
		"directory of a machine": {dir, "--join=pg5=10.0.0.5"}, "pgquorum_secret": {filepath.Join(dir, "pg1"), "--join=pg5=10.0.0.5"},
	} {
		if _, err := run(line[0], line[1:]...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v", line[1:], err)
		}
	}
}
