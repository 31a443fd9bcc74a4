// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// TestMachines follows docs/guides/install.md on simulated hosts, and injects faults while clients write. By default it
// runs the two most important events; PGQ_MACHINES=all runs all, and the procedures of docs/guides/operate.md.
func TestMachines(t *testing.T) {
	s := startSite(t, "pgq-machines", "com.docker.compose.service=")
	c := &composeSite{site: s, dir: t.TempDir()}
	c.bootstrap()
	s.checkLoopbackNeedsPassword()
	s.startWriters("127.0.0.1:25430", s.lab.On(appHost))
	events := []event{{"primary's container killed", 1, killContainer}, {"primary's machine: power cut", 1, powerCut}}
	if os.Getenv("PGQ_MACHINES") == "all" {
		next := func(primary string) []string { return append(otherHosts(primary), primary) }
		events = append(events, event{"primary's machine: reboot", 1, reboot}, event{"primary's machine: network lost", 1, loseNetwork},
			event{"primary's machine: a new one in its place", 1, c.replaceHost},
			event{"standby's machine: power cut", 0, standbyLost},
			event{"switchover while failover is paused", 1, c.switchOverPaused},
			event{"primary's machine: maintenance", 1, c.maintain},
			event{"standby: an empty volume", 0, c.rebuildStandby},
			event{"a fourth node is added and removed", 1, c.addAndRemoveNode},
			event{"full shutdown and startup", 3, c.stopAndStartAll},
			event{"update, machine after machine", 2, func(*site, string) { c.rollingUpdate(nextImage, hostNames...) }},
			event{"update, the primary last", 1, func(_ *site, primary string) { c.rollingUpdate(image(), next(primary)...) }},
			event{"update, all machines at once", 3, func(*site, string) { c.updateAll(nextImage) }},
			event{"primary's machine: a new one, other address", 4, c.replaceHostAndAddress})
	}
	for _, e := range events {
		s.runEvent(e)
	}
	s.stopAndVerify()
}

// checkLoopbackNeedsPassword: with host networking every local account shares the loopback addresses, so they need a
// password (PROTOCOL 12.1.c).
func (s *site) checkLoopbackNeedsPassword() {
	s.t.Helper()
	for _, m := range hostNames {
		cfg, err := pgconn.ParseConfig("postgresql://postgres:wrong@127.0.0.1:5432/postgres")
		s.must(err)
		cfg.DialFunc = s.lab.On(m).Dial
		conn, err := pgconn.ConnectConfig(s.ctx, cfg)
		if err == nil {
			_ = conn.Close(s.ctx)
		}
		if output, ok := errors.AsType[*pgconn.PgError](err); !ok || output.Code != "28P01" {
			s.t.Errorf("a wrong password at 127.0.0.1 of %s: %v", m, err)
		}
	}
}

// composeSite is the deployment of docs/guides/install.md: each host has a directory written by `pgquorum init`.
type composeSite struct {
	*site
	dir string // has the directories of all machines
}

func (c *composeSite) home(machine string) string { return filepath.Join(c.dir, machine) }

