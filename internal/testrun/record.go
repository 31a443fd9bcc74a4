// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// recordDir has a directory for each commit, and in it a file for each result, so that copying merges those of several machines.
const recordDir = ".cache/results"

// A record has the results of `make test-all` on one commit, the oldest first.
type record struct {
	commit  string
	results []result
}

var errDirty = errors.New("the working tree has uncommitted changes")

// cleanCommit returns the commit that the working tree is equal to.
func cleanCommit(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, "git", "--no-optional-locks", "status", "--porcelain=v2", "--branch", "--untracked-files=normal").Output()
	if err != nil {
		return "", fmt.Errorf("git status: %w", err)
	}
	var commit string
	for line := range strings.Lines(string(out)) {
		if !strings.HasPrefix(line, "# ") {
			return "", errDirty
		}
		if id, ok := strings.CutPrefix(line, "# branch.oid "); ok {
			commit = strings.TrimSpace(id)
		}
	}
	return commit, nil
}

// openRecord reads the record of the working tree's commit.
func openRecord(ctx context.Context) (record, error) {
	commit, err := cleanCommit(ctx)
	if err != nil {
		return record{}, err
	}
	files, err := filepath.Glob(filepath.Join(recordDir, commit, "*.json"))
	if err != nil {
		return record{}, err
	}
	results := make([]result, len(files))
	for i, file := range files {
		text, err := os.ReadFile(file)
		if err == nil {
			err = json.Unmarshal(text, &results[i])
		}
		if err != nil {
			return record{}, fmt.Errorf("read %s: %w", file, err)
		}
	}
	slices.SortFunc(results, byStart)
	return record{commit, results}, nil
}

// add records a result, unless the working tree has left the commit.
func (rec *record) add(ctx context.Context, r result) error {
	switch commit, err := cleanCommit(ctx); {
	case err != nil:
		return err
	case commit != rec.commit:
		return errors.New("another commit is checked out")
	case r.blocked || stageOf(r.Job) == buildStage:
		return nil
	}
	file, err := createFile(filepath.Join(recordDir, rec.commit, rand.Text()))
	if err != nil {
		return err
	}
	if err := errors.Join(json.NewEncoder(file).Encode(r), file.Sync(), file.Close()); err != nil {
		return err
	}
	rec.results = append(rec.results, r)
	return os.Rename(file.Name(), file.Name()+".json")
}

func (rec *record) seed() uint64 {
	if len(rec.results) == 0 {
		return 0
	}
	return rec.results[0].Seed
}

func (rec *record) attempts(job string) []result {
	return filter(rec.results, func(r result) bool { return r.Job == job })
}

// split returns the results of the jobs whose last attempt passed, and the other jobs.
func (rec *record) split(jobs []job) (passed []result, open []job) {
	for _, j := range jobs {
		if attempts := rec.attempts(j.name); len(attempts) > 0 && attempts[len(attempts)-1].passed() {
			passed = append(passed, attempts[len(attempts)-1])
		} else {
			open = append(open, j)
		}
	}
	return passed, open
}

// describe says how far the commit is from a complete pass.
func (rec *record) describe(jobs []job) string {
	var text strings.Builder
	passed, open := rec.split(jobs)
	fmt.Fprintf(&text, "Commit %.8s has passed %d of the %d jobs of make test-all.\n", rec.commit, len(passed), len(jobs))
	for _, r := range passed {
		if total(rec.attempts(r.Job)).Failed > 0 {
			fmt.Fprintf(&text, "  passed only after a failure: %s\n", r.Job)
		}
	}
	var untried []job
	for _, j := range open {
		switch attempts := rec.attempts(j.name); {
		case len(attempts) == 0:
			untried = append(untried, j)
		case attempts[len(attempts)-1].Failed > 0:
			fmt.Fprintf(&text, "  failed: %s\n", j.name)
		default:
			fmt.Fprintf(&text, "  not run: %s: %s\n", j.name, strings.Join(attempts[len(attempts)-1].NotRun, "; "))
		}
	}
	for _, part := range parts(untried) {
		fmt.Fprintf(&text, "  no result yet: %d in SUITE=%s\n", len(filter(untried, func(j job) bool { return j.part() == part })), part)
	}
	return text.String()
}
