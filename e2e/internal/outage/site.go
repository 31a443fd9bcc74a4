// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package outage

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// Layout is a way to install pgquorum. All have backups in a directory.
type Layout struct {
	Name    string
	Swapped bool // by init --from; otherwise init writes a new project
	Flags   string
	Nodes   []string
}

// The layouts.
var (
	Swapped = Layout{Name: "swapped", Swapped: true, Flags: "--nodes 3", Nodes: []string{"db1", "db2", "db3"}}
	OneNode = Layout{Name: "one-node", Swapped: true, Nodes: []string{"db1"}}
	Plain   = Layout{Name: "plain", Nodes: []string{"pg1", "pg2", "pg3"}}
	Witness = Layout{Name: "witness", Flags: "--witness", Nodes: []string{"pg1", "pg2", "pg3"}}
)

const gatewayService = "db"

// Site is a running project, with its client and its monitor.
type Site struct {
	*harness.Project
	layout   Layout
	client   *client
	monitor  *monitor
	victim   string     // see evidence
	revived  time.Time  // likewise
	answered time.Time  // when a node last answered
	isSilent bool       // no node answered at the last look
	looks    []evidence // the oldest comes first
}

// Start installs a layout, and returns once the client works and the alive calls arrive.
func Start(t *testing.T, layout Layout) *Site {
	t.Helper()
	s := &Site{Project: harness.NewProject(t, t.TempDir(), "18"), layout: layout, monitor: startMonitor(t, harness.ListenForContainers(t))}
	if layout.Swapped {
		s.swap()
	} else {
		s.install()
	}
	s.Sh("docker compose exec -T " + layout.Nodes[0] + " pgquorum status --wait")
	ctx := harness.Deadline(t, harness.HangTimeout)
	_, doc, err := ask(ctx, s.SparePorts()[0])
	if err != nil {
		t.Fatal(err)
	}
	primary := s.container(doc.Primary)
	err = runSQL(ctx, primary, "postgres", "create role shop login password 'shop'", "create database shop owner shop")
	if err == nil {
		err = runSQL(ctx, primary, "shop", "set role shop", "create table orders (at timestamptz default now())")
	}
	if err != nil {
		t.Fatal(err)
	}
	s.client = &client{dsn: fmt.Sprintf("postgres://shop:shop@127.0.0.1:%d/shop", s.Port)}
	go s.client.run(t.Context())
	err = s.awaitCalm(t)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// notifyVariables are two lines for a file of variables.
func (s *Site) notifyVariables() string {
	return fmt.Sprintf("PGQUORUM_NOTIFY=%[1]s/hook\nPGQUORUM_NOTIFY_ALIVE=%[1]s/alive\n", s.monitor.url)
}

func (s *Site) swap() {
	ports := s.SparePorts()
	s.Sh(fmt.Sprintf(`cat >compose.yml <<END
services:
  db:
    image: localhost/library/postgres:18
    restart: unless-stopped
    environment: [POSTGRES_PASSWORD=owner]
    ports: ["127.0.0.1:%d:5432"]
    volumes: ["data:/var/lib/postgresql"]
volumes: {data: {}}
END
printf 'DB1_STATUS_PORT=%d\nDB2_STATUS_PORT=%d\nDB3_STATUS_PORT=%d\n' >>.env
docker compose up -d
until docker compose exec -T db pg_isready -h localhost; do sleep 2; done`, s.Port, ports[0], ports[1], ports[2]))
	if len(s.layout.Nodes) == 1 {
		s.Sh(harness.OneNodeBehindGateway(gatewayService))
	}
	s.Sh(fmt.Sprintf(`docker run --rm -v "$PWD:/out" %s init --from compose.yml --backup ./backups %s
		printf '\n%s' >>pgquorum-db/settings.env
		docker compose up -d`, harness.Image(), s.layout.Flags, s.notifyVariables()))
}

func (s *Site) install() {
	ports := s.SparePorts()
	s.Sh(fmt.Sprintf(`rm .env
		docker run --rm -v "$PWD:/out" %[1]s init --name %[2]s --image %[1]s --backup ./backups %[3]s
		printf '\n%[4]sPGQUORUM_PORT=%[5]d\nPGQUORUM_READ_PORT=0\n' >>.env
		printf 'PGQUORUM_PORT%%d=0\nSTATUS_PORT%%d=%%d\n' 1 1 %[6]d 2 2 %[7]d 3 3 %[8]d >>.env
		docker compose up -d`, harness.Image(), s.Name, s.layout.Flags, s.notifyVariables(), s.Port, ports[0], ports[1], ports[2]))
}

func (s *Site) container(service string) docker.Container {
	s.T.Helper()
	return docker.Container{ID: s.Sh("docker inspect -f '{{.Id}}' " + s.Name + "-" + service + "-1")}
}

// runSQL runs statements as the superuser, whatever the default of default_transaction_read_only is.
func runSQL(ctx context.Context, node docker.Container, database string, statements ...string) error {
	args := []string{"-Xq", "-v", "ON_ERROR_STOP=1", "-U", "postgres", "-d", database, "-c", "set default_transaction_read_only = off"}
	for _, statement := range statements {
		args = append(args, "-c", statement)
	}
	res, err := harness.Psql(ctx, node, args...)
	if err == nil && res.Code != 0 {
		err = fmt.Errorf("run %q: %s", statements, strings.TrimSpace(res.Stderr))
	}
	return err
}

// gather collects the evidence. It reads the client first, so that nothing else is older than the time at which it is judged.
func (s *Site) gather(ctx context.Context) evidence {
	e := evidence{now: time.Now(), client: s.client.latest(), victim: s.victim}
	var (
		asking sync.WaitGroup
		mu     sync.Mutex
	)
	for i := range s.layout.Nodes {
		asking.Go(func() {
			a, _, err := ask(ctx, s.SparePorts()[i])
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			e.answers = append(e.answers, a)
		})
	}
	asking.Wait()
	if len(e.answers) > 0 {
		if s.isSilent && e.now.Sub(s.answered) > briefStall {
			s.revived = e.now
		}
		s.answered = e.now
	}
	s.isSilent, e.revived = len(e.answers) == 0, s.revived
	e.alarms, e.lastAlive = s.monitor.latest()
	return e
}
