// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package image

import (
	"context"
	"net/http/cgi"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestImageWithoutCheckout builds the image from a git URL, then saves and loads it, and runs it from an empty
// directory both times.
func TestImageWithoutCheckout(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	ctx, dir, name := harness.Deadline(t, 15*time.Minute), t.TempDir(), harness.UniqueName(t)
	shell := func(dir, line string, env ...string) string {
		t.Helper()
		res, err := docker.RunIn(ctx, dir, append(env, "IMAGE="+name), "bash", "-euo", "pipefail", "-c", line)
		if err != nil {
			t.Fatalf("%s: %v\n%s%s", line, err, res.Stdout, res.Stderr)
		}
		return strings.TrimSpace(res.Stdout)
	}
	t.Cleanup(func() { _, _ = docker.Command(context.WithoutCancel(ctx), "rmi", "--no-prune", name) })
	want := "pgquorum " + shell(".", "images/version")
	bases := strings.Fields(shell(".", `images/build postgres:18 "$(sed -n 's/^ARG GO_IMAGE=//p' Dockerfile)"`))

	// What is checked out now, committed or not, as a repository.
	shell(".", `git init -q "$GIT"; { git ls-files -co --exclude-standard; git ls-files -d; } | sort | uniq -u | tar -c -T - | tar -x -C "$GIT"
		cd "$GIT"; git add -A; git -c user.name=test -c user.email=test@localhost commit -qm test`, "GIT="+filepath.Join(dir, "pgquorum"))
	git, err := exec.LookPath("git")
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(&cgi.Handler{Path: git, Args: []string{"http-backend"}, Env: []string{"GIT_PROJECT_ROOT=" + dir, "GIT_HTTP_EXPORT_ALL=1"}})
	defer server.Close()

	runs := func(how string) {
		t.Helper()
		empty := t.TempDir()
		if got := shell(empty, `docker run --rm "$IMAGE" pgquorum version`); got != want {
			t.Errorf("%s: it reports %q, want %q", how, got, want)
		}
		shell(empty, `docker run --rm -v "$PWD:/out" "$IMAGE" init; test -s docker-compose.yml`)
		c := harness.StartServer(t, docker.Options{Image: name})
		if got := harness.Query(t, c, "select count(*)::text from pg_available_extensions where name = 'pgquorum'"); got != "1" {
			t.Errorf("%s: the extension is not there", how)
		}
	}
	shell(t.TempDir(), `proxy=; [ -z "$(go env -changed GOPROXY)" ] || proxy="$(go env GOPROXY)"
		docker build -t "$IMAGE" --build-arg "BASE=$BASE" --build-arg "GO_IMAGE=$GO" ${proxy:+--build-arg "GOPROXY=$proxy"} "$URL"`,
		"BASE="+bases[0], "GO="+bases[1], "URL="+server.URL+"/pgquorum/.git")
	runs("built from a git URL")
	shell(dir, `docker save -o image.tar "$IMAGE"; docker rmi -f --no-prune "$IMAGE"; ! docker image inspect "$IMAGE" || exit; docker load -i image.tar`)
	runs("loaded from an archive")
}
