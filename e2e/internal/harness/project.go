// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/tools/manual"
)

// Project is a user's own Compose project, in which the test types commands.
type Project struct {
	Slot
	T   *testing.T
	Dir string
}

// NewProject copies a directory, in whose files the image postgres becomes the one of this major version. It starts nothing.
func NewProject(t *testing.T, source, major string) *Project {
	t.Helper()
	p := &Project{Slot: Reserve(t), T: t, Dir: t.TempDir()}
	if err := os.CopyFS(p.Dir, os.DirFS(source)); err != nil {
		t.Fatal(err)
	}
	mirrored := "localhost/library/postgres:" + major // init knows the official image by this name too
	p.Sh(fmt.Sprintf(`docker tag %s %s; find . -type f -exec sed -Ei 's#([ =])postgres:[0-9]+#\1%[2]s#' {} +
		printf '\nCOMPOSE_PROJECT_NAME=%s\n' >>.env`, OfficialImage(t, major), mirrored, p.Name))
	t.Cleanup(p.remove)
	return p
}

// remove goes by labels, because the files may no longer name everything.
func (p *Project) remove() {
	ctx, cancel := context.WithTimeout(context.Background(), HangTimeout)
	defer cancel()
	if p.T.Failed() {
		logs, _ := p.run(ctx, "docker compose ps -a; docker compose logs --no-color --tail 60")
		p.T.Log(logs)
	}
	if _, err := p.run(ctx, fmt.Sprintf(`own=label=com.docker.compose.project=%s
		docker ps -aqf $own | xargs -r docker rm -fv
		docker volume ls -qf $own | xargs -r docker volume rm
		docker network ls -qf $own | xargs -r docker network rm
		docker images --format '{{.Repository}}:{{.Tag}}' '%[1]s-*' | xargs -r docker rmi --no-prune
		docker run --rm --network none -v "$PWD:/out" --entrypoint find %s /out -mindepth 1 -delete`, p.Name, Image())); err != nil {
		p.T.Errorf("clean up: %v", err)
	}
}

func (p *Project) run(ctx context.Context, script string) (string, error) {
	script = strings.ReplaceAll(script, " pgquorum:18 init", " "+Image()+" init")
	res, err := docker.RunIn(ctx, p.Dir, nil, "bash", "-euo", "pipefail", "-c", script)
	return strings.TrimSpace(res.Stdout), err
}

// Try runs a script in the project's directory, and returns its standard output.
func (p *Project) Try(script string) (string, error) {
	return p.run(Deadline(p.T, 10*time.Minute), script)
}

// Sh is Try for a script that must succeed.
func (p *Project) Sh(script string) string {
	p.T.Helper()
	out, err := p.Try(script)
	if err != nil {
		p.T.Fatalf("%v\n%s", err, out)
	}
	return out
}

// Await repeats a script until it succeeds, with want in its output.
func (p *Project) Await(script, want string) {
	p.T.Helper()
	if err := docker.Wait(Deadline(p.T, HangTimeout), script, func(ctx context.Context) error {
		out, err := p.run(ctx, script)
		if err != nil {
			return err
		}
		return ContainsAll(out, []string{want})
	}); err != nil {
		p.T.Fatal(err)
	}
}

// OneNodeBehindGateway is a script that gives a project the options of release 0.4.0's `--nodes 1`, whose shape init keeps.
func OneNodeBehindGateway(service string) string {
	return fmt.Sprintf(`mkdir -p pgquorum-%s; echo '{"nodes":1}' >pgquorum-%[1]s/init.json; `, service)
}

// Swap is SwapAsTyped with three nodes, unless the flags or an earlier init give another number.
func (p *Project) Swap(flags string) string {
	p.T.Helper()
	if !strings.Contains(flags, "--nodes") && p.Sh("find . -maxdepth 2 -path './pgquorum-*/init.json' 2>/dev/null || :") == "" {
		flags += " --nodes 3"
	}
	return p.SwapAsTyped(flags)
}

// SwapAsTyped runs the manual's two commands with further flags, and returns what init prints. If that has a line for .env,
// it goes there.
func (p *Project) SwapAsTyped(flags string) string {
	p.T.Helper()
	first, second, _ := strings.Cut(manual.Block(p.T, "swap"), "\n")
	printed := p.Sh(strings.Replace(first, "compose.yml", "*compose.y*ml "+flags, 1))
	if line := LineWith(printed, "COMPOSE_FILE="); line != "" {
		p.Sh("echo " + line + " >>.env")
	}
	p.Sh(second)
	return printed
}

// Primary asks a swapped service for the name of the primary.
func (p *Project) Primary(service string) string {
	p.T.Helper()
	return p.Sh("docker compose exec -T " + service + ` pgquorum status | awk '$1 == "primary" {print $2}'`)
}

// LineWith returns the first line that contains part, without its indentation, or "".
func LineWith(text, part string) string {
	for line := range strings.Lines(text) {
		if strings.Contains(line, part) {
			return strings.TrimSpace(line)
		}
	}
	return ""
}
