// SPDX-License-Identifier: Apache-2.0

package images

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestReleaseRefuses: a mistake is named before Docker is asked anything. TestPublish tests the rest.
func TestReleaseRefuses(t *testing.T) {
	const repository = `mkdir -p "$DIR"/{images,entrypoint}; cp release version prepare "$DIR/images"; cd "$DIR"
		commit() { git add -A; git -c user.name=test -c user.email=test@localhost commit -q --allow-empty -m test; }
		version() { echo "var version = \"$1\"" >entrypoint/version.go; commit; git tag "v$1"; }
		git init -q; version 1.2.3; export REGISTRY=localhost:1/team SIGN= MAJORS=
		`
	for _, c := range []struct{ name, mistake, says string }{
		{"none", "", "the docker daemon does not answer"},
		{"no registry", "REGISTRY=", `REGISTRY is ""`},
		{"no host, which would mean Docker Hub", "REGISTRY=team", `REGISTRY is "team"`},
		{"a URL", "REGISTRY=https://localhost:1", "REGISTRY is"},
		{"majors with commas", "MAJORS=17,18", `MAJORS has "17,18"`},
		{"no such key", "SIGN=cosign.key", `SIGN is "cosign.key"`},
		{"an untracked file", "touch new.go", "commit these changes first:\n?? new.go"},
		{"a development version", "version 1.3.0-dev", "is no release"},
		{"a commit after the tag", "commit", "does not have the tag v1.2.3"},
		{"another version's tag", "git tag -d v1.2.3; git tag v1.2.4", "does not have the tag v1.2.3"},
	} {
		t.Run(c.name, func(t *testing.T) {
			bin := t.TempDir()
			if err := os.WriteFile(filepath.Join(bin, "docker"), []byte("#!/bin/sh\nexit 1\n"), 0o755); err != nil {
				t.Fatal(err)
			}
			cmd := exec.Command("bash", "-ec", repository+c.mistake+"\nimages/release")
			cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "DIR="+t.TempDir(), "GIT_CONFIG_GLOBAL=/dev/null")
			if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), c.says) {
				t.Errorf("it ends with %v, and says %q; want %q", err, out, c.says)
			}
		})
	}
}