// bootstrap follows the page.
func (c *composeSite) bootstrap() {
	c.t.Helper()
	p := newDocShell(c.t, nil)
	p.dir = c.dir
	p.run("install-init")
	var err error
	c.password, err = readPassword(filepath.Join(c.home(hostNames[0]), ".secrets"))
	c.must(err)
	c.must(os.CopyFS(c.home(appHost), os.DirFS(c.home(hostNames[0]))))
	c.must(os.WriteFile(filepath.Join(c.home(appHost), ".env"), []byte("PGQUORUM_GATEWAY_NAME=db-"+appHost+"\n"), 0o600))
	began := time.Now()
	for _, m := range hostNames {
		c.shell(m).run("install-start")
	}
	c.waitRedundant()
	c.t.Logf("three nodes replicate %s after the first start", time.Since(began).Round(time.Millisecond))
	if output := c.shell(hostNames[2]).run("install-status"); !strings.Contains(output, "redundant yes") {
		c.t.Errorf("the status reports\n%s", output)
	}
	c.checkNoWarnings()
	c.compose(appHost, image(), "up", "-d", "db")
	for _, m := range append(hostNames[:3:3], appHost) {
		ctx, cancel := context.WithTimeout(c.ctx, 30*time.Second)
		c.must(docker.Wait(ctx, "the gateway on "+m, func(ctx context.Context) error {
			g, err := c.container(ctx, m, "db")
			if err != nil {
				return err
			}
			return gatewayReady(ctx, g)
		}))
		cancel()
	}
	c.must(docker.Wait(deadline(c.t, 30*time.Second), "the status to list the gateway of each machine", func(ctx context.Context) error {
		node, err := c.container(ctx, hostNames[0], "pg")
		if err != nil {
			return err
		}
		res, err := node.Exec(ctx, "pgquorum", "status")
		for _, m := range append(hostNames[:3:3], appHost) {
			err = errors.Join(err, errorIf(!strings.Contains(res.Stdout, "db-"+m), "it says\n"+res.Stdout))
		}
		return err
	}))
	if output := c.shell(hostNames[2]).run("install-query"); !slices.Contains(strings.Fields(output), "f") {
		c.t.Errorf("the first query returns\n%s", output)
	}
}

// shell is a terminal in a machine's directory.
func (c *composeSite) shell(machine string) *docShell {
	return &docShell{t: c.t, dir: c.home(machine), env: append(c.lab.Docker(machine), "PGQUORUM_IMAGE="+image())}
}

// replaceInFile edits a file in a machine's directory.
func (c *composeSite) replaceInFile(machine, name string, replacements ...string) {
	c.t.Helper()
	file := filepath.Join(c.home(machine), name)
	text, err := os.ReadFile(file)
	c.must(err)
	c.must(os.WriteFile(file, []byte(strings.NewReplacer(replacements...).Replace(string(text))), 0o600))
}

func (c *composeSite) switchOverPaused(s *site, primary string) {
	sh := c.shell(primary)
	sh.run("operate-pause")
	if output := sh.run("operate-status"); !strings.Contains(output, "PAUSED") {
		s.t.Errorf("the status reports\n%s", output)
	}
	sh.run("operate-switchover")
	s.waitFailover(primary)
	sh.run("operate-resume")
}

func (c *composeSite) maintain(s *site, primary string) {
	sh := c.shell(primary)
	sh.run("operate-switchover")
	sh.run("operate-stop")
	s.waitFailover(primary)
	sh.run("operate-start")
}

func (c *composeSite) rebuildStandby(_ *site, primary string) {
	c.shell(otherHosts(primary)[0]).run("operate-rebuild")
}

// addAndRemoveNode runs pg4 on the clients' machine for a while. The longer list of nodes needs a rolling restart.
func (c *composeSite) addAndRemoveNode(s *site, primary string) {
	sh := c.shell(primary)
	sh.run("operate-add")
	for _, m := range append(hostNames[:3:3], appHost) {
		c.replaceInFile(m, "docker-compose.yml",
			`"pg1,pg2,pg3"`, `"pg1,pg2,pg3,pg4"`, `&addresses [`, `&addresses ["pg4:`+s.lab.Address(appHost)+`", `)
	}
	for _, m := range otherHosts(primary) {
		c.shell(m).run("operate-restart")
	}
	sh.run("operate-switchover")
	sh.run("operate-restart")
	c.replaceInFile(appHost, ".env", "PGQUORUM_GATEWAY_NAME=", "PGQUORUM_NODE=pg4\nPGQUORUM_GATEWAY_NAME=")
	c.shell(appHost).run("install-start")
	s.waitStatus(2*time.Minute, "pg4 to be in sync", func(st stack.Status) error {
		return errorIf(!st.Member("pg4").Sync, st.String())
	})
	sh.run("operate-remove")
	c.compose(appHost, image(), "stop", "pg")
}

