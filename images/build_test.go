// SPDX-License-Identifier: Apache-2.0

package images

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// fakeDocker has the image HERE. A registry answers if there is a DIGEST. Every image that it makes or pulls is in the
// file "new".
const fakeDocker = `#!/usr/bin/env bash
case "$1" in
	image) { [ "$HERE" = "${*: -1}" ] || grep -qsx "${*: -1}" "$NEW"; } && echo 1000000 ;;
	pull) [ -n "$DIGEST" ] && echo "${*: -1}" >>"$NEW" && echo "Digest: $DIGEST" ;;
	import) cat >/dev/null && echo "${*: -1}" >>"$NEW" ;;
	build) cat >/dev/null && echo "$4" >>"$NEW" ;;
esac`

// TestBaseImage: only upstream's image gets upstream's name.
func TestBaseImage(t *testing.T) {
	hash := regexp.MustCompile(`[0-9a-f]{16}`)
	for _, c := range []struct{ name, here, digest, release, prints, makes string }{
		{"it is here", "postgres:18", "", "", "postgres:18", ""},
		{"a registry has it", "", "sha256:1", "", "postgres:18", "hello-world postgres:18"},
		{"no registry answers", "", "", "", "localhost/postgres:18-HASH", "localhost/postgres:18-HASH-imported localhost/postgres:18-HASH"},
		{"release", "postgres:18", "sha256:1", "1", "postgres:18@sha256:1", "postgres:18"},
		{"release without a registry", "postgres:18", "", "1", "", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			for name, text := range map[string]string{"docker": fakeDocker, "mmdebstrap": "#!/bin/sh\n"} {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
					t.Fatal(err)
				}
			}
			cmd := exec.Command("./build", "postgres:18")
			cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "HERE="+c.here, "DIGEST="+c.digest, "PGQ_RELEASE="+c.release, "NEW="+filepath.Join(dir, "new"))
			out, err := cmd.Output()
			if got := hash.ReplaceAllString(strings.TrimSpace(string(out)), "HASH"); got != c.prints || (err == nil) != (c.prints != "") {
				t.Errorf("it prints %q and ends with %v, want %q", got, err, c.prints)
			}
			made, _ := os.ReadFile(filepath.Join(dir, "new"))
			if got := hash.ReplaceAllString(strings.Join(strings.Fields(string(made)), " "), "HASH"); got != c.makes {
				t.Errorf("new images are %q, want %q", got, c.makes)
			}
		})
	}
}

// TestProductWithoutGNUTools gives the scripts only programs that macOS has, and Go.
func TestProductWithoutGNUTools(t *testing.T) {
	dir := t.TempDir()
	for name := range strings.FieldsSeq("awk bash cat cut dirname go grep mktemp rm shasum") {
		path, err := exec.LookPath(name)
		if err != nil {
			needs.Missing(t, "%v", err)
		}
		if err := os.Symlink(path, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "docker"), []byte(fakeDocker), 0o755); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("./product", "postgres:18", "name")
	cmd.Env = append(os.Environ(), "PATH="+dir, "DIGEST=sha256:1", "PGQ_OFFLINE=", "NEW="+filepath.Join(dir, "new"))
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "name built on postgres:18") {
		t.Errorf("%v: %s", err, out)
	}
}

// TestProduct: what the base image has in its CMD stays, and what becomes of its entrypoint is said.
func TestProduct(t *testing.T) {
	const official, age = `["docker-entrypoint.sh"]`, `["postgres","-c","shared_preload_libraries=age"]`
	for _, c := range []struct{ name, entrypoint, cmd, keeps, says string }{
		{"official", official, `["postgres"]`, `["postgres"]`, ""},
		{"settings", `["/usr/local/bin/docker-entrypoint.sh"]`, age, age, "kept: CMD " + age},
		{"no server", "null", `["bash"]`, `["postgres"]`, ""},
		{"own entrypoint", `["/usr/local/bin/immich-docker-entrypoint.sh"]`, "null", `["postgres"]`, "not kept"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			docker := `#!/usr/bin/env bash
case "$*" in
	*.Config.Cmd*) echo "$CMD" ;;
	*.Config.Entrypoint*) echo "$ENTRYPOINT" ;;
	build*) cat >"$NEW" ;;
esac`
			if err := os.WriteFile(filepath.Join(dir, "docker"), []byte(docker), 0o755); err != nil {
				t.Fatal(err)
			}
			made := filepath.Join(dir, "Dockerfile")
			cmd := exec.Command("./product", "some/image", "name")
			cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "CMD="+c.cmd, "ENTRYPOINT="+c.entrypoint, "NEW="+made)
			out, err := cmd.CombinedOutput()
			text, _ := os.ReadFile(made)
			if err != nil || !strings.HasSuffix(string(text), "\nCMD "+c.keeps+"\n") || !strings.Contains(string(text), "pgquorum\", \"gateway") {
				t.Errorf("%v, %s\n%s", err, out, text)
			}
			said := strings.Contains(string(out), "kept")
			if !strings.Contains(string(out), c.says) || said != (c.says != "") {
				t.Errorf("it says %s", out)
			}
		})
	}
}
