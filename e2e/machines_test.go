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

// TestMachines follows docs/machines.md on machines with a Docker each, and hurts them while clients write. PGQ_MACHINES=all plays
// everything, and not the two most important events only.
func TestMachines(t *testing.T) {
	s := startSite(t, "pgq-machines", "com.docker.compose.service=")
	c := &composed{site: s, dir: t.TempDir()}
	c.form()
	s.asksLocalUsers()
	s.write("127.0.0.1:25430", s.lab.On(application))
	events := []event{{"primary's container killed", 1, killContainer}, {"primary's machine: power cut", 1, powerCut}}
	if os.Getenv("PGQ_MACHINES") == "all" {
		next := func(primary string) []string { return append(others(primary), primary) }
		events = append(events, event{"primary's machine: reboot", 1, reboot}, event{"primary's machine: network lost", 1, loseNetwork},
			event{"primary's machine: a new one in its place", 1, c.replace},
			event{"standby's machine: power cut", 0, standbyLost},
			event{"update, machine after machine", 2, func(*site, string) { c.update(nextImage, nodes...) }},
			event{"update, the primary last", 1, func(_ *site, primary string) { c.update(image(), next(primary)...) }},
			event{"update, all machines at once", 3, func(*site, string) { c.updateAll(nextImage) }},
			event{"primary's machine: a new one, other address", 4, c.move})
	}
	for _, e := range events {
		s.suffer(e)
	}
	s.finish()
}

// asksLocalUsers: a node shares the loopback addresses with every account of its machine, so it asks them for a password (PROTOCOL 12.1.c).
func (s *site) asksLocalUsers() {
	s.t.Helper()
	for _, m := range nodes {
		cfg, err := pgconn.ParseConfig("postgresql://postgres:wrong@127.0.0.1:5432/postgres")
		s.must(err)
		cfg.DialFunc = s.lab.On(m).Dial
		conn, err := pgconn.ConnectConfig(s.ctx, cfg)
		if err == nil {
			_ = conn.Close(s.ctx)
		}
		if said, ok := errors.AsType[*pgconn.PgError](err); !ok || said.Code != "28P01" {
			s.t.Errorf("a wrong password at 127.0.0.1 of %s: %v", m, err)
		}
	}
}

// composed is a site of docs/machines.md: each machine has a directory from `pgquorum init`.
type composed struct {
	*site
	dir string // has the directories of all machines
}

func (c *composed) home(machine string) string { return filepath.Join(c.dir, machine) }

// form does what the page says.
func (c *composed) form() {
	c.t.Helper()
	p := openPage(c.t, "machines.md", nil)
	on := func(machine string) {
		p.dir, p.env = c.home(machine), append(c.lab.Docker(machine), "PGQUORUM_IMAGE="+image())
	}
	p.dir = c.dir
	p.next("init --hosts")
	var err error
	c.password, err = readPassword(filepath.Join(c.home(nodes[0]), ".secrets"))
	c.must(err)
	c.must(os.CopyFS(c.home(application), os.DirFS(c.home(nodes[0]))))
	c.must(os.WriteFile(filepath.Join(c.home(application), ".env"), []byte("PGQUORUM_GATEWAY_NAME=db-"+application+"\n"), 0o600))
	up := p.blocks
	began := time.Now()
	for _, m := range nodes {
		on(m)
		p.blocks = up
		p.next("up -d")
	}
	c.whole()
	c.t.Logf("three nodes replicate %s after the first start", time.Since(began).Round(time.Millisecond))
	if said := p.next("status"); !strings.Contains(said, "redundant yes") {
		c.t.Errorf("the status says\n%s", said)
	}
	c.calm()
	c.compose(application, image(), "up", "-d", "db")
	for _, m := range append(nodes[:3:3], application) {
		ctx, cancel := context.WithTimeout(c.ctx, 30*time.Second)
		c.must(docker.Wait(ctx, "the gateway on "+m, func(ctx context.Context) error {
			g, err := c.container(ctx, m, "db")
			if err != nil {
				return err
			}
			return ready(ctx, g)
		}))
		cancel()
	}
	c.must(docker.Wait(deadline(c.t, 30*time.Second), "the status to list the gateway of each machine", func(ctx context.Context) error {
		node, err := c.container(ctx, nodes[0], "pg")
		if err != nil {
			return err
		}
		res, err := node.Exec(ctx, "pgquorum", "status")
		for _, m := range append(nodes[:3:3], application) {
			err = errors.Join(err, not(!strings.Contains(res.Stdout, "db-"+m), "it says\n"+res.Stdout))
		}
		return err
	}))
}

// compose runs the compose client in a machine's directory.
func (c *composed) compose(machine, image string, args ...string) {
	c.t.Helper()
	c.must(c.try(machine, image, args...))
}

