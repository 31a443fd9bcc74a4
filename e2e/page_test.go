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

// page runs the shell blocks of a page of docs/ one after the other, as a reader would who follows it in one shell, so that
// what the page says stays true. A block begins with ```sh.
type page struct {
	t      *testing.T
	name   string
	blocks []string
	env    []string
	dir    string // where the reader is; blocks leave files and, in exported, variables for later ones
}

const exported = ".exported"

var heading = regexp.MustCompile(`(?m)^#+ (.*)$`)

// composeV1 lets pages say "docker compose" where only the older client is.
const composeV1 = `docker() { if [ "$1" = compose ]; then shift; docker-compose "$@"; else command docker "$@"; fi; }
`

// openPage reads a page, or only some of its sections.
func openPage(t *testing.T, name string, env []string, sections ...string) *page {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "docs", name))
	if err != nil {
		t.Fatal(err)
	}
	p := &page{t: t, name: name, env: env, dir: t.TempDir()}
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
			t.Errorf("%s: nobody ran the last %d blocks, from\n%s", name, len(p.blocks), p.blocks[0])
		}
	})
	return p
}

// client makes a shell find the compose client under the name that pages use.
func (p *page) client() string {
	if _, err := exec.LookPath("docker-compose"); err == nil && exec.Command("docker", "compose", "version").Run() != nil {
		return composeV1
	}
	return ""
}

// next runs the next block, which must hold a text, so that a test and its page cannot drift apart, and returns what it
// printed.
func (p *page) next(holds string) string {
	p.t.Helper()
	if len(p.blocks) == 0 || !strings.Contains(p.blocks[0], holds) {
		p.t.Fatalf("%s: the next block is not the one with %q: %q", p.name, holds, p.blocks)
	}
	block := p.blocks[0]
	p.blocks = p.blocks[1:]
	if image := "postgres:18"; strings.Contains(block, " "+image) {
		block = strings.ReplaceAll(block, " "+image, " "+official(p.t, "18"))
	}
	block = strings.ReplaceAll(block, " pgquorum:18 init", " "+image()+" init")
	prelude := "set -eo pipefail; [ ! -f " + exported + " ] || . ./" + exported + "\n" + p.client()
	ctx, cancel := context.WithTimeout(p.t.Context(), 2*time.Minute)
	defer cancel()
	began := time.Now()
	res, err := docker.RunIn(ctx, p.dir, p.env, "bash", "-c", prelude+block+"\nexport -p >"+exported)
	if err != nil {
		p.t.Fatalf("%s: the block\n%s\nfails: %v\n%s%s", p.name, block, err, res.Stdout, res.Stderr)
	}
	p.t.Logf("%s: %s", time.Since(began).Round(time.Millisecond), strings.ReplaceAll(block, "\n", "; "))
	return fmt.Sprint(res.Stdout, res.Stderr)
}
