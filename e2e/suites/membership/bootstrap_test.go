// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package membership

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestBootstrap forms a cluster from the shipped compose file.
func TestBootstrap(t *testing.T) {
	tc := harness.StartCluster(t, harness.Options{})
	harness.CheckBootstrapped(tc)
	tc.StopAndVerify()
}

// TestFailingInitScript: a member reports the error of its init script, runs it once and keeps one directory. Fixing
// the script and restarting the container completes the bootstrap.
func TestFailingInitScript(t *testing.T) {
	needs.Declare(t, needs.Nightly)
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
	ctx := harness.Deadline(t, harness.HangTimeout)
	c := harness.StartContainer(t, docker.Options{Name: harness.UniqueName(t), Flags: harness.MemberFlags("pg1", "pg1", "-e", "POSTGRES_PASSWORD="+harness.Password, "-p", "127.0.0.1::5432",
		"-v", dir+":/docker-entrypoint-initdb.d:ro", "-v", harness.NewVolume(t)+":/var/lib/postgresql")})
	const output = `psql:/docker-entrypoint-initdb.d/10_app.sql:1: ERROR: unrecognized role option "pasword"`
	if err := docker.Wait(ctx, "the status to report what is wrong", func(ctx context.Context) error {
		res, err := c.Exec(ctx, "pgquorum", "status")
		if err != nil {
			return err
		}
		return harness.ContainsAll(strings.Join(strings.Fields(res.Stdout), " "), []string{output, "fix the cause", "start this container again"})
	}); err != nil {
		t.Fatal(err)
	}
	if public := publicStatus(ctx, t, c); strings.Contains(public, "hunter2") || !strings.Contains(public, "fix the cause") {
		t.Errorf("the port reports %s", public)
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
	harness.WaitServing(t, c)
	if got := harness.Query(t, c, "select count(*)::text from pg_roles where rolname = 'app'"); got != "1" {
		t.Errorf("the script made %s roles", got)
	}
	if got := beside(); got != "docker served" {
		t.Errorf("after the restart: %s", got)
	}
	if n := strings.Count(harness.Logs(t, c), "running /docker-entrypoint-initdb.d/10_app.sql"); n != 2 {
		t.Errorf("the script ran %d times, not once in each life of the container", n)
	}
}

// publicStatus fetches /status without authentication.
func publicStatus(ctx context.Context, t *testing.T, c docker.Container) string {
	t.Helper()
	ip, err := c.IP(ctx)
	if err != nil {
		t.Fatal(err)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://%s:%d/status", ip, harness.APIPort), nil)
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

// TestFormationWaits: a node that cannot bootstrap a cluster stays up, and reports what it waits for in its log and its
// status.
func TestFormationWaits(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	const unformed = "none, the cluster is not formed yet: form a cluster: "
	const sameSecret = " than this node: give every node the same"
	const differ = "PGQUORUM_PEERS is pg1,pg2,pg3 on pg1 and pg1,pg2,pg3,pg4 on pg2: make it the same on every node"
	tests := []struct {
		name  string
		nodes []harness.WaitingNode
	}{
		{"a peer that never comes", []harness.WaitingNode{
			{Host: "pg1", Status: []string{unformed + "waiting for pg3 (the network does not know the name pg3: is its container started?)"},
				Log: []string{`reason="form a cluster: waiting for pg3 (the network does not know the name pg3: is its container started?)"`}},
			{Host: "pg2", Status: []string{unformed + "waiting for pg3 ("}},
		}},
		{"two nodes with one name", []harness.WaitingNode{
			{Host: "pg1", Status: []string{unformed + "waiting for pg2 (the container reached as pg2 is called pg1, as this one is: " +
				"give each container its own hostname (or PGQUORUM_NODE), the one that PGQUORUM_PEERS has for it), pg3 ("},
				Log: []string{"the container reached as pg2 is called pg1, as this one is: give each container its own hostname"}},
			{Host: "pg1", Alias: "pg2", Status: []string{unformed + "waiting for pg2 (the name pg2 leads back to this container, which is called pg1: " +
				"give each container its own hostname"}, Log: []string{"peer=pg2", "the name pg2 leads back to this container"}},
		}},
		{"different peers", []harness.WaitingNode{
			{Host: "pg1", Status: []string{unformed + differ}, Log: []string{"form a cluster: " + differ}},
			{Host: "pg2", Flags: []string{"-e", "PGQUORUM_PEERS=pg1,pg2,pg3,pg4"}, Status: []string{unformed + differ}},
		}},
		{"peers that do not list it", []harness.WaitingNode{
			{Host: "pg1", Status: []string{unformed + "PGQUORUM_PEERS is pg1,pg2,pg3 on pg1 and pg2,pg4 on pg2"}},
			{Host: "pg2", Flags: []string{"-e", "PGQUORUM_PEERS=pg2,pg4"}, Status: []string{unformed + "PGQUORUM_PEERS is pg1,pg2,pg3 on pg1 and pg2,pg4 on pg2"}},
		}},
		{"different secrets", []harness.WaitingNode{
			{Host: "pg1", Status: []string{unformed + "waiting for pg2 (pg2 has another PGQUORUM_SECRET" + sameSecret},
				Log: []string{"peer=pg2", "pg2 has another PGQUORUM_SECRET" + sameSecret}},
			{Host: "pg2", Flags: []string{"-e", "PGQUORUM_SECRET=" + harness.AnotherSecret},
				Status: []string{unformed + "waiting for pg1 (pg1 has another PGQUORUM_SECRET" + sameSecret},
				Log:    []string{"peer=pg1", "pg1 has another PGQUORUM_SECRET" + sameSecret}},
		}},
		{"no network", []harness.WaitingNode{
			{Host: "pg1", Flags: []string{"--network", "none"}, Status: []string{unformed + "waiting for pg2 (the name pg2 cannot be looked up: "},
				Log: []string{"peer is not reachable", "peer=pg2", "peer=pg3"}},
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			net := harness.NewNetwork(t)
			var cs []docker.Container
			for _, n := range tt.nodes {
				alias := n.Alias
				if alias == "" {
					alias = n.Host
				}
				flags := harness.MemberFlags(n.Host, "pg1,pg2,pg3", n.Flags...)
				if !slices.Contains(n.Flags, "--network") {
					flags = append(flags, "--network", net, "--network-alias", alias)
				}
				cs = append(cs, harness.StartContainer(t, docker.Options{Name: harness.UniqueName(t), Flags: flags}))
			}
			for i, n := range tt.nodes {
				harness.WaitReportsWaiting(t, cs[i], n)
			}
		})
	}
}

// TestFormationGivesUp: after PGQUORUM_BOOTSTRAP_TIMEOUT a node exits and names the peers it waited for.
func TestFormationGivesUp(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	res := harness.RunContainer(t, harness.MemberFlags("pg1", "pg1,pg2", "-e", "PGQUORUM_BOOTSTRAP_TIMEOUT=3s"))
	const want = "the cluster was not formed in time (PGQUORUM_BOOTSTRAP_TIMEOUT) after 3s: form a cluster: waiting for pg2 ("
	if res.Code != 75 || !strings.Contains(res.Stderr, want) {
		t.Fatalf("code %d, stderr\n%s\nwant code 75 and %q", res.Code, res.Stderr, want)
	}
}

// TestSourcedInitScript: the official entrypoint lets a script that it sources read unset variables, and so does a
// cluster. The official docker-ensure-initdb.sh does not.
func TestSourcedInitScript(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	dir := t.TempDir()
	script := filepath.Join(dir, "50_optional.sh")
	const text = `if [ -z "$EXTRA_DB" ]; then docker_process_sql -c 'CREATE DATABASE no_extra'; fi`
	if err := errors.Join(os.WriteFile(script, []byte(text), 0o600), os.Chmod(script, 0o644), os.Chmod(dir, 0o755)); err != nil {
		t.Fatal(err)
	}
	ctx, flags := harness.Deadline(t, harness.HangTimeout), []string{"-e", "POSTGRES_PASSWORD=" + harness.Password, "-v", dir + ":/docker-entrypoint-initdb.d:ro"}
	res, _ := docker.Command(ctx, slices.Concat([]string{"run", "--rm", "--entrypoint", "docker-ensure-initdb.sh"}, flags, []string{harness.Image()})...)
	if !strings.Contains(res.Stderr, "EXTRA_DB: unbound variable") {
		t.Fatalf("docker-ensure-initdb.sh does not set -u:\n%s", res.Stderr)
	}
	c := harness.StartContainer(t, docker.Options{Name: harness.UniqueName(t), Flags: harness.MemberFlags("pg1", "pg1", append(flags, "-v", harness.NewVolume(t)+":/var/lib/postgresql")...)})
	if err := docker.Wait(ctx, "the script's database", func(ctx context.Context) error {
		if res, err := c.Exec(ctx, "pgquorum", "health", "--ready"); err != nil || res.Code != 0 {
			return errors.Join(err, errors.New("not ready: "+res.Stdout+res.Stderr))
		}
		res, err := c.Exec(ctx, "pgquorum", "psql", "-d", "no_extra", "-c", "SELECT")
		return errors.Join(err, harness.ErrorIf(res.Code != 0, res.Stderr))
	}); err != nil {
		t.Fatal(err)
	}
}