func (c *composeSite) stopAndStartAll(*site, string) {
	for _, m := range hostNames {
		c.compose(m, image(), "stop")
	}
	for _, m := range hostNames {
		c.compose(m, image(), "up", "-d")
	}
}

// compose runs the compose client in a machine's directory.
func (c *composeSite) compose(machine, image string, args ...string) {
	c.t.Helper()
	c.must(c.tryCompose(machine, image, args...))
}

func (c *composeSite) tryCompose(machine, image string, args ...string) error {
	_, err := docker.RunIn(c.ctx, c.home(machine), append(c.lab.Docker(machine), "PGQUORUM_IMAGE="+image), "docker", append([]string{"compose"}, args...)...)
	return err
}

func standbyLost(s *site, primary string) {
	standby := otherHosts(primary)[0]
	s.must(s.lab.PowerCut(s.ctx, standby))
	s.waitStatus(time.Minute, "the primary to miss "+standby, func(st stack.Status) error {
		return errorIf(st.Redundant, "it is redundant: "+st.String())
	})
	s.waitForWrites()
	s.must(s.lab.Boot(s.ctx, standby))
}

func reboot(s *site, primary string) {
	s.must(s.lab.Shutdown(s.ctx, primary))
	s.waitFailover(primary)
	s.must(s.lab.Boot(s.ctx, primary))
}

func loseNetwork(s *site, primary string) {
	s.must(s.lab.Disconnect(s.ctx, primary))
	s.waitFailover(primary)
	s.must(s.lab.Heal(s.ctx, primary))
}

// replaceHost replaces the primary's host with one that has the same name and an empty disk.
func (c *composeSite) replaceHost(s *site, primary string) {
	s.must(s.lab.PowerCut(s.ctx, primary))
	s.waitFailover(primary)
	s.must(s.lab.Replace(primary, s.lab.Address(primary)))
	s.must(s.lab.Boot(s.ctx, primary))
	c.compose(primary, image(), "up", "-d")
}

// replaceHostAndAddress also changes the host's address, which every compose file must follow.
func (c *composeSite) replaceHostAndAddress(s *site, primary string) {
	s.must(s.lab.PowerCut(s.ctx, primary))
	s.waitFailover(primary)
	before, now := primary+":"+s.lab.Address(primary), "10.0.0.99"
	s.must(s.lab.Replace(primary, now))
	s.must(s.lab.Boot(s.ctx, primary))
	for _, m := range append(hostNames[:3:3], appHost) {
		c.replaceInFile(m, "docker-compose.yml", before, primary+":"+now)
	}
	c.compose(appHost, image(), "up", "-d", "db")
	for _, m := range append([]string{primary}, otherHosts(primary)...) {
		c.compose(m, image(), "up", "-d")
		s.waitStatus(2*time.Minute, "a primary and a standby", func(st stack.Status) error {
			if st.Primary != "" && slices.ContainsFunc(st.Members, func(m stack.Member) bool { return m.Streaming }) {
				return nil
			}
			return errors.New(st.String())
		})
	}
}

// updateAll updates all nodes at once, like an orchestrator that is unaware of the cluster.
func (c *composeSite) updateAll(image string) {
	ended := make(chan error, len(hostNames))
	for _, m := range hostNames {
		go func() { ended <- c.tryCompose(m, image, "up", "-d", "pg") }()
	}
	for range hostNames {
		c.must(<-ended)
	}
}

// rollingUpdate changes the image host by host, starting with the clients' gateway.
func (c *composeSite) rollingUpdate(image string, order ...string) {
	c.compose(appHost, image, "up", "-d", "db")
	for _, m := range order {
		c.compose(m, image, "up", "-d")
		c.waitRedundant()
		n, err := c.container(c.ctx, m, "pg")
		c.must(err)
		res, err := docker.Command(c.ctx, "--host", n.Host, "inspect", "--format", "{{.Config.Image}}", n.ID)
		if c.must(err); strings.TrimSpace(res.Stdout) != image {
			c.t.Fatalf("%s runs %s, not %s", m, res.Stdout, image)
		}
	}
}
