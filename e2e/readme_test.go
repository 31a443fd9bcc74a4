// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestReadme: whoever has Docker and the image gets a cluster with the commands of the README, and nothing else.
func TestReadme(t *testing.T) {
	env := []string{"PGQUORUM_IMAGE=" + image(), "PGQUORUM_PORT=25541", "PGQUORUM_READ_PORT=25545",
		"PGQUORUM_PORT1=25542", "PGQUORUM_PORT2=25543", "PGQUORUM_PORT3=25544"}
	p := openPage(t, "../README.md", env, "Without a checkout")
	compose := func(ctx context.Context, args string) (docker.Result, error) {
		return docker.RunIn(ctx, p.dir, env, "bash", "-c", p.client()+"docker compose "+args)
	}
	defer func() {
		if _, err := compose(context.WithoutCancel(t.Context()), "down -v -t 5"); err != nil {
			t.Error(err)
		}
	}()
	began := time.Now()
	p.next("docker compose up -d")
	err := docker.Wait(deadline(t, 2*time.Minute), "three nodes that replicate", func(ctx context.Context) error {
		res, err := compose(ctx, "exec -T pg1 pgquorum status")
		if err == nil && !strings.Contains(res.Stdout, "redundant yes") {
			err = fmt.Errorf("the status is\n%s%s", res.Stdout, res.Stderr)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("a cluster after %s", time.Since(began).Round(time.Millisecond))
	p.next("pgquorum status")
	moved := filepath.Join(t.TempDir(), "renamed")
	if err := os.Rename(p.dir, moved); err != nil {
		t.Fatal(err)
	}
	p.dir = moved
	if _, err := compose(t.Context(), "exec -T pg1 pgquorum status"); err != nil {
		t.Errorf("Compose does not find the cluster after the directory was renamed: %v", err)
	}
	for _, name := range []string{"pgquorum_gateway_key", "pgquorum_secret", "postgres_password"} {
		f, err := os.Stat(filepath.Join(p.dir, ".secrets", name))
		if err != nil || f.Mode() != fs.FileMode(0o600) {
			t.Errorf("%s: %v %v", name, f, err)
		}
	}
}
