// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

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
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestMachines runs the files of init --hosts on simulated hosts, and injects faults while clients write.
func TestMachines(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Alone)
	c := startComposeSite(t)
	c.checkLoopbackNeedsPassword()
	c.runEvent(event{"primary's container killed", 1, killContainer})
	c.runEvent(event{"primary's machine: power cut", 1, powerCut})
	c.stopAndVerify()
}

// TestMachineProcedures takes one site through the other faults of machines, and the procedures of docs/guides/operate.md.
func TestMachineProcedures(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root, needs.Alone)
	c := startComposeSite(t)
	next := func(primary string) []string { return append(harness.OtherHosts(primary), primary) }
	for _, e := range []event{
		{"primary's machine: reboot", 1, reboot},
		{"primary's machine: network lost", 1, loseNetwork},
		{"primary's machine: a new one in its place", 1, c.replaceHost},
		{"standby's machine: power cut", 0, standbyLost},
		{"switchover while failover is paused", 1, c.switchOverPaused},
		{"primary's machine: maintenance", 1, c.maintain},
		{"standby: an empty volume", 0, c.rebuildStandby},
		{"standby: a deleted volume", 0, c.deleteStandbyVolume},
		{"rolling restart for a variable", 1, c.changeVariable},
		{"full shutdown and startup", 3, c.stopAndStartAll},
		{"update, machine after machine", 2, func(*site, string) { c.rollingUpdate(c.nextImage, harness.HostNames...) }},
		{"update, the primary last", 1, func(_ *site, primary string) { c.rollingUpdate(harness.Image(), next(primary)...) }},
		{"update, all machines at once", 3, func(*site, string) { c.updateAll(c.nextImage) }},
		{"primary's machine: a new one, other address", 1, c.replaceHostAndAddress},
	} {
		c.runEvent(e)
	}
	c.stopAndVerify()
}

func startComposeSite(t *testing.T) *composeSite {
	t.Helper()
	return startComposeSiteFrom(t, harness.Image())
}

// startComposeSiteFrom runs the image under test with the files that the init of another image writes.
func startComposeSiteFrom(t *testing.T, image string, spare ...string) *composeSite {
	t.Helper()
	c := &composeSite{site: startSite(t, "com.docker.compose.service=", spare...), dir: t.TempDir()}
	c.bootstrap(image)
	c.startWriters("127.0.0.1:25430", c.lab.On(harness.AppHost))
	return c
}

