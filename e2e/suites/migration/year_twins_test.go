// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// layout is where a project has its data, and how it is swapped.
type layout struct {
	nodes     int
	directory bool // of the host, in place of a volume
	backups   bool // in the project's directory
}

func (l layout) String() string {
	if l.directory {
		return fmt.Sprint("directory-", l.nodes)
	}
	return fmt.Sprint("volume-", l.nodes)
}

// twin is a copy of e2e/testdata/year.
type twin struct {
	*harness.Project
	journal    string // a directory outside the project, shared with the application
	repository string // of the server's image; each twin has its own, so that one's pull does not update the other
}

func newTwin(t *testing.T, l layout, registry string) *twin {
	p := &twin{journal: t.TempDir()}
	t.Cleanup(p.removeImages) // after the containers
	p.Project = harness.NewProject(t, "e2e/testdata/year", "18")
	hub := path.Join(registry, p.Name+"-hub")
	p.repository = hub + "/library/postgres"
	p.Sh(fmt.Sprintf(`printf '%%s\n' HUB=%s JOURNAL=%s PASSWORD=first >>.env; echo 0 >%[2]s/acknowledged`, hub, p.journal))
	if l.directory {
		p.Sh(`sed -i 's#"data:#"./data:#' compose.yml`)
	}
	return p
}

// removeImages removes the releases of the server, of which a pull leaves some under their digests, and the application's earlier builds.
func (p *twin) removeImages() {
	if p.Project == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), harness.HangTimeout)
	defer cancel()
	_, err := docker.Run(ctx, nil, "bash", "-euo", "pipefail", "-c", fmt.Sprintf(`
		docker images --format '{{.Repository}}:{{.Tag}}' %s | sed /none/d | xargs -r docker rmi --no-prune
		docker images --digests --format '{{.Repository}}@{{.Digest}}' %[1]s | xargs -r docker rmi --no-prune
		docker images -qf dangling=true -f label=com.docker.compose.project=%[2]s | xargs -r docker rmi`, p.repository, p.Name))
	if err != nil {
		p.T.Errorf("clean up: %v", err)
	}
}

// try runs a script that may use $JOURNAL.
func (p *twin) try(ctx context.Context, script string) (docker.Result, error) {
	return docker.RunIn(ctx, p.Dir, []string{"JOURNAL=" + p.journal}, "bash", "-euo", "pipefail", "-c", script)
}

// setGoal tells the application up to which number it writes, and how many rows at a time.
func (p *twin) setGoal(goal, stride int) {
	p.Sh(fmt.Sprintf("cd %s; echo %d %d >next; mv next goal", p.journal, goal, stride))
}

// year is two projects with the same files, one of which gets swapped, and what both should have by now.
type year struct {
	layout
	t              *testing.T
	registry       string // empty: a new image appears on the machine, as if it had been pulled
	plain, swapped *twin

	printed   string // by the last init
	clustered bool   // between the swap and the departure
	runsCopy  bool   // the swap has built an image of its own

	firstOrder, lastOrder int
	workMem               int // in MB
	release               int // counts the server's images
	tag, imageID          string
}

func newYear(t *testing.T, l layout, registry string) *year {
	y := &year{layout: l, t: t, registry: registry, firstOrder: 1, workMem: 5, tag: "18"}
	y.plain, y.swapped = newTwin(t, l, registry), newTwin(t, l, registry)
	y.publish(y.tag)
	y.step("start", commands(up))
	return y
}

// publish makes the next release of the server's image. With a registry, the tag on this machine stays as it was.
func (y *year) publish(tag string) {
	y.release++
	name := fmt.Sprint(y.plain.Name, "-release:", y.release)
	y.imageID = y.plain.Sh(fmt.Sprintf(`docker build -q -t %s - <<<$'FROM localhost/library/postgres:18\nLABEL release=%d' >/dev/null
		docker image inspect -f '{{.Id}}' %[1]s`, name, y.release))
	for _, p := range []*twin{y.plain, y.swapped} {
		target := p.repository + ":" + tag
		before := p.Sh("docker images -q " + target)
		p.Sh("docker tag " + name + " " + target)
		if y.registry == "" {
			continue
		}
		p.Sh("docker push " + target + "; docker rmi " + target)
		if before != "" {
			p.Sh("docker tag " + before + " " + target)
		}
	}
}

