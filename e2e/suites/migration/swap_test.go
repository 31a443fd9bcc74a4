// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// shop is one of the projects in setup/swap/testdata. Its service app is a client of the database.
type shop struct {
	*harness.Project
	major, service, superuser string
	rows                      int
	use                       func() // what else the application does at each stage
	printed                   string // by the last init
}

func newShop(t *testing.T, name, major, service, superuser string) *shop {
	p := harness.NewProject(t, "setup/swap/testdata/projects/"+name, major)
	if major == "18" { // its image wants the volume one level up
		p.Sh("grep -qw PGDATA *compose.y*ml || sed -i s,/var/lib/postgresql/data,/var/lib/postgresql, *compose.y*ml")
	}
	return &shop{Project: p, major: major, service: service, superuser: superuser, use: func() {}}
}

// inBothLayouts runs a test on the official image's layout up to version 17, and on that of 18.
func inBothLayouts(t *testing.T, name, service, superuser string, test func(*shop)) {
	for _, major := range []string{"15", "18"} {
		t.Run(major, func(t *testing.T) { test(newShop(t, name, major, service, superuser)) })
	}
}

func asApp(sql string) string { return `docker compose exec -T app psql -XAtqw -c "` + sql + `"` }

func (s *shop) exec(line string) string { return "docker compose exec -T " + s.service + " " + line }

func (s *shop) expect(script, want string) {
	s.T.Helper()
	if got := s.Sh(script); got != want {
		s.T.Fatalf("%s prints %q, not %q", script, got, want)
	}
}

// work adds rows once the database answers, and checks that all earlier ones are there.
func (s *shop) work(stage string) {
	s.T.Helper()
	s.T.Log(stage)
	s.Await(asApp("select pg_is_in_recovery()"), "f")
	s.rows += 100
	s.expect(asApp(fmt.Sprintf(`create table if not exists orders (item text primary key);
		insert into orders select 'order-' || generate_series(%d, %d); select count(*) from orders`, s.rows-99, s.rows)), strconv.Itoa(s.rows))
	s.use()
}

func (s *shop) start() {
	s.Sh("docker compose up -d; sha256sum *compose*.y*ml >sums")
	s.work("on the single server")
}

func (s *shop) swap(flags string) {
	s.printed = s.Swap(flags)
	s.work("after the swap")
	name, _, _ := strings.Cut(s.Sh(harness.LineWith(s.printed, "pgquorum status")+" 2>/dev/null"), " ")
	if page := harness.LineWith(s.printed, "docker compose port"); page != "" {
		s.Sh(fmt.Sprintf(`curl -sS --noproxy '*' "http://$(%s)/verdict" | grep '"headline": "%s '`, page, name))
	}
}

// swapOneNode puts one node behind a gateway.
func (s *shop) swapOneNode(flags string) {
	s.Sh(harness.OneNodeBehindGateway(s.service))
	s.swap(flags)
}

// failOver kills the node with the original volume, which then lacks the newest rows.
func (s *shop) failOver() {
	first := s.Primary(s.service)
	s.Sh("docker compose kill " + first)
	s.work("after the kill")
	if now := s.Primary(s.service); now == first || !strings.HasSuffix(first, "1") {
		s.T.Fatalf("the primary was %s, and is %s", first, now)
	}
	s.expect(fmt.Sprintf("docker exec $(docker compose ps -q %s) pg_dumpall -w -U %s | grep -c ^order-", s.service, s.superuser), strconv.Itoa(s.rows))
	s.Sh("docker compose start " + first)
}

func (s *shop) leave() {
	s.Sh(harness.LineWith(s.printed, "pgquorum leave") + " || exit")
	s.work("after the departure")
	s.expect("docker compose ps -aq | wc -l", "2")
	s.Sh(s.exec("test ! -e /usr/local/bin/pgquorum") + "; [ ! -f sums ] || sha256sum -c sums")
}

func (s *shop) thereAndBack(flags string) {
	s.start()
	s.swap(flags)
	s.failOver()
	s.leave()
}

// TestSwap takes a running project through the two commands, a failover, the nightly dump and the departure. Its ALTER
// SYSTEM has chosen rules in the data directory that reject a role, and a managed setting.
func TestSwap(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newShop(t, "workflow", "18", "postgres", "owner")
	s.start()
	s.Sh(s.exec(`su postgres -c 'cd "$PGDATA" && echo host all banned all reject | cat - pg_hba.conf >rules.conf &&
		psql -XU owner flows -v ON_ERROR_STOP=1 -c "create role banned login" -c "alter system set wal_log_hints = off" \
			-c "alter system set hba_file = \"$PGDATA/rules.conf\""'`))
	s.Sh("docker compose restart postgres")
	s.use = func() {
		s.expect(`! docker compose exec -T app psql -wlU banned 2>refusal; grep -q 'pg_hba.conf rejects' refusal && echo rejected || cat refusal`, "rejected")
	}
	s.work("with its own rules")
	s.swap("")
	s.failOver()
	s.leave()
	s.expect(asApp("select source from pg_settings where name = 'wal_log_hints'"), "configuration file")
}

