// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/e2e/seed"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// These tests live a year twice, on a plain server and on a swapped project, under an application that writes. Each command
// has the same exit code in both, and after each habit they have the same rows, image and setting.

// intended lists all that a swapped project does differently, by the question that a habit asks, with its answer there.
// Rows, images and exit codes cannot be listed.
var intended = map[question]string{
	restartsPostgres:   "f",                                      // db is the gateway
	servesWithoutFile:  "THIS DATABASE IS IN A PGQUORUM CLUSTER", // that volume may lack the newest commits
	servesAlone:        "docker compose up -d",                   // the error names what starts the nodes
	filesInGit:         "Dockerfile compose.override.yml compose.yml pgquorum-db/README.md pgquorum-db/init.json write-orders",
	filesInApplication: "Dockerfile compose.override.yml compose.yml write-orders",
}

// TestShortYear plays the habits that could cost a row, an update or a secret, and then leaves.
func TestShortYear(t *testing.T) {
	y := newYear(t, layout{nodes: 3, directory: true}, "")
	y.swap(harness.Image())
	y.live([]string{"new-tag", "kill-server", "down-volumes", "git-add", "build"})
	y.leave()
}

func TestYear(t *testing.T) {
	needs.Declare(t, needs.Long)
	registry := startRegistry(t)
	for _, l := range []layout{{nodes: 3}, {nodes: 3, directory: true, backups: true}, {nodes: 1, backups: true}, {nodes: 1, directory: true}} {
		t.Run(l.String(), func(t *testing.T) {
			y := newYear(t, l, registry)
			y.swap(harness.Image())
			y.live(habitsExcept())
			y.leave()
		})
	}
}

// TestYearOfRelease: a project that 0.3.0 has swapped lives on untouched, and gains the other habits by repeating init.
func TestYearOfRelease(t *testing.T) {
	needs.Declare(t, needs.Long)
	registry := startRegistry(t)
	for _, l := range []layout{{nodes: 3, directory: true}, {nodes: 1, backups: true}} {
		t.Run(l.String(), func(t *testing.T) {
			y := newYear(t, l, registry)
			y.runsCopy = true
			y.swap(harness.ReleasedImage(t, release.V030))
			y.live([]string{"down-up", "restart", "recreate", "kill-server", "setting", "password"})
			y.step("repeat init", (*year).convert)
			if l.directory { // the clones stay on their volumes
				y.requirePrinted("WARNING: docker compose down -v")
				y.live(habitsExcept("down-volumes", "restore"))
			} else {
				y.live(habitsExcept())
			}
			y.leave()
		})
	}
}

// TestSwapOfReleaseUpdates: a project that 0.4.0 has swapped is updated by the manual's step. It keeps every row, and the
// backups that 0.4.0 has made restore.
func TestSwapOfReleaseUpdates(t *testing.T) {
	needs.Declare(t, needs.Long)
	for _, l := range []layout{{nodes: 1, backups: true}, {nodes: 3, backups: true}} {
		t.Run(l.String(), func(t *testing.T) {
			y := newYear(t, l, "")
			y.swap(harness.ReleasedImage(t, release.V040))
			y.step("write rows that are only in the WAL", commands())
			then, ordersThen := y.swapped.Sh(sqlDB+"-c 'select now()'"), y.lastOrder
			y.requireVersion("pgquorum " + release.V040.Commit)

			y.step("update", func(y *year) {
				y.printed = y.swapped.Sh(strings.Replace(manual.Block(t, "update-pgquorum"), "pgquorum:18", harness.Image(), 1))
			})
			y.requireVersion(y.swapped.Sh("docker run --rm " + harness.Image() + " version"))
			y.requireBackedUp(then, ordersThen)
			y.requireBackedUp("latest", y.lastOrder)
			y.leave()
		})
	}
}

// requireVersion asks the gateway and every node.
func (y *year) requireVersion(want string) {
	const script = "for service in $(docker compose ps --services | grep ^db); do docker compose exec -T $service pgquorum version; done | sort -u"
	if got := y.swapped.Sh(script); got != want {
		y.t.Fatalf("the project runs %q, want %q", got, want)
	}
}

// requireBackedUp counts the orders that the backups have of a moment.
func (y *year) requireBackedUp(moment string, want int) {
	got := y.swapped.Sh(inDB + "pgquorum dump --at '" + moment + "' -d shop -t orders --data-only --inserts | grep -c ^INSERT")
	if got != fmt.Sprint(want) {
		y.t.Fatalf("at %s the backups have %s orders, want %d", moment, got, want)
	}
}

func startRegistry(t *testing.T) (address string) {
	address = fmt.Sprint("127.0.0.1:", harness.Reserve(t).Port)
	harness.StartRegistry(t, address, t.TempDir())
	return address
}

func habitsExcept(names ...string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(habits)), func(name string) bool { return slices.Contains(names, name) })
}

// live plays habits in the order of the seed. PGQ_HABITS narrows them.
func (y *year) live(names []string) {
	chosen := strings.Fields(os.Getenv("PGQ_HABITS"))
	for _, name := range chosen {
		if habits[name] == nil {
			y.t.Fatalf("there is no habit %s, only %s", name, habitsExcept())
		}
	}
	random := rand.New(rand.NewPCG(seed.First(), uint64(y.nodes)))
	for _, i := range random.Perm(len(names)) {
		if len(chosen) == 0 || slices.Contains(chosen, names[i]) {
			y.step(names[i], habits[names[i]])
		}
	}
}

// swap runs the two commands with an image of pgquorum.
func (y *year) swap(image string) {
	flags := fmt.Sprint("--nodes ", y.nodes)
	if y.nodes == 1 && image == harness.Image() {
		y.swapped.Sh(harness.OneNodeBehindGateway("db"))
		flags = ""
	}
	if y.backups {
		flags += " --backup ./backups"
	}
	y.step("swap", func(y *year) {
		y.runInit(image, flags)
		y.clustered = true
		y.run(up)
	})
	if y.backups {
		y.swapped.Sh(inDB + "pgquorum backup --wait")
	}
}

func (y *year) runInit(image, flags string) {
	y.printed = y.swapped.Sh(`docker run --rm -v "$PWD:/out" ` + image + " init --from compose.yml " + flags)
}

func (y *year) requirePrinted(text string) {
	if !strings.Contains(y.printed, text) {
		y.t.Fatalf("init does not print %q:\n%s", text, y.printed)
	}
}

// convert repeats init. A copy of the data or a new clone would have other inodes or times.
func (y *year) convert() {
	files := fmt.Sprintf(`for n in $(seq %d); do docker compose exec -T db$n sh -c 'stat -c "%%n %%i %%y" $PGDATA/PG_VERSION'; done`, y.nodes)
	before := y.swapped.Sh(files)
	y.runInit(harness.Image(), "")
	y.runsCopy = false
	y.run(up)
	y.awaitCluster()
	if after := y.swapped.Sh(files); after != before {
		y.t.Fatalf("the data has moved:\n%s", harness.DiffLines(before, after))
	}
}

// leave goes back by the line that init has printed.
func (y *year) leave() {
	y.step("leave", func(y *year) {
		y.swapped.Sh(harness.LineWith(y.printed, "pgquorum leave") + " || exit")
		y.clustered = false
	})
}