func (c *composed) try(machine, image string, args ...string) error {
	client := append([]string{"docker-compose"}, args...)
	if _, err := docker.Command(c.ctx, "compose", "version"); err == nil {
		client = append([]string{"docker", "compose"}, args...)
	}
	_, err := docker.RunIn(c.ctx, c.home(machine), append(c.lab.Docker(machine), "PGQUORUM_IMAGE="+image), client[0], client[1:]...)
	return err
}

func others(primary string) []string {
	var list []string
	for _, n := range nodes {
		if n != primary {
			list = append(list, n)
		}
	}
	return list
}

// killContainer kills process 1 of the primary's container, as a crash would: Docker starts the container again.
func killContainer(s *site, primary string) {
	c, err := s.container(s.ctx, primary, "pg")
	s.must(err)
	s.must(c.KillInit(s.ctx))
}

// moved waits until another node is primary and both clients write.
func (s *site) moved(primary string) {
	s.t.Helper()
	s.acks()
	s.until(time.Minute, "another primary", func(st stack.Status) error {
		if st.Primary == "" || st.Primary == primary {
			return errors.New(st.String())
		}
		return nil
	})
}

func powerCut(s *site, primary string) {
	s.must(s.lab.PowerCut(s.ctx, primary))
	s.moved(primary)
	s.must(s.lab.Boot(s.ctx, primary))
}

func standbyLost(s *site, primary string) {
	standby := others(primary)[0]
	s.must(s.lab.PowerCut(s.ctx, standby))
	s.until(time.Minute, "the primary to miss "+standby, func(st stack.Status) error {
		return not(st.Redundant, "it is redundant: "+st.String())
	})
	s.acks()
	s.must(s.lab.Boot(s.ctx, standby))
}

func reboot(s *site, primary string) {
	s.must(s.lab.Shutdown(s.ctx, primary))
	s.moved(primary)
	s.must(s.lab.Boot(s.ctx, primary))
}

func loseNetwork(s *site, primary string) {
	s.must(s.lab.Silence(s.ctx, primary))
	s.moved(primary)
	s.must(s.lab.Heal(s.ctx, primary))
}

// replace puts a new machine with the old name and an empty disk into the place of the primary's.
func (c *composed) replace(s *site, primary string) {
	s.must(s.lab.PowerCut(s.ctx, primary))
	s.moved(primary)
	s.must(s.lab.Replace(primary, s.lab.Address(primary)))
	s.must(s.lab.Boot(s.ctx, primary))
	c.compose(primary, image(), "up", "-d")
}

// move is replace for a new machine with another address, which all files have to tell.
func (c *composed) move(s *site, primary string) {
	s.must(s.lab.PowerCut(s.ctx, primary))
	s.moved(primary)
	before, now := primary+":"+s.lab.Address(primary), "10.0.0.99"
	s.must(s.lab.Replace(primary, now))
	s.must(s.lab.Boot(s.ctx, primary))
	for _, m := range append(nodes[:3:3], application) {
		file := filepath.Join(c.home(m), "docker-compose.yml")
		text, err := os.ReadFile(file)
		s.must(err)
		s.must(os.WriteFile(file, []byte(strings.Replace(string(text), before, primary+":"+now, 1)), 0o600))
	}
	c.compose(application, image(), "up", "-d", "db")
	for _, m := range append([]string{primary}, others(primary)...) {
		c.compose(m, image(), "up", "-d")
		s.until(2*time.Minute, "a primary and a standby", func(st stack.Status) error {
			if st.Primary != "" && slices.ContainsFunc(st.Members, func(m stack.Member) bool { return m.Streaming }) {
				return nil
			}
			return errors.New(st.String())
		})
	}
}

// updateAll is what an orchestrator does that knows nothing of the cluster.
func (c *composed) updateAll(image string) {
	ended := make(chan error, len(nodes))
	for _, m := range nodes {
		go func() { ended <- c.try(m, image, "up", "-d", "pg") }()
	}
	for range nodes {
		c.must(<-ended)
	}
}

// update starts the containers of all machines from another image, one machine after the other, and the clients' gateway too.
func (c *composed) update(image string, order ...string) {
	c.compose(application, image, "up", "-d", "db")
	for _, m := range order {
		c.compose(m, image, "up", "-d")
		c.whole()
		n, err := c.container(c.ctx, m, "pg")
		c.must(err)
		res, err := docker.Command(c.ctx, "--host", n.Host, "inspect", "--format", "{{.Config.Image}}", n.ID)
		if c.must(err); strings.TrimSpace(res.Stdout) != image {
			c.t.Fatalf("%s runs %s, not %s", m, res.Stdout, image)
		}
	}
}