// TestSwapRepeated: the two commands work again after the departure, and restart nothing the second time. A newer
// pgquorum then reaches one node after the other.
func TestSwapRepeated(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newShop(t, "workflow", "15", "postgres", "owner")
	s.thereAndBack("")
	s.swap("")
	s.Sh("docker compose exec -T -u postgres postgres1 test ! -r /run/secrets/postgres_pgquorum_secret")
	const containers = "docker compose ps -q | sort"
	before := s.Sh(containers)
	s.swap("")
	s.expect(containers, before)

	s.Sh(fmt.Sprintf(`docker build -q -t %s-newer - <<<$'FROM %s\nRUN printf newer >>/usr/local/bin/pgquorum'
		docker run --rm -v "$PWD:/out" %[1]s-newer init --from compose.yml`, s.Name, harness.Image()))
	for _, service := range []string{"postgres1", "postgres2", "postgres3", "postgres"} {
		s.Sh("docker compose up -d --no-deps " + service)
		s.expect("docker compose exec -T "+service+" tail -c 5 /usr/local/bin/pgquorum", "newer")
		s.Sh("docker compose exec -T " + service + " pgquorum status --wait")
		s.work("after the update of " + service)
	}
}

// TestSwapSlowStop: Compose kills a server whose last checkpoint takes too long.
func TestSwapSlowStop(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newShop(t, "workflow", "18", "postgres", "owner")
	s.start()
	s.Sh(s.exec(`bash -c 'kill -STOP $(psql -XAtU owner flows -c "$0")' "select pid from pg_stat_activity where backend_type = 'checkpointer'"`))
	old := s.Sh("docker compose ps -q postgres")
	s.Sh("docker wait " + old + " >code 2>&1 &")
	s.swapOneNode("")
	s.expect("cat code", "137")
}

func TestSwapInternalNetwork(t *testing.T) {
	needs.Declare(t, needs.Long)
	inBothLayouts(t, "social", "db", "postgres", func(s *shop) {
		s.Sh(fmt.Sprintf("echo SUBNET=10.213.%d >>.env", s.Port/10%256))
		s.use = func() { s.expect("docker compose ps -q | xargs -n 1 docker port", "") }
		s.thereAndBack("--checksums")
		s.expect(asApp("show data_checksums"), "on")
	})
}

// useImmichStandIn is for the project photos.
func (s *shop) useImmichStandIn() {
	files, err := filepath.Abs("images/families/immich")
	if err != nil {
		s.T.Fatal(err)
	}
	s.Sh(fmt.Sprintf(`sed -i s/ghcr.io/localhost/\;s,app/postgres:15,app/postgres:%s, docker-compose.yml
		docker build -q -t localhost/immich-app/postgres:%[1]s -f - %q <<-'END'
		FROM localhost/library/postgres:%[1]s
		COPY . /
		RUN install -dm 1777 /etc/postgresql && cd /usr/lib/postgresql/$PG_MAJOR/lib && cp auto_explain.so vectors.so
		ENTRYPOINT ["immich-docker-entrypoint.sh"]
		CMD ["postgres", "-c", "config_file=/etc/postgresql/postgresql.conf"]
		END`, s.major, files))
	s.use = func() { s.expect(asApp("show shared_preload_libraries"), "vectors.so") }
}

func TestSwapOwnEntrypoint(t *testing.T) {
	needs.Declare(t, needs.Long)
	inBothLayouts(t, "photos", "database", "postgres", func(s *shop) {
		s.useImmichStandIn()
		s.thereAndBack("")
	})
}

func TestSwapBuiltImage(t *testing.T) {
	needs.Declare(t, needs.Long)
	inBothLayouts(t, "cloud", "db", "cloud", func(s *shop) {
		s.Sh(fmt.Sprintf("echo DB_PORT=%d >>.env", s.Port))
		s.use = func() {
			s.expect(asApp("show work_mem; show datestyle"), "7MB\nGerman, DMY")
			s.expect("docker compose ps -q | xargs -n 1 docker port | grep -v '^8008/tcp -> 127.0.0.1:'", fmt.Sprint("5432/tcp -> 127.0.0.1:", s.Port))
			s.expect("! docker compose exec -T -e PGPASSWORD= app psql -wl 2>refusal; grep -c 'no password supplied' refusal", "1")
		}
		s.thereAndBack("")
	})
}

