// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/machines"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// site is a cluster on simulated hosts, with two writers on the host that has no node.
type site struct {
	t         *testing.T
	ctx       context.Context
	lab       *machines.Lab
	label     string // of containers; the name of the service follows it
	nextImage string // a second tag of the image under test, for updates
	password  string
	toNodes   machines.ClientNetwork // of the clients that connect without a gateway
	lateRoute time.Duration          // how long that network may lack the route to a new container
	writers   []writer
	outages   []string // a line for each fault
}

// writer is a client, and how it finds the primary.
type writer struct {
	way string
	*ledger.Ledger
}

// startSite starts the machines. They have the image under test, by both names. Each machine gets as much CPU as all other
// containers together, so the test must declare needs.Alone.
func startSite(t *testing.T, label string, spare ...string) *site {
	t.Helper()
	return startSiteOn(t, "", label, spare...)
}

// debianTesting returns a system for startSiteOn, with a current Docker and an sshd.
func debianTesting(t *testing.T) string {
	t.Helper()
	res, err := docker.Run(harness.Deadline(t, 20*time.Minute), nil, "images/machine")
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(res.Stdout)
}

func startSiteOn(t *testing.T, system, label string, spare ...string) *site {
	t.Helper()
	return startSiteWith(t, system, label, nil, spare)
}

// startSiteWith gives the machines further images.
func startSiteWith(t *testing.T, system, label string, images, spare []string) *site {
	t.Helper()
	name := harness.Reserve(t).Name
	nextImage := "pgquorum:" + name
	ctx := harness.Deadline(t, time.Hour)
	_, err := docker.Command(ctx, "tag", harness.Image(), nextImage)
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	lab, err := machines.New(ctx, machines.Options{
		Name: name, Dir: filepath.Join(os.TempDir(), name), System: system,
		Names: slices.Concat(harness.HostNames[:3], []string{harness.AppHost}, spare), Images: append([]string{harness.Image(), nextImage}, images...),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("the machines run after %s", time.Since(began).Round(time.Millisecond))
	s := &site{t: t, ctx: ctx, lab: lab, label: label, nextImage: nextImage, toNodes: lab.On(harness.AppHost)}
	t.Cleanup(func() {
		if t.Failed() {
			s.logs()
		}
		if err := lab.Close(); err != nil {
			t.Error(err)
		}
		if _, err := docker.Command(context.Background(), "rmi", "--force", nextImage); err != nil {
			t.Error(err)
		}
	})
	return s
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// logs shows what the containers of all machines printed.
func (s *site) logs() {
	for _, m := range append(harness.HostNames[:3:3], harness.AppHost) {
		res, err := docker.Run(context.Background(), s.lab.Docker(m), "bash", "-c",
			`for c in $(docker ps -aq); do docker ps -a --filter id=$c --format '== {{.Names}} {{.Image}} {{.Status}}'; docker logs --tail 300 $c 2>&1; done`)
		s.t.Logf("==== %s (%v)\n%s", m, err, res.Stdout)
	}
}

// container finds the running container of a service on a machine.
func (s *site) container(ctx context.Context, machine, service string) (docker.Container, error) {
	host := s.lab.Socket(machine)
	res, err := docker.Command(ctx, "--host", host, "ps", "-q", "--no-trunc", "--filter", "label="+s.label+service)
	if err != nil {
		return docker.Container{}, err
	}
	ids := strings.Fields(res.Stdout)
	if len(ids) != 1 {
		return docker.Container{}, fmt.Errorf("find %s on %s: %d containers run", service, machine, len(ids))
	}
	return docker.Container{ID: ids[0], Host: host}, nil
}

func (s *site) status(ctx context.Context) (stack.Status, error) {
	return stack.Latest(ctx, harness.HostNames, func(ctx context.Context, node string) (stack.Status, error) {
		c, err := s.container(ctx, node, "pg")
		if err != nil {
			return stack.Status{}, err
		}
		return stack.QueryStatus(ctx, node, c)
	})
}

// waitStatus waits until the cluster's status satisfies check.
func (s *site) waitStatus(d time.Duration, what string, check func(stack.Status) error) stack.Status {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, d)
	defer cancel()
	var last stack.Status
	s.must(docker.Wait(ctx, what, func(ctx context.Context) error {
		st, err := s.status(ctx)
		if err != nil {
			return err
		}
		last = st
		return check(st)
	}))
	return last
}

// AwaitRedundancy waits until there are exactly three nodes, all caught up.
func (s *site) waitRedundant() stack.Status {
	s.t.Helper()
	return s.waitStatus(2*time.Minute, "three nodes to replicate", func(st stack.Status) error {
		if len(st.Members) != len(harness.HostNames) {
			return fmt.Errorf("there are %d: %s", len(st.Members), st)
		}
		return st.CheckRedundant(len(harness.HostNames))
	})
}

// CheckNoWarnings fails the test for each unexpected warning of any node.
func (s *site) checkNoWarnings() {
	s.t.Helper()
	for _, m := range harness.HostNames {
		n, err := s.container(s.ctx, m, "pg")
		s.must(err)
		harness.CheckNoWarnings(s.t, harness.Logs(s.t, n))
	}
}

// dsn is a connection string for clients on a machine.
func (s *site) dsn(hosts, options string) string {
	return "postgresql://postgres:" + url.QueryEscape(s.password) + "@" + hosts + "/postgres" + options
}

// startWriters starts one writer through the gateway and one with a multi-host string.
func (s *site) startWriters(gateway string, from machines.ClientNetwork) {
	s.t.Helper()
	s.startWriter("gateway", s.dsn(gateway, ""), from)
	s.startWriter("list of nodes", s.dsn(strings.Join(harness.HostNames, ","), "?target_session_attrs=read-write"), s.toNodes)
}

// startWriter starts a writer that times out as fast as the README's connection string.
func (s *site) startWriter(way, dsn string, from machines.ClientNetwork) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, 30*time.Second)
	defer cancel()
	l, err := ledger.Start(ctx, ledger.Options{DSN: dsn, Lookup: from.Lookup, Dial: from.Dial, Silence: 3 * time.Second})
	s.must(err)
	s.writers = append(s.writers, writer{way, l})
}

