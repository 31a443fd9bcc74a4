// SPDX-License-Identifier: Apache-2.0

package release

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

var (
	flagLine     = regexp.MustCompile(`(?m)^  --?([a-z][\w-]*)( \w+)?`)
	variableLine = regexp.MustCompile("(?m)^\\| `([A-Z][A-Z0-9_]+)` \\|.*$")
)

// program builds the program, and asks it for its commands, flags and variables. No node runs beside it.
func (s *surface) program(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "pgquorum-surface-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	path := filepath.Join(dir, "pgquorum")
	if err := Build(ctx, s.tree, path, "surface"); err != nil {
		return err
	}
	var failed error
	// ask notes the exit code, and returns the output.
	ask := func(env []string, words string) string {
		cmd := exec.CommandContext(ctx, path, strings.Fields(words)...)
		cmd.Dir, cmd.Env = dir, append([]string{"PGDATA=" + filepath.Join(dir, "data"), "PGQUORUM_STATE_DIR=" + filepath.Join(dir, "state")}, env...)
		out, err := cmd.CombinedOutput()
		if _, ended := errors.AsType[*exec.ExitError](err); err != nil && !ended {
			failed = err
		}
		s.add("exit %d: %s", cmd.ProcessState.ExitCode(), strings.Join(append(env, strings.TrimSpace("pgquorum "+words)), " "))
		return string(out)
	}
	for _, name := range commands(ask(nil, "help")) {
		s.add("command %s", name)
		if name == "run" { // its arguments are those of Postgres
			continue
		}
		for _, m := range flagLine.FindAllStringSubmatch(ask(nil, name+" --help"), -1) {
			if m[2] != "" {
				m[2] = " VALUE"
			}
			s.add("flag %s --%s%s", name, m[1], m[2])
		}
	}
	for _, m := range variableLine.FindAllStringSubmatch(ask(nil, "docs configuration"), -1) {
		s.add("variable %s", m[1])
		if !strings.Contains(m[0], "cannot be read from a file") && !strings.Contains(m[0], "No `_FILE`") {
			s.add("variable %s_FILE", m[1])
		}
	}
	for _, words := range []string{"", "--help", "-h", "--version", "version", "nonsense", "status --nonsense", "switchover a b"} {
		ask(nil, words)
	}
	ask([]string{"PGQUORUM_PEERS=a,b,c"}, "run postgres")
	return failed
}

// commands reads the list of commands. The names stand in a column, and may have two words.
func commands(help string) []string {
	var out []string
	column := strings.Index(help[strings.Index(help, "\n  status ")+1:], "show ")
	for line := range strings.Lines(help) {
		if strings.HasPrefix(line, "  ") && column > 0 && len(line) > column {
			end := column - 1 + strings.Index(line[column-1:], " ") // a long name pushes its text to the right
			out = append(out, strings.TrimSpace(line[:end]))
		}
	}
	return out
}