// checkLoopbackNeedsPassword: with host networking every local account shares the loopback addresses, so they need a
// password (PROTOCOL 12.1.c).
func (s *site) checkLoopbackNeedsPassword() {
	s.t.Helper()
	for _, m := range harness.HostNames {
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

// composeSite is the deployment of docs/guides/layouts.md#machines-of-its-own: each host has a directory written by `pgquorum init`.
type composeSite struct {
	*site
	dir string // has the directories of all machines
}

func (c *composeSite) home(machine string) string { return filepath.Join(c.dir, machine) }

// bootstrap starts each directory with Compose alone, which needs no sshd. TestDeploy uses the script.
func (c *composeSite) bootstrap(image string) {
	c.t.Helper()
	p := harness.NewDocShell(c.t, nil)
	p.Dir = c.dir
	c.t.Log(p.Run("install-init", "pgquorum:18", "'"+image+"'"))
	var err error
	c.password, err = readPassword(filepath.Join(c.home(harness.HostNames[0]), ".secrets"))
	c.must(err)
	c.must(os.CopyFS(c.home(harness.AppHost), os.DirFS(c.home(harness.HostNames[0]))))
	c.must(os.WriteFile(filepath.Join(c.home(harness.AppHost), ".env"), []byte("PGQUORUM_GATEWAY_NAME=db-"+harness.AppHost+"\n"), 0o600))
	began := time.Now()
	for _, m := range harness.HostNames {
		c.shell(m).Run("install-start")
	}
	c.t.Log(c.shell(harness.HostNames[2]).Run("install-status"))
	c.waitRedundant()
	c.t.Logf("three nodes replicate %s after the first start", time.Since(began).Round(time.Millisecond))
	c.checkNoWarnings()
	c.compose(harness.AppHost, harness.Image(), "up", "-d", "db")
	for _, m := range append(harness.HostNames[:3:3], harness.AppHost) {
		ctx, cancel := context.WithTimeout(c.ctx, 30*time.Second)
		c.must(docker.Wait(ctx, "the gateway on "+m, func(ctx context.Context) error {
			g, err := c.container(ctx, m, "db")
			if err != nil {
				return err
			}
			return harness.GatewayReady(ctx, g)
		}))
		cancel()
	}
	c.must(docker.Wait(harness.Deadline(c.t, harness.HangTimeout), "the status to list the gateway of each machine", func(ctx context.Context) error {
		node, err := c.container(ctx, harness.HostNames[0], "pg")
		if err != nil {
			return err
		}
		res, err := node.Exec(ctx, "pgquorum", "status")
		for _, m := range append(harness.HostNames[:3:3], harness.AppHost) {
			err = errors.Join(err, harness.ErrorIf(!strings.Contains(res.Stdout, "db-"+m), "it says\n"+res.Stdout))
		}
		return err
	}))
	if output := c.shell(harness.HostNames[2]).Run("install-query"); !slices.Contains(strings.Fields(output), "f") {
		c.t.Errorf("the first query returns\n%s", output)
	}
}

// shell is a terminal in a machine's directory.
func (c *composeSite) shell(machine string) *harness.DocShell {
	return &harness.DocShell{T: c.t, Dir: c.home(machine), Node: "pg", Env: append(c.lab.Docker(machine), "PGQUORUM_IMAGE="+harness.Image())}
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
	sh.Run("operate-pause")
	if output := sh.Run("operate-status"); !strings.Contains(output, "PAUSED") {
		s.t.Errorf("the status reports\n%s", output)
	}
	sh.Run("operate-switchover")
	s.waitFailover(primary)
	sh.Run("operate-resume")
}

func (c *composeSite) maintain(s *site, primary string) {
	sh := c.shell(primary)
	sh.Run("operate-switchover")
	sh.Run("operate-stop")
	s.waitFailover(primary)
	sh.Run("operate-start")
}

func (c *composeSite) rebuildStandby(_ *site, primary string) {
	c.shell(harness.OtherHosts(primary)[0]).Run("operate-rebuild")
}

func (c *composeSite) deleteStandbyVolume(_ *site, primary string) {
	c.shell(harness.OtherHosts(primary)[0]).Run("operate-rebuild-deleting")
}

func (c *composeSite) changeVariable(s *site, primary string) {
	for _, m := range append(harness.OtherHosts(primary), primary) {
		c.replaceInFile(m, ".env", "PGQUORUM_NODE=", "PGQUORUM_TUNE=on\nPGQUORUM_NODE=")
		c.shell(m).Run("operate-start")
		c.shell(m).Run("operate-wait")
		node, err := s.container(s.ctx, m, "pg")
		s.must(err)
		harness.WaitLog(s.t, node, "tuned the memory", 1)
	}
}

func (c *composeSite) stopAndStartAll(*site, string) {
	for _, m := range harness.HostNames {
		c.compose(m, harness.Image(), "stop")
	}
	for _, m := range harness.HostNames {
		c.compose(m, harness.Image(), "up", "-d")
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
	standby := harness.OtherHosts(primary)[0]
	s.must(s.lab.PowerCut(s.ctx, standby))
	s.waitStatus(time.Minute, "the primary to miss "+standby, func(st stack.Status) error {
		return harness.ErrorIf(st.Redundant, "it is redundant: "+st.String())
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
	c.compose(primary, harness.Image(), "up", "-d")
}

// replaceHostAndAddress also changes the host's address, of which the other machines' files know nothing.
func (c *composeSite) replaceHostAndAddress(s *site, machine string) {
	s.must(s.lab.PowerCut(s.ctx, machine))
	s.waitFailover(machine)
	s.must(s.lab.Replace(machine, "10.0.0.9"))
	s.must(s.lab.Boot(s.ctx, machine))
	survivor := harness.OtherHosts(machine)[0]
	s.t.Log(c.shell(survivor).Run("operate-replace", "pg3", machine))
	c.copyAndStart(survivor, machine)
}

// copyAndStart stands in for the scp and ssh that init --join prints.
func (c *composeSite) copyAndStart(from, machine string) {
	c.must(errors.Join(os.RemoveAll(c.home(machine)), os.Rename(filepath.Join(c.home(from), machine), c.home(machine))))
	c.shell(machine).Run("install-start")
	c.t.Log(c.shell(machine).Run("operate-wait"))
}

// updateAll updates all nodes at once, like an orchestrator that is unaware of the cluster.
func (c *composeSite) updateAll(image string) {
	ended := make(chan error, len(harness.HostNames))
	for _, m := range harness.HostNames {
		go func() { ended <- c.tryCompose(m, image, "up", "-d", "pg") }()
	}
	for range harness.HostNames {
		c.must(<-ended)
	}
}

// rollingUpdate changes the image host by host, starting with the clients' gateway.
func (c *composeSite) rollingUpdate(image string, order ...string) {
	c.compose(harness.AppHost, image, "up", "-d", "db")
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
