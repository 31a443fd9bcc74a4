// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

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
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestFailingInitScript: a member reports the error of its init script, runs it once and keeps one directory. Fixing
// the script and restarting the container completes the bootstrap.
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
	c := startContainer(t, docker.Options{Name: uniqueName(t), Flags: memberFlags("pg1", "pg1", "-e", "POSTGRES_PASSWORD="+password, "-p", "127.0.0.1::5432",
		"-v", dir+":/docker-entrypoint-initdb.d:ro", "-v", newVolume(t)+":/var/lib/postgresql")})
	const output = `psql:/docker-entrypoint-initdb.d/10_app.sql:1: ERROR: unrecognized role option "pasword"`
	if err := docker.Wait(ctx, "the status to report what is wrong", func(ctx context.Context) error {
		res, err := c.Exec(ctx, "pgquorum", "status")
		if err != nil {
			return err
		}
		return containsAll(strings.Join(strings.Fields(res.Stdout), " "), []string{output, "fix the cause", "start this container again"})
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

// publicStatus fetches /status without authentication.
func publicStatus(ctx context.Context, t *testing.T, c docker.Container) string {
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

// waitingNode is a container that must not bootstrap a cluster, and the reason it must report.
type waitingNode struct {
	host, alias string   // alias: its name on the network; the host's when empty
	flags       []string // beyond those of a good member
	status      []string // in what `pgquorum status` prints, its line breaks taken out
	log         []string
}

// TestFormationWaits: a node that cannot bootstrap a cluster stays up, and reports what it waits for in its log and its
// status.
func TestFormationWaits(t *testing.T) {
	t.Parallel()
	const unformed = "none, the cluster is not formed yet: form a cluster: "
	const sameSecret = " than this node: give every node the same"
	const differ = "PGQUORUM_PEERS is pg1,pg2,pg3 on pg1 and pg1,pg2,pg3,pg4 on pg2: make it the same on every node"
	tests := []struct {
		name  string
		nodes []waitingNode
	}{
		{"a peer that never comes", []waitingNode{
			{host: "pg1", status: []string{unformed + "waiting for pg3 (the network does not know the name pg3: is its container started?)"},
				log: []string{`reason="form a cluster: waiting for pg3 (the network does not know the name pg3: is its container started?)"`}},
			{host: "pg2", status: []string{unformed + "waiting for pg3 ("}},
		}},
		{"two nodes with one name", []waitingNode{
			{host: "pg1", status: []string{unformed + "waiting for pg2 (the container reached as pg2 is called pg1, as this one is: " +
				"give each container its own hostname (or PGQUORUM_NODE), the one that PGQUORUM_PEERS has for it), pg3 ("},
				log: []string{"the container reached as pg2 is called pg1, as this one is: give each container its own hostname"}},
			{host: "pg1", alias: "pg2", status: []string{unformed + "waiting for pg2 (the name pg2 leads back to this container, which is called pg1: " +
				"give each container its own hostname"}, log: []string{"peer=pg2", "the name pg2 leads back to this container"}},
		}},
		{"different peers", []waitingNode{
			{host: "pg1", status: []string{unformed + differ}, log: []string{"form a cluster: " + differ}},
			{host: "pg2", flags: []string{"-e", "PGQUORUM_PEERS=pg1,pg2,pg3,pg4"}, status: []string{unformed + differ}},
		}},
		{"peers that do not list it", []waitingNode{
			{host: "pg1", status: []string{unformed + "PGQUORUM_PEERS is pg1,pg2,pg3 on pg1 and pg2,pg4 on pg2"}},
			{host: "pg2", flags: []string{"-e", "PGQUORUM_PEERS=pg2,pg4"}, status: []string{unformed + "PGQUORUM_PEERS is pg1,pg2,pg3 on pg1 and pg2,pg4 on pg2"}},
		}},
		{"different secrets", []waitingNode{
			{host: "pg1", status: []string{unformed + "waiting for pg2 (pg2 has another PGQUORUM_SECRET" + sameSecret},
				log: []string{"peer=pg2", "pg2 has another PGQUORUM_SECRET" + sameSecret}},
			{host: "pg2", flags: []string{"-e", "PGQUORUM_SECRET=" + anotherSecret},
				status: []string{unformed + "waiting for pg1 (pg1 has another PGQUORUM_SECRET" + sameSecret},
				log:    []string{"peer=pg1", "pg1 has another PGQUORUM_SECRET" + sameSecret}},
		}},
		{"no network", []waitingNode{
			{host: "pg1", flags: []string{"--network", "none"}, status: []string{unformed + "waiting for pg2 (the name pg2 cannot be looked up: "},
				log: []string{"peer is not reachable", "peer=pg2", "peer=pg3"}},
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			net := newNetwork(t)
			var cs []docker.Container
			for _, n := range tt.nodes {
				alias := n.alias
				if alias == "" {
					alias = n.host
				}
				flags := memberFlags(n.host, "pg1,pg2,pg3", n.flags...)
				if !slices.Contains(n.flags, "--network") {
					flags = append(flags, "--network", net, "--network-alias", alias)
				}
				cs = append(cs, startContainer(t, docker.Options{Name: uniqueName(t), Flags: flags}))
			}
			for i, n := range tt.nodes {
				waitReportsWaiting(t, cs[i], n)
			}
		})
	}
}

// waitReportsWaiting waits until a node's status and log both give the reason, and checks that it is still healthy.
func waitReportsWaiting(t *testing.T, c docker.Container, n waitingNode) {
	t.Helper()
	err := docker.Wait(deadline(t, 30*time.Second), n.host+" to report what it waits for", func(ctx context.Context) error {
		res, err := c.Exec(ctx, "pgquorum", "status")
		if err != nil {
			return err
		}
		if err := containsAll(strings.Join(strings.Fields(res.Stdout), " "), n.status); err != nil {
			return fmt.Errorf("status, exit code %d: %w (%s)", res.Code, err, res.Stderr)
		}
		if res.Code != 2 {
			return fmt.Errorf("status exits with code %d, not with 2", res.Code)
		}
		text, err := c.Logs(ctx)
		if err != nil {
			return err
		}
		if err := containsAll(text, n.log); err != nil {
			return fmt.Errorf("log: %w", err)
		}
		if res, err := c.Exec(ctx, "pgquorum", "health"); err != nil || res.Code != 0 || !strings.HasPrefix(res.Stdout, "not part of a cluster yet: form a cluster: ") {
			return fmt.Errorf("a node that waits is not healthy, or does not report for what: exit code %d, %s, %w", res.Code, res.Stdout+res.Stderr, err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, bad := range []string{readyLine, "not held twice"} {
		if strings.Contains(logs(t, c), bad) {
			t.Fatalf("the log has %q all the same", bad)
		}
	}
}

// TestFormationGivesUp: after PGQUORUM_BOOTSTRAP_TIMEOUT a node exits and names the peers it waited for.
func TestFormationGivesUp(t *testing.T) {
	t.Parallel()
	res := runContainer(t, memberFlags("pg1", "pg1,pg2", "-e", "PGQUORUM_BOOTSTRAP_TIMEOUT=3s"))
	const want = "the cluster was not formed in time (PGQUORUM_BOOTSTRAP_TIMEOUT) after 3s: form a cluster: waiting for pg2 ("
	if res.Code != 75 || !strings.Contains(res.Stderr, want) {
		t.Fatalf("code %d, stderr\n%s\nwant code 75 and %q", res.Code, res.Stderr, want)
	}
}

// TestSourcedInitScript: the official entrypoint lets a script that it sources read unset variables, and so does a
// cluster. The official docker-ensure-initdb.sh does not.
func TestSourcedInitScript(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	script := filepath.Join(dir, "50_optional.sh")
	const text = `if [ -z "$EXTRA_DB" ]; then docker_process_sql -c 'CREATE DATABASE no_extra'; fi`
	if err := errors.Join(os.WriteFile(script, []byte(text), 0o600), os.Chmod(script, 0o644), os.Chmod(dir, 0o755)); err != nil {
		t.Fatal(err)
	}
	ctx, flags := deadline(t, 2*time.Minute), []string{"-e", "POSTGRES_PASSWORD=" + password, "-v", dir + ":/docker-entrypoint-initdb.d:ro"}
	res, _ := docker.Command(ctx, slices.Concat([]string{"run", "--rm", "--entrypoint", "docker-ensure-initdb.sh"}, flags, []string{image()})...)
	if !strings.Contains(res.Stderr, "EXTRA_DB: unbound variable") {
		t.Fatalf("docker-ensure-initdb.sh does not set -u:\n%s", res.Stderr)
	}
	c := startContainer(t, docker.Options{Name: uniqueName(t), Flags: memberFlags("pg1", "pg1", append(flags, "-v", newVolume(t)+":/var/lib/postgresql")...)})
	if err := docker.Wait(ctx, "the script's database", func(ctx context.Context) error {
		if res, err := c.Exec(ctx, "pgquorum", "health", "--ready"); err != nil || res.Code != 0 {
			return errors.Join(err, errors.New("not ready: "+res.Stdout+res.Stderr))
		}
		res, err := c.Exec(ctx, "pgquorum", "psql", "-d", "no_extra", "-c", "SELECT")
		return errors.Join(err, errorIf(res.Code != 0, res.Stderr))
	}); err != nil {
		t.Fatal(err)
	}
}
