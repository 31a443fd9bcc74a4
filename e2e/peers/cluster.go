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

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// Cluster is a running system. Only one runs at a time.
type Cluster struct {
	System
	at map[string]docker.Container // by host name
}

// Clients is the host name of the idle container in which clients run.
const Clients = "clients"

const (
	// label marks everything that belongs to a cluster, including leftovers of a killed run.
	label    = "io.pgquorum.peers"
	project  = "pgq-peers"
	password = "correcthorse"
)

// Up starts the containers of a system and of its clients. The flags are those of the clients.
func (s System) Up(ctx context.Context, image string, flags ...string) (*Cluster, error) {
	if err := Down(ctx); err != nil {
		return nil, err
	}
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
	for _, host := range Nodes {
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

// Primary is the node to which both others replicate, one of them at least synchronously.
func (c *Cluster) Primary(ctx context.Context) (string, error) {
	const standbys = `select count(*), count(*) filter (where sync_state in ('sync', 'quorum')) from pg_stat_replication where state = 'streaming'`
	var answers []string
	for _, n := range Nodes {
		answer, err := c.SQL(ctx, n, standbys)
		if strings.HasPrefix(answer, "2|") && answer != "2|0" {
			return n, nil
		}
		answers = append(answers, fmt.Sprintf("%s: %s (%v)", n, answer, err))
	}
	return "", fmt.Errorf("find a primary with two standbys, one of them synchronous; there are: %s", strings.Join(answers, ", "))
}

// WaitRedundant waits until both standbys stream and the system reports that it could fail over. It returns the primary.
func (c *Cluster) WaitRedundant(ctx context.Context) (string, error) {
	var primary string
	err := docker.Wait(ctx, "full redundancy", func(ctx context.Context) (err error) {
		if primary, err = c.Primary(ctx); err == nil {
			_, err = c.Sh(ctx, c.ready.host, c.ready.line)
		}
		return err
	})
	return primary, err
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
