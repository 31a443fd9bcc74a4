// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/tools/testrun/simsame/digest"
)

// skipped are the tests of broken builds and of the simulator itself, and slow ones that reach little that others do not.
const skipped = "^Test(.*Mutant.*|Determinism|Draft|ScenariosCatch|RandomScenarios|Gateway|Overload|Keys|KeysChecker|Paths)$"

// A simulation is the instrumented test program of one version of the source.
type simulation struct {
	top   string // the copy of the source
	seeds int
}

func build(commit, top string, seeds int, flags ...string) (simulation, error) {
	s := simulation{top: top, seeds: seeds}
	if err := os.Mkdir(top, 0o755); err != nil {
		return s, err
	}
	if err := export(commit, top); err != nil {
		return s, err
	}
	if err := instrument(top); err != nil {
		return s, err
	}
	compile := exec.CommandContext(context.Background(), "go", append(append([]string{"test", "-c", "-vet=off", "-trimpath", "-o", s.program()}, flags...), "./sim")...)
	compile.Dir = top
	if out, err := compile.CombinedOutput(); err != nil {
		return s, fmt.Errorf("compile the simulation: %w\n%s", err, out)
	}
	return s, nil
}

func (s simulation) program() string { return filepath.Join(s.top, "sim.test") }

func (s simulation) command(flags ...string) *exec.Cmd {
	fixed := []string{"-test.v", "-test.timeout=0", "-test.skip=" + skipped, "-brief", "-start=1", "-runs=1", "-seeds=" + strconv.Itoa(s.seeds)}
	cmd := exec.CommandContext(context.Background(), s.program(), append(fixed, flags...)...)
	cmd.Dir = filepath.Join(s.top, "sim")
	cmd.Env = append(os.Environ(), "PGQ_SEED=1")
	return cmd
}

// run returns what the simulation prints. Tests that fail are no error here: they are compared like the others.
func run(cmd *exec.Cmd) (string, error) {
	out, err := cmd.CombinedOutput()
	if !strings.HasSuffix(string(out), "\nFAIL\n") && err != nil {
		return "", fmt.Errorf("the simulation did not finish: %w\n%s", err, out[max(0, len(out)-4000):])
	}
	return string(out), nil
}

// worlds runs all tests, unless the same program has run them on the same scenarios before. In a series of commits,
// each is thus simulated once, although it is compared twice.
func (s simulation) worlds() ([]world, error) {
	cached, err := s.cacheFile()
	if err != nil {
		return nil, err
	}
	if out, err := os.ReadFile(cached); err == nil {
		return parseWorlds(string(out)), nil
	}
	out, err := run(s.command())
	if err != nil {
		return nil, err
	}
	partial := fmt.Sprint(cached, ".", os.Getpid())
	err = errors.Join(os.MkdirAll(filepath.Dir(cached), 0o755), os.WriteFile(partial, []byte(out), 0o644), os.Rename(partial, cached))
	return parseWorlds(out), err
}

func (s simulation) cacheFile() (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	scenarios, err := filepath.Glob(filepath.Join(s.top, "e2e/scenarios/*.txt"))
	if err != nil {
		return "", err
	}
	key := sha256.New()
	fmt.Fprint(key, s.command().Args[1:])
	for _, file := range append(scenarios, s.program()) {
		text, err := os.ReadFile(file)
		if err != nil {
			return "", err
		}
		key.Write(text)
	}
	return filepath.Join(cache, "pgquorum", "sim-same", fmt.Sprintf("%x", key.Sum(nil))), nil
}

// values runs one test, and returns the text of each value that it hashes.
func (s simulation) values(test string) ([]string, error) {
	cmd := s.command("-test.run=^" + strings.ReplaceAll(test, "/", "$/^") + "$")
	cmd.Env = append(cmd.Env, digest.TraceVariable+"=1")
	out, err := run(cmd)
	var values []string
	for line := range strings.Lines(out) {
		if value, found := strings.CutPrefix(line, digest.ValueLine); found {
			values = append(values, strings.TrimSpace(value))
		}
	}
	return values, err
}
