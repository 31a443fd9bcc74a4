// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// Cluster is a running system.
type Cluster struct {
	System
	at map[string]docker.Container // by host name
}

// Clients is the host name of the idle container in which clients run.
const Clients = "clients"

const (
	// label marks everything that belongs to a cluster, including leftovers of a killed run.
	label    = "io.pgquorum.peers"
	password = "correcthorse"
)

// Up starts the containers of a system and of its clients, in place of all that run. The flags are those of the clients.
func (s System) Up(ctx context.Context, image string, flags ...string) (*Cluster, error) {
	if err := Down(ctx); err != nil {
		return nil, err
	}
	return s.UpBeside(ctx, image, flags...)
}

// UpBeside is Up that leaves other systems running. Each has a network of its own.
func (s System) UpBeside(ctx context.Context, image string, flags ...string) (*Cluster, error) {
	project := "pgq-peers-" + strings.ToLower(rand.Text()[:6])
	if _, err := docker.Command(ctx, "network", "create", "--label", label, project); err != nil {
		return nil, err
	}
	c := &Cluster{System: s, at: map[string]docker.Container{}}
	env := append([]string{
		"POSTGRES_PASSWORD=" + password, "PGQUORUM_SECRET=" + rand.Text() + rand.Text(), "PGQUORUM_GATEWAY_KEY=" + rand.Text() + rand.Text(),
	}, s.env...)
	start := func(host string, args []string, flags ...string) error {
		started, err := docker.Start(ctx, docker.Options{
			Image: image, Name: project + "-" + host, Label: label, Env: env, Args: args,
			Flags: append([]string{"--network", project, "--network-alias", host, "--hostname", host, "--user", s.user, "--shm-size", "256m"}, flags...),
		})
		c.at[host] = started
		return err
	}
	var errs []error
	for _, host := range slices.Sorted(maps.Keys(s.sidecars)) {
		errs = append(errs, start(host, s.sidecars[host], "--restart", "unless-stopped"))
	}
	for _, host := range s.nodes() {
		volume := project + "-" + host
		_, err := docker.Command(ctx, "volume", "create", "--label", label, volume)
		errs = append(errs, err, start(host, s.node, "--restart", "unless-stopped", "--volume", volume+":/var/lib/postgresql"))
	}
	return c, errors.Join(append(errs, start(Clients, []string{"sleep", "infinity"}, append(flags, "--init")...))...)
}

// Down removes everything that Up has created.
func Down(ctx context.Context) error {
	for _, kind := range []struct{ name, list, remove string }{{"container", "-aq", "-fv"}, {"volume", "-q", "-f"}, {"network", "-q", ""}} {
		res, err := docker.Command(ctx, kind.name, "ls", kind.list, "--filter", "label="+label)
		if err != nil {
			return err
		}
		ids := strings.Fields(res.Stdout)
		if len(ids) == 0 {
			continue
		}
		if _, err := docker.Command(ctx, append(strings.Fields(kind.name+" rm "+kind.remove), ids...)...); err != nil {
			return err
		}
	}
	return nil
}

// Hosts are all containers but that of the clients.
func (c *Cluster) Hosts() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.at)), func(h string) bool { return h == Clients })
}

// Container is the container with a host name.
func (c *Cluster) Container(host string) docker.Container { return c.at[host] }

// Entry is the connection string that the system's documentation gives to applications.
func (c *Cluster) Entry() string {
	return address(c.entry)
}

// Direct is the connection string of one node.
func Direct(node string) string { return address(node + "/postgres?sslmode=require") }

func address(end string) string {
	timeout := "3" // enough for a whole pool to log in; an attempt that hangs in HAProxy adds it to the outage
	if strings.Contains(end, ",") {
		timeout = "2" // to get past a dead host
	}
	return "postgresql://postgres:" + password + "@" + end + "&connect_timeout=" + timeout
}

// Sh runs a line in a container's shell. A code other than 0 is an error.
func (c *Cluster) Sh(ctx context.Context, host, line string) (string, error) {
	res, err := c.at[host].Exec(ctx, "bash", "-c", line)
	if err == nil && res.Code != 0 {
		err = fmt.Errorf("%s: %s: exit code %d: %s%s", host, line, res.Code, res.Stdout, res.Stderr)
	}
	return strings.TrimSpace(res.Stdout), err
}

// SQL runs a statement on a node.
func (c *Cluster) SQL(ctx context.Context, node, statement string) (string, error) {
	res, err := c.at[node].Exec(ctx, "psql", "-XAtqU", "postgres", "-d", "postgres", "-h", "/var/run/postgresql", "-c", statement)
	if err == nil && res.Code != 0 {
		err = fmt.Errorf("%s: %s: %s", node, statement, res.Stderr)
	}
	return strings.TrimSpace(res.Stdout), err
}

// Connect opens a session on a node from this host, which needs root. It uses the node's Unix socket, where a login costs
// next to nothing.
func (c *Cluster) Connect(ctx context.Context, node string) (*pgx.Conn, error) {
	pid, err := c.at[node].Init()
	if err != nil {
		return nil, err
	}
	return pgx.Connect(ctx, fmt.Sprintf("host=/proc/%d/root/run/postgresql port=5432 user=postgres dbname=postgres", pid))
}

// Logs returns the last log lines of all containers.
func (c *Cluster) Logs(ctx context.Context) string {
	var b strings.Builder
	for _, host := range c.Hosts() {
		res, err := docker.Command(ctx, "logs", "--tail", "60", c.at[host].ID)
		fmt.Fprintf(&b, "==== %s %v\n%s%s", host, err, res.Stdout, res.Stderr)
	}
	return b.String()
}
