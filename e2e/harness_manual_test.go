// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/internal/manual"
)

// docShell runs shell blocks of the documentation as if a reader typed them into one terminal.
type docShell struct {
	t       *testing.T
	env     []string
	dir     string // working directory; blocks leave files there, and variables in exportedVariables
	prelude string // run before every block
	pending string // run before the next block
}

const exportedVariables = ".exported"

func newDocShell(t *testing.T, env []string) *docShell {
	return &docShell{t: t, env: env, dir: t.TempDir()}
}

// composeV1 is shell code that turns `docker compose` into the v1 client.
const composeV1 = `docker() { if [ "$1" = compose ]; then shift; docker-compose "$@"; else command docker "$@"; fi; }` + "\n"

// setEnv exports a variable, in place of any value that earlier blocks have given it.
func (s *docShell) setEnv(name, value string) {
	s.pending += "export " + name + "=" + value + "\n"
}

// run runs the block with this id and returns its output. Replacements are pairs of an example value, which the block
// must contain, and the value for this test.
func (s *docShell) run(id string, replacements ...string) string {
	s.t.Helper()
	block := manual.Block(s.t, id)
	for i := 0; i < len(replacements); i += 2 {
		if !strings.Contains(block, replacements[i]) {
			s.t.Fatalf("block %s does not contain %q", id, replacements[i])
		}
	}
	return s.runScript(id, strings.NewReplacer(replacements...).Replace(block))
}

// runFailing is run for a block whose first docker command must fail.
func (s *docShell) runFailing(id string) string {
	s.t.Helper()
	output := s.runScript(id, strings.Replace(manual.Block(s.t, id), "docker", "! docker", 1))
	s.t.Log(output)
	return output
}

func (s *docShell) runScript(id, script string) string {
	s.t.Helper()
	if official := " postgres:18"; strings.Contains(script, official) {
		script = strings.ReplaceAll(script, official, " "+officialImage(s.t, "18"))
	}
	script = strings.ReplaceAll(script, " pgquorum:18 init", " "+image()+" init")
	prelude := "set -eo pipefail; [ ! -f " + exportedVariables + " ] || . ./" + exportedVariables + "\n" + s.prelude + s.pending
	s.pending = ""
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Minute)
	defer cancel()
	began := time.Now()
	res, err := docker.RunIn(ctx, s.dir, s.env, "bash", "-c", prelude+script+"\nexport -p >"+exportedVariables)
	if err != nil {
		s.t.Fatalf("block %s\n%s\nfails: %v\n%s%s", id, script, err, res.Stdout, res.Stderr)
	}
	s.t.Logf("block %s: %s", id, time.Since(began).Round(time.Millisecond))
	return res.Stdout + res.Stderr
}
