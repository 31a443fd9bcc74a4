// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// A member whose init script has a mistake says which, runs it once and keeps one directory; whoever mends the script and
// restarts the container has his cluster.
func TestFailingInitScript(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	script := filepath.Join(dir, "10_app.sql")
	write := func(sql string) {
		t.Helper()
		if err := os.WriteFile(script, []byte(sql), 0o600); err != nil {
			t.Fatal(err)
		}
		for path, mode := range map[string]os.FileMode{dir: 0o755, script: 0o644} { // the umask may have taken what the server needs
			if err := os.Chmod(path, mode); err != nil {
				t.Fatal(err)
			}
		}
	}
	write("create role app pasword 'hunter2';\n")
	ctx := deadline(t, 2*time.Minute)
	c := start(t, docker.Options{Name: unique(t), Flags: member("pg1", "pg1", "-e", "POSTGRES_PASSWORD="+password, "-p", "127.0.0.1::5432",
		"-v", dir+":/docker-entrypoint-initdb.d:ro", "-v", volume(t)+":/var/lib/postgresql")})
	const said = `psql:/docker-entrypoint-initdb.d/10_app.sql:1: ERROR: unrecognized role option "pasword"`
	if err := docker.Wait(ctx, "the status to say what is wrong", func(ctx context.Context) error {
		res, err := c.Exec(ctx, "pgquorum", "status")
		if err != nil {
			return err
		}
		return holds(strings.Join(strings.Fields(res.Stdout), " "), []string{said, "mend the cause", "start this container again"})
	}); err != nil {
		t.Fatal(err)
	}
	if public := status(ctx, t, c); strings.Contains(public, "hunter2") || !strings.Contains(public, "mend the cause") {
		t.Errorf("the port says %s", public)
	}
	beside := func() string {
		t.Helper()
		res, err := c.Exec(ctx, "bash", "-c", `cd $PGDATA/.. && echo *; pgrep -x postgres >/dev/null && echo served`)
		if err != nil {
			t.Fatal(err)
		}
		return strings.Join(strings.Fields(res.Stdout), " ")
	}
	if got := beside(); got != "docker" {
		t.Errorf("beside the data directory, and whether a server is left: %s", got)
	}
	write("create role app password 'hunter2';\n")
	if _, err := docker.Command(ctx, "restart", c.ID); err != nil {
		t.Fatal(err)
	}
	waitServing(t, c)
	if got := query(t, c, "select count(*)::text from pg_roles where rolname = 'app'"); got != "1" {
		t.Errorf("the script made %s roles", got)
	}
	if got := beside(); got != "docker served" {
		t.Errorf("after the restart: %s", got)
	}
	if n := strings.Count(logs(t, c), "running /docker-entrypoint-initdb.d/10_app.sql"); n != 2 {
		t.Errorf("the script ran %d times, not once in each life of the container", n)
	}
}

// status is the document that a node's port shows to everybody.
func status(ctx context.Context, t *testing.T, c docker.Container) string {
	t.Helper()
	ip, err := c.IP(ctx)
	if err != nil {
		t.Fatal(err)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://%s:%d/status", ip, apiPort), nil)
	if err != nil {
		t.Fatal(err)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}
