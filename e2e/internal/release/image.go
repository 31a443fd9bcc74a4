// SPDX-License-Identifier: Apache-2.0

package release

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// Image returns the name of the release's image on a base image, and builds it unless it exists. The program is compiled on this
// machine, whose build cache has the libraries, and its version is the commit. The rest is the last stage of the release's Dockerfile.
func (r Release) Image(ctx context.Context, repo, base string) (string, error) {
	id, err := docker.Command(ctx, "image", "inspect", "-f", "{{slice .Id 7 19}}", base)
	if err != nil {
		return "", err
	}
	name := "pgquorum-release:" + r.Commit + "-" + strings.TrimSpace(id.Stdout)
	if _, err := docker.Command(ctx, "image", "inspect", name); err == nil {
		return name, nil
	}
	tree, err := os.MkdirTemp("", "pgquorum-release-")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.RemoveAll(tree) }()
	if err := r.Extract(ctx, repo, tree); err != nil {
		return "", err
	}
	out := filepath.Join(tree, "out")
	if err := Build(ctx, tree, filepath.Join(out, "pgquorum"), r.Commit); err != nil {
		return "", err
	}
	text, err := os.ReadFile(filepath.Join(tree, "Dockerfile"))
	if err != nil {
		return "", err
	}
	_, stage, found := strings.Cut(string(text), "\nFROM ${BASE}\n")
	if !found {
		return "", fmt.Errorf("the Dockerfile of %s has no stage FROM ${BASE}", r.Commit)
	}
	stage = "FROM " + base + "\n" + strings.Replace(stage, "--from=build /out/", "", 1)
	if err := os.WriteFile(filepath.Join(out, "Dockerfile"), []byte(stage), 0o600); err != nil {
		return "", err
	}
	_, err = docker.Command(ctx, "build", "-q", "-t", name, out)
	return name, err
}
