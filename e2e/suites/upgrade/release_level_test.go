// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestUpdate does a rolling update under writes, from the last release to this version. This version is built with one
// more level, so that it knows something that the release does not (PROTOCOL 2.5).
func TestUpdate(t *testing.T) {
	needs.Declare(t, needs.Long)
	earlier := release.Last()
	old, next := harness.ReleasedImage(t, earlier), "pgquorum:e2e-next"
	buildImage(t, next, ".", "next", "-overlay", nextLevelOverlay(t))
	tc := harness.StartCluster(t, harness.Options{Image: old})
	p := tc.PrimaryNode()
	a, b := tc.Standbys(p)[0], tc.Standbys(p)[1]

	updateNode(tc, a, next, "")
	updateNode(tc, b, next, fmt.Sprintf("not finished: %s runs %s", p, earlier.Commit))
	updateNode(tc, a, old, "") // half-way back
	updateNode(tc, p, next, fmt.Sprintf("not finished: %s runs %s", a, earlier.Commit))
	tc.WaitSettled("half-way")
	updateNode(tc, a, next, "finished")

	tc.Must(tc.WithImage(old).Up(tc.Ctx, b)) // too late
	says := "version " + earlier.Commit + " is too old for this cluster, which was updated to version next: start this node with the newer image"
	c := tc.ContainerOf(b)
	_, err := c.WaitState(harness.Deadline(t, harness.HangTimeout), b+" to end", func(s docker.State) bool { return s.ExitCode == 78 })
	tc.Must(err)
	if text := harness.Logs(t, c); !strings.Contains(text, ` err="`+says+`"`) {
		t.Fatalf("%s does not report why it ended:\n%s", b, text)
	}
	updateNode(tc, b, next, "finished")
	tc.WaitSettled("updated")
	tc.StopAndVerify()
}

// updateNode restarts a node from another image, waits for redundancy, and checks the versions and the update's
// progress in the status.
func updateNode(tc *harness.Cluster, node, image, update string) {
	tc.T.Helper()
	began := time.Now()
	tc.Must(tc.WithImage(image).Up(tc.Ctx, node))
	_, tag, _ := strings.Cut(image, ":")
	version, _, _ := strings.Cut(strings.TrimPrefix(tag, "e2e-"), "-")
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, node+" to be in its place again with version "+version, func(ctx context.Context) error {
		st, err := tc.AnyStatus(ctx)
		switch {
		case err != nil:
			return err
		case !st.Redundant || st.Member(node).Version != version:
			return fmt.Errorf("%s; it runs %s", st, st.Member(node).Version)
		case update == "finished" && st.Update != "", update != "finished" && !strings.Contains(st.Update, update):
			return errors.New("update " + st.Update)
		}
		return nil
	}))
	tc.T.Logf("%s runs %s after %s", node, version, time.Since(began).Round(time.Millisecond))
}

// nextLevelOverlay writes a go build overlay that increments cluster.Level.
func nextLevelOverlay(t *testing.T) string {
	t.Helper()
	real, err := filepath.Abs("cluster/level.go")
	if err != nil {
		t.Fatal(err)
	}
	source, err := os.ReadFile(real)
	if err != nil {
		t.Fatal(err)
	}
	level := regexp.MustCompile(`(?m)^const Level = (\d+)$`)
	m := level.FindSubmatch(source)
	if m == nil {
		t.Fatalf("%s has no level", real)
	}
	n, _ := strconv.Atoi(string(m[1]))
	dir := t.TempDir()
	raised, overlay := filepath.Join(dir, "level.go"), filepath.Join(dir, "overlay.json")
	list, err := json.Marshal(map[string]map[string]string{"Replace": {real: raised}})
	err = errors.Join(err, os.WriteFile(overlay, list, 0o600),
		os.WriteFile(raised, level.ReplaceAll(source, fmt.Appendf(nil, "const Level = %d", n+1)), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	return overlay
}

// buildImage builds an image from a source tree, and removes it after the test.
func buildImage(t *testing.T, name, source, version string, flags ...string) {
	t.Helper()
	ctx, dir := harness.Deadline(t, harness.HangTimeout), t.TempDir()
	args := append([]string{"-C", source, "build", "-buildvcs=false", "-trimpath", "-ldflags", "-s -w -X main.version=" + version,
		"-o", filepath.Join(dir, "pgquorum")}, flags...)
	_, err := docker.Run(ctx, []string{"CGO_ENABLED=0"}, "go", append(args, "./entrypoint")...)
	file := fmt.Sprintf("FROM %s\nCOPY pgquorum /usr/local/bin/pgquorum\n", harness.Image())
	if err = errors.Join(err, os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(file), 0o600)); err == nil {
		_, err = docker.Command(ctx, "build", "-q", "-t", name, dir)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _, err := docker.Command(context.Background(), "rmi", name); err != nil {
			t.Error(err)
		}
	})
}