// event is a fault or an operation on a site.
type event struct {
	name       string
	maxChanges uint64 // changes of primary
	act        func(s *site, primary string)
}

// runEvent runs an event, waits until both clients write and the cluster is redundant, and checks that no acknowledged
// row is lost.
func (s *site) runEvent(e event) {
	s.t.Helper()
	before := s.waitRedundant()
	s.waitForWrites()
	at := time.Now()
	e.act(s, before.Primary)
	after := s.waitRedundant()
	s.waitForWrites()
	line := fmt.Sprintf("| %-43s |", e.name)
	for _, w := range s.writers {
		h := w.Snapshot()
		outage, from := h.Since(at.Add(-time.Second)).Outage()
		line += fmt.Sprintf(" %13d |", outage.Milliseconds())
		if outage > 2500*time.Millisecond {
			s.t.Logf("what the client with the %s saw:\n%s", w.way, h.Timeline(from.Add(-50*time.Millisecond), from.Add(outage+50*time.Millisecond)))
		}
	}
	s.outages = append(s.outages, line)
	s.t.Log(line)
	s.checkRowsOnAllNodes()
	if changes := after.Epoch - before.Epoch; changes > e.maxChanges {
		s.t.Errorf("the primary changed %d times, at most %d are due: %s, then %s", changes, e.maxChanges, before, after)
	}
}

// waitForWrites waits until each client writes.
func (s *site) waitForWrites() {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, time.Minute)
	defer cancel()
	for _, w := range s.writers {
		s.must(w.WaitAck(ctx))
	}
}

// CheckRowsOnAllNodes checks that every node has every acknowledged row.
func (s *site) checkRowsOnAllNodes() {
	s.t.Helper()
	for _, w := range s.writers {
		h := w.Snapshot()
		for _, n := range harness.HostNames {
			ctx, cancel := context.WithTimeout(s.ctx, max(20*time.Second, s.lateRoute))
			s.must(docker.Wait(ctx, n+" to hold everything", func(ctx context.Context) error {
				cfg, err := pgx.ParseConfig(s.dsn(n, ""))
				if err != nil {
					return err
				}
				cfg.LookupFunc, cfg.DialFunc = s.toNodes.Lookup, s.toNodes.Dial
				c, err := pgx.ConnectConfig(ctx, cfg)
				if err != nil {
					return err
				}
				defer c.Close(ctx)
				keys, err := w.StoredAt(ctx, c)
				return errors.Join(err, ledger.Check(h, keys).Missing())
			}))
			cancel()
		}
	}
}

// StopAndVerify stops the writers, compares their outcomes with the stored rows, and prints the outages.
func (s *site) stopAndVerify() {
	s.t.Helper()
	heading := fmt.Sprintf("| %-43s |", "what happens")
	for _, w := range s.writers {
		heading += fmt.Sprintf(" %13s |", w.way)
		rep, err := w.Verify(s.ctx, w.Stop())
		s.must(err)
		s.must(rep.Err())
		s.t.Logf("%s: %d acknowledged, %d failed, %d unknown, 0 lost", w.way, rep.Acknowledged, rep.Failed, rep.Unknown)
	}
	s.t.Logf("write outage in ms\n%s\n%s", heading, strings.Join(s.outages, "\n"))
}

func readPassword(secrets string) (string, error) {
	b, err := os.ReadFile(filepath.Join(secrets, "postgres_password"))
	return strings.TrimSpace(string(b)), err
}

// killContainer kills PID 1 of the primary's container, as a crash would. Docker restarts the container.
func killContainer(s *site, primary string) {
	c, err := s.container(s.ctx, primary, "pg")
	s.must(err)
	s.must(c.KillInit(s.ctx))
}

// waitFailover waits until another node is primary and both clients write.
func (s *site) waitFailover(primary string) {
	s.t.Helper()
	s.waitForWrites()
	s.waitStatus(time.Minute, "another primary", func(st stack.Status) error {
		if st.Primary == "" || st.Primary == primary {
			return errors.New(st.String())
		}
		return nil
	})
}

func powerCut(s *site, primary string) {
	s.must(s.lab.PowerCut(s.ctx, primary))
	s.waitFailover(primary)
	s.must(s.lab.Boot(s.ctx, primary))
}
