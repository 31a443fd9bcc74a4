// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// docPage runs the ```sh blocks of a page in docs/ in order, as if in one shell, so that the documented commands keep
// working.
type docPage struct {
	t      *testing.T
	name   string
	blocks []string
	env    []string
	dir    string // working directory; blocks leave files there, and variables in exportedFile
}

const exportedFile = ".exported"

var heading = regexp.MustCompile(`(?m)^#+ (.*)$`)

// composeV1 maps "docker compose" to docker-compose.
const composeV1 = `docker() { if [ "$1" = compose ]; then shift; docker-compose "$@"; else command docker "$@"; fi; }
`

// openPage reads a page, or only some of its sections.
func openPage(t *testing.T, name string, env []string, sections ...string) *docPage {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "docs", name))
	if err != nil {
		t.Fatal(err)
	}
	p := &docPage{t: t, name: name, env: env, dir: t.TempDir()}
	section := ""
	for i, part := range strings.Split(string(text), "\n```sh\n") {
		block, after, closed := strings.Cut(part, "\n```")
		if i == 0 {
			after = part
		} else if !closed {
			t.Fatalf("%s: a block does not end", name)
		} else if len(sections) == 0 || slices.Contains(sections, section) {
			p.blocks = append(p.blocks, block)
		}
		if titles := heading.FindAllStringSubmatch(after, -1); len(titles) > 0 {
			section = titles[len(titles)-1][1]
		}
	}
	t.Cleanup(func() {
		if !t.Failed() && len(p.blocks) > 0 {
			t.Errorf("%s: the test did not run the last %d blocks, from\n%s", name, len(p.blocks), p.blocks[0])
		}
	})
	return p
}

// composeShim returns shell code that makes `docker compose` work with the v1 client, if necessary.
func (p *docPage) composeShim() string {
	if _, err := exec.LookPath("docker-compose"); err == nil && exec.Command("docker", "compose", "version").Run() != nil {
		return composeV1
	}
	return ""
}

// runNext runs the next block and returns its output. The block must contain a given string, so that a test and its
// page cannot drift apart.
func (p *docPage) runNext(holds string) string {
	p.t.Helper()
	if len(p.blocks) == 0 || !strings.Contains(p.blocks[0], holds) {
		p.t.Fatalf("%s: the next block is not the one with %q: %q", p.name, holds, p.blocks)
	}
	block := p.blocks[0]
	p.blocks = p.blocks[1:]
	if image := "postgres:18"; strings.Contains(block, " "+image) {
		block = strings.ReplaceAll(block, " "+image, " "+officialImage(p.t, "18"))
	}
	block = strings.ReplaceAll(block, " pgquorum:18 init", " "+image()+" init")
	prelude := "set -eo pipefail; [ ! -f " + exportedFile + " ] || . ./" + exportedFile + "\n" + p.composeShim()
	ctx, cancel := context.WithTimeout(p.t.Context(), 2*time.Minute)
	defer cancel()
	began := time.Now()
	res, err := docker.RunIn(ctx, p.dir, p.env, "bash", "-c", prelude+block+"\nexport -p >"+exportedFile)
	if err != nil {
		p.t.Fatalf("%s: the block\n%s\nfails: %v\n%s%s", p.name, block, err, res.Stdout, res.Stderr)
	}
	p.t.Logf("%s: %s", time.Since(began).Round(time.Millisecond), strings.ReplaceAll(block, "\n", "; "))
	return fmt.Sprint(res.Stdout, res.Stderr)
}

// setEnv exports a variable before the next block.
func (p *docPage) setEnv(name, value string) {
	p.blocks[0] = "export " + name + "=" + value + "\n" + p.blocks[0]
}

// runNextFailing is runNext for a command that must fail.
func (p *docPage) runNextFailing(holds string) string {
	p.t.Helper()
	p.blocks[0] = strings.Replace(p.blocks[0], "docker", "! docker", 1)
	output := p.runNext(holds)
	p.t.Log(output)
	return output
}
