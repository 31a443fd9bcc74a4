// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/tools/manual"
)

// DocShell runs shell blocks of the documentation as if a reader typed them into one terminal.
type DocShell struct {
	T       *testing.T
	Env     []string
	Dir     string   // working directory; blocks leave files there, and variables in exportedVariables
	Prelude string   // run before every block
	Enter   []string // from machines.Lab.Enter, for a terminal on a simulated machine
	Node    string   // the service for the guides' `db pgquorum`, in a layout whose db is only a gateway
	pending string   // run before the next block
	names   map[string]string
}

const exportedVariables = ".exported"

func NewDocShell(t *testing.T, env []string) *DocShell {
	return &DocShell{T: t, Env: env, Dir: t.TempDir(), names: map[string]string{}}
}

// SetEnv exports a variable, in place of any value that earlier blocks have given it.
func (s *DocShell) SetEnv(name, value string) {
	s.pending += "export " + name + "=" + value + "\n"
}

// Rename gives a container or volume of the manual a name within a slot, in all later blocks, and returns that name.
func (s *DocShell) Rename(example string, slot Slot) string {
	s.names[example] = slot.Name + "-" + example
	return s.names[example]
}

// FilledBlock returns the block with this id. Replacements are pairs of an example value, which the block must contain,
// and the value for this test.
func FilledBlock(t *testing.T, id string, replacements ...string) string {
	t.Helper()
	block := manual.Block(t, id)
	for i := 0; i < len(replacements); i += 2 {
		if !strings.Contains(block, replacements[i]) {
			t.Fatalf("block %s does not contain %q", id, replacements[i])
		}
	}
	return strings.NewReplacer(replacements...).Replace(block)
}

// Run runs a FilledBlock and returns its output.
func (s *DocShell) Run(id string, replacements ...string) string {
	s.T.Helper()
	return s.RunScript(id, s.onNode(FilledBlock(s.T, id, replacements...)))
}

// RunFailing is run for a block whose first docker command must fail.
func (s *DocShell) RunFailing(id string) string {
	s.T.Helper()
	return s.RunScript(id, strings.Replace(s.onNode(manual.Block(s.T, id)), "docker", "! docker", 1))
}

// onNode makes the change that docs/guides/layouts.md asks of its reader.
func (s *DocShell) onNode(block string) string {
	if s.Node == "" {
		return block
	}
	return strings.ReplaceAll(block, " db pgquorum ", " "+s.Node+" pgquorum ")
}

func (s *DocShell) RunScript(id, script string) string {
	s.T.Helper()
	if official := " postgres:18"; strings.Contains(script, official) {
		script = strings.ReplaceAll(script, official, " "+OfficialImage(s.T, "18"))
	}
	script = strings.ReplaceAll(script, " pgquorum:18 init", " "+Image()+" init")
	script = strings.ReplaceAll(script, "compose -p ", "compose -p $COMPOSE_PROJECT_NAME-") // see NewSibling
	for example, own := range s.names {
		script = regexp.MustCompile(`\b`+example+`\b`).ReplaceAllString(script, own)
	}
	prelude := "set -eo pipefail; [ ! -f " + exportedVariables + " ] || . ./" + exportedVariables + "\n" + s.Prelude + s.pending
	s.pending = ""
	ctx, cancel := context.WithTimeout(testContext(s.T), 5*time.Minute)
	defer cancel()
	began := time.Now()
	line := []string{"bash", "-c", prelude + script + "\nexport -p >" + exportedVariables}
	if s.Enter != nil {
		line = slices.Concat(s.Enter, []string{"env", "-C", s.Dir}, line)
	}
	res, err := docker.RunIn(ctx, s.Dir, s.Env, line[0], line[1:]...)
	if err != nil {
		s.T.Fatalf("block %s\n%s\nfails: %v\n%s%s", id, script, err, res.Stdout, res.Stderr)
	}
	s.T.Logf("block %s: %s\n%.2000s", id, time.Since(began).Round(time.Millisecond), res.Stdout+res.Stderr)
	return res.Stdout + res.Stderr
}
