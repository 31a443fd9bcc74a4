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
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/internal/command"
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
		"../../../compose/docker-compose.yml": written(t)[composeFile],
		"../../../compose/machines.yml":       written(t, "--hosts", shippedHosts)["pg2/"+composeFile],
	} {
		if *rewrite {
			must(t, os.WriteFile(path, []byte(want), 0o644))
		}
		if got, err := os.ReadFile(path); err != nil || string(got) != want {
			t.Errorf("%s is not what init writes (%v): edit the file in entrypoint/internal/scaffold, and run go test ./entrypoint/internal/scaffold -rewrite", path, err)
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
		private := p != "." && filepath.Base(p) != composeFile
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
		if env := files[n+"/.env"]; !strings.Contains(env, "\nPGQUORUM_GATEWAY_HBA=on\n") || !strings.HasSuffix(env, "PGQUORUM_NODE="+n+"\nPGQUORUM_GATEWAY_NAME=db-"+n+"\n") {
			t.Errorf("%s/.env is %q", n, env)
		}
		if !strings.Contains(files[n+"/"+composeFile], `&nodes "a,b,c"`+"\n"+`x-addresses: &addresses ["a:192.168.1.5", "b:fd00::2", "c:192.168.1.7"]`) {
			t.Errorf("the compose file of %s lacks the hosts", n)
		}
	}
	if !strings.Contains(said, "scp -rp b [fd00::2]: && ssh fd00::2 'cd b && docker compose up -d'") || !strings.Contains(said, " a/.secrets/postgres_password.") {
		t.Errorf("it says\n%s", said)
	}
}

func TestNeverOverwrites(t *testing.T) {
	for there, hosts := range map[string]bool{
		composeFile: false, "compose.yaml": false, ".env": false, ".secrets": false, ".secrets/pgquorum_secret": false,
		"pg3/.env": true, "pg3/.secrets/pgquorum_secret": true,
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
	return runUnder(podman, args, "pgquorum:18", out)
}