// TestSwapOneNode begins with one node and backups, reads a table's past, and grows.
func TestSwapOneNode(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	inBothLayouts(t, "chat", "chat_db", "chat", func(s *shop) {
		s.Sh(`install -d -o 1234 -g 1234 schemas; sed -i 's/$/\r/; 1s/^/\xef\xbb\xbf/' docker-compose.yaml`)
		s.use = func() { s.expect(asApp("show work_mem"), "9MB") }
		s.start()
		s.swapOneNode("--backup ./backups")
		s.Sh(s.exec("pgquorum backup --wait"))
		then, rows := s.Sh(asApp("select now()")), s.rows
		s.work("after the backup")
		s.expect(s.exec("pgquorum dump --at '"+then+"' -d chat -t orders | grep -c ^order-"), strconv.Itoa(rows))
		s.swap(flagsOf(s.T, "swap-grow"))
		s.failOver()
		s.leave()
	})
}

// flagsOf returns what a block of the manual adds to the two commands.
func flagsOf(t *testing.T, id string) string {
	_, flags, _ := strings.Cut(harness.LineWith(manual.Block(t, id), " init "), "compose.yml")
	return flags
}

// TestSwapRealApplication uses Miniflux through its API at each stage.
func TestSwapRealApplication(t *testing.T) {
	needs.Declare(t, needs.Long)
	harness.MinifluxImage(t)
	inBothLayouts(t, "feeds", "db", "feeds", func(s *shop) {
		const categories = "docker compose exec -T app curl -fsS --noproxy '*' -u admin:hunter2 localhost:8080/v1/categories"
		s.use = func() {
			s.Await(categories, "title")
			s.Sh(fmt.Sprintf(`%s -d '{"title": "stage-%d"}'`, categories, s.rows))
			s.expect(categories+" | grep -o stage- | wc -l", strconv.Itoa(s.rows/100))
		}
		s.thereAndBack("")
	})
}

// TestSwapBeforeFirstStart: without data, the cluster creates the database as the original file would.
func TestSwapBeforeFirstStart(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newShop(t, "workflow", "18", "postgres", "owner")
	s.swapOneNode("")
	s.leave()
}

// TestSwapAnonymousData: the data is in the image's anonymous volume, which init cannot tell from the compose file. A build
// notices it while the old server still runs. Otherwise the first node does, and the way back finds that volume again.
func TestSwapAnonymousData(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newShop(t, "cloud", "15", "db", "cloud")
	s.Sh("rm compose.override.yaml; sed -i s,/var/lib/postgresql/data,/var/lib/postgresql, compose.yaml")
	s.start()
	said := s.refusal(strings.Replace(manual.Block(t, "swap"), "compose.yml", "compose.yaml --nodes 3 --build", 1))
	if !strings.Contains(said, "add PGDATA=/var/lib/postgresql/data to") {
		t.Fatal(said)
	}
	s.work("after the refusal")

	s.Sh("rm -r compose.override.yaml pgquorum-db")
	s.printed = s.Swap("")
	s.Await(firstNodeSays, "if that is an anonymous volume, copy it to a named one")
	s.leave()
}

// TestSwapWithBuild: the nodes run a copy of the image, which a new tag reaches through init. Without the flag, the same
// cluster goes on with the image itself. TestSwapOneNode has the build that read_only and user need.
func TestSwapWithBuild(t *testing.T) {
	needs.Declare(t, needs.Long)
	s := newShop(t, "workflow", "18", "postgres", "owner")
	const node = "docker inspect $(docker compose ps -q postgres2) -f "
	s.start()
	s.swap("--build")
	s.expect(node+`'{{range .Mounts}}{{if eq .Destination "/usr/local/bin/pgquorum"}}mounted{{end}}{{end}}'`, "")
	s.failOver()

	newer := s.Name + "-postgres:pg18"
	s.Sh(fmt.Sprintf(`docker build -q -t %s - <<<$'FROM localhost/library/postgres:18\nLABEL release=newer'
		sed -i '0,/image: .*/s##image: %[1]s#' compose.yml; sha256sum compose.yml >sums`, newer))
	s.swap("")
	s.expect(node+"'{{.Config.Labels.release}}'", "newer")

	s.swap("--build=false")
	s.expect(node+"'{{.Config.Image}}'", newer)
	s.leave()
}
