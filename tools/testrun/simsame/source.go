// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

//go:embed digest/digest.go
var digestSource []byte

const digestDir = "tools/testrun/simsame/digest"

// A tap puts a wrapper in the place of a function, which keeps its body under another name. The product thus needs no
// hook, and a commit can be compared that is older than this program.
type tap struct {
	dir     string
	head    string // the declaration up to its parameters
	wrapper string
	imports []string
}

var taps = []tap{
	{
		dir: "agent", head: "func (m *Machine) Step", imports: []string{"time"},
		// A view is large, so it is taken only at steps that log or start something: those change what it shows.
		wrapper: `(now time.Duration, e Event) []Action {
			actions := m.StepTapped(now, e)
			digest.Add("step", m.opt.Name, now, actions, m.Pace())
			for _, a := range actions {
				switch a.(type) {
				case Log, Run:
					digest.Add("view", m.View(), m.Service())
					return actions
				}
			}
			return actions
		}`,
	},
	{
		dir: "cluster", head: "func Apply",
		wrapper: `(s *State, index uint64, c Command) (*State, []Event) {
			next, events := ApplyTapped(s, index, c)
			digest.Add("apply", index, next, events)
			return next, events
		}`,
	},
	{
		dir: "sim", head: "func New",
		wrapper: `(opt Options) *World {
			digest.Begin()
			return NewTapped(opt)
		}`,
	},
}

// lastTest prints the sum of the last world. Go runs the tests in the order of their files' names.
const lastTest = `package sim
import ("testing"; "` + module + "/" + digestDir + `")
func TestDigestEnds(*testing.T) { digest.End() }
`

// export writes the files of a commit into dir. For the empty commit it takes the working tree, without ignored files.
func export(commit, dir string) error {
	script := `git archive "$1" | tar -xC "$2"`
	if commit == "" {
		script = `{ git ls-files -co --exclude-standard; git ls-files -d; } | sort | uniq -u | tar -cT- | tar -xC "$2"`
	}
	out, err := exec.CommandContext(context.Background(), "bash", "-o", "pipefail", "-c", script, "bash", commit, dir).CombinedOutput()
	if err != nil {
		return fmt.Errorf("copy the source: %w: %s", err, out)
	}
	return nil
}

// instrument adds the taps to the source in top.
func instrument(top string) error {
	if err := os.MkdirAll(filepath.Join(top, digestDir), 0o755); err != nil {
		return err
	}
	files := map[string][]byte{digestDir + "/digest.go": digestSource, "sim/zz_digest_test.go": []byte(lastTest)}
	for _, t := range taps {
		if err := t.renameOriginal(top); err != nil {
			return err
		}
		imports := append([]string{module + "/" + digestDir}, t.imports...)
		files[t.dir+"/"+tapFile] = fmt.Appendf(nil, "package %s\nimport (\"%s\")\n%s%s\n", t.dir, strings.Join(imports, `"; "`), t.head, t.wrapper)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(top, name), text, 0o644); err != nil {
			return err
		}
	}
	return nil
}

const tapFile = "zz_tap.go"

func (t tap) renameOriginal(top string) error {
	files, err := filepath.Glob(filepath.Join(top, t.dir, "*.go"))
	if err != nil {
		return err
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		renamed := bytes.Replace(text, []byte("\n"+t.head+"("), []byte("\n"+t.head+"Tapped("), 1)
		if len(renamed) != len(text) {
			return os.WriteFile(file, renamed, 0o644)
		}
	}
	return fmt.Errorf("%s has no %q: update the taps of simsame", t.dir, t.head)
}