// step plays a habit while the application writes, and checks both projects.
func (y *year) step(name string, habit func(*year)) {
	y.t.Log(name)
	began := time.Now()
	y.placeOrders()
	habit(y)
	y.finishOrders(y.plain, y.swapped)
	y.awaitCluster()
	y.checkRows()
	y.checkImages()
	harness.ReportTime(y.t, "step", time.Since(began))
}

// placeOrders gives the application some minutes of work, row by row.
func (y *year) placeOrders() {
	y.lastOrder += 1000
	y.plain.setGoal(y.lastOrder, 1)
	y.swapped.setGoal(y.lastOrder, 1)
}

// finishOrders has the rest written at once. So both projects get the same rows, however long their outages were.
func (y *year) finishOrders(twins ...*twin) {
	for _, p := range twins {
		p.setGoal(y.lastOrder, y.lastOrder)
	}
	for _, p := range twins {
		p.Await(fmt.Sprintf("grep -x %d %s/acknowledged", y.lastOrder, p.journal), "")
	}
}

func (y *year) awaitCluster() {
	if y.clustered {
		y.swapped.Sh(inDB + "pgquorum status --wait")
	}
}

func (y *year) checkRows() {
	const query = `docker compose exec -T app psql -XAtw -c "select min(n), max(n), count(*), current_setting('work_mem') from orders"`
	want := fmt.Sprintf("%d|%d|%d|%dMB", y.firstOrder, y.lastOrder, y.lastOrder-y.firstOrder+1, y.workMem)
	plain, swapped := y.plain.Sh(query), y.swapped.Sh(query)
	if plain != want || swapped != want {
		y.t.Fatalf("the first row, the last row, the count and work_mem should be %s\nplain:   %s\nswapped: %s", want, plain, swapped)
	}
}

// checkImages looks at db and at every node.
func (y *year) checkImages() {
	format, want := "release {{.Config.Labels.release}}", fmt.Sprint("release ", y.release)
	if !y.runsCopy {
		format, want = format+" {{.Image}}", want+" "+y.imageID
	}
	script := "docker inspect -f '" + format + "' $(docker compose ps --format '{{.Service}} {{.ID}}' | awk '/^db/ {print $2}') | sort -u"
	plain, swapped := y.plain.Sh(script), y.swapped.Sh(script)
	if plain != want || swapped != want {
		y.t.Errorf("the image should be %s\nplain:   %s\nswapped: %s", want, plain, swapped)
	}
}

// run types commands that succeed on a plain server.
func (y *year) run(lines ...string) {
	for _, line := range lines {
		y.runWithCode(0, line)
	}
}

// runWithCode types a command in both projects at once.
func (y *year) runWithCode(code int, line string) {
	ctx := harness.Deadline(y.t, 10*time.Minute)
	var plain, swapped docker.Result
	var wg sync.WaitGroup
	wg.Go(func() { plain, _ = y.plain.try(ctx, line) }) // the result has the exit code
	wg.Go(func() { swapped, _ = y.swapped.try(ctx, line) })
	wg.Wait()
	if plain.Code != code || swapped.Code != code {
		y.t.Fatalf("%s should end with %d\nplain: %d\n%s\nswapped: %d\n%s", line, code, plain.Code, plain.Stderr, swapped.Code, swapped.Stderr)
	}
}

// ask waits for each project's first answer. The swapped one must give that of the plain server, or the intended one.
func (y *year) ask(q question, want string) {
	plain, swapped := y.plain.answer(q), y.swapped.answer(q)
	wantSwapped := cmp.Or(intended[q], want)
	if plain != want || swapped != wantSwapped {
		y.t.Errorf("%s\nplain:   %q, want %q\nswapped: %q, want %q", q, plain, want, swapped, wantSwapped)
	}
}

func (p *twin) answer(q question) string {
	var res docker.Result
	err := docker.Wait(harness.Deadline(p.T, harness.HangTimeout), string(q), func(ctx context.Context) (err error) {
		res, err = p.try(ctx, string(q))
		return err
	})
	if err != nil {
		p.T.Fatal(err)
	}
	return strings.TrimSpace(res.Stdout)
}
