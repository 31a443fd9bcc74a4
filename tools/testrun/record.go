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

// A record has the results that count for a commit, the oldest first.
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

// commitsSince lists the commits that lead from since to head, both included.
func commitsSince(ctx context.Context, since, head string) ([]string, error) {
	if since == "" {
		return []string{head}, nil
	}
	out, err := exec.CommandContext(ctx, "git", "rev-parse", "--verify", "--end-of-options", since+"^{commit}").Output()
	first := strings.TrimSpace(string(out))
	if err == nil {
		out, err = exec.CommandContext(ctx, "git", "rev-list", "--ancestry-path", first+".."+head).Output()
	}
	commits := append(strings.Fields(string(out)), first)
	if err != nil || !slices.Contains(commits, head) {
		return nil, fmt.Errorf("SINCE=%s is not in the history of this commit: choose one from git log", since)
	}
	return commits, nil
}

// openRecord reads the results of the working tree's commit, and of its ancestors back to since.
func openRecord(ctx context.Context, since string) (record, error) {
	head, err := cleanCommit(ctx)
	if err != nil {
		return record{}, err
	}
	commits, err := commitsSince(ctx, since, head)
	if err != nil {
		return record{}, err
	}
	rec := record{commit: head}
	for _, commit := range commits {
		results, err := readResults(commit)
		if err != nil {
			return record{}, err
		}
		rec.results = append(rec.results, results...)
	}
	slices.SortFunc(rec.results, byStart)
	return rec, nil
}

func readResults(commit string) ([]result, error) {
	files, err := filepath.Glob(filepath.Join(recordDir, commit, "*.json"))
	if err != nil {
		return nil, err
	}
	results := make([]result, len(files))
	for i, file := range files {
		text, err := os.ReadFile(file)
		if err == nil {
			err = json.Unmarshal(text, &results[i])
		}
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", file, err)
		}
		results[i].commit = commit
	}
	return results, nil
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
	r.commit = rec.commit
	rec.results = append(rec.results, r)
	return os.Rename(file.Name(), file.Name()+".json")
}

func (rec *record) seed() uint64 {
	if len(rec.results) == 0 {
		return 0
	}
	return rec.results[0].Seed
}

// attempts compares the tests too: on an earlier commit, a batch of the same name may have had others.
func (rec *record) attempts(job string, tests []string) []result {
	return filter(rec.results, func(r result) bool { return r.Job == job && slices.Equal(r.Tests, tests) })
}

// split returns the results of the jobs whose last attempt passed, and the other jobs.
func (rec *record) split(jobs []job) (passed []result, open []job) {
	for _, j := range jobs {
		if attempts := rec.attempts(j.name, j.tests); len(attempts) > 0 && attempts[len(attempts)-1].passed() {
			passed = append(passed, attempts[len(attempts)-1])
		} else {
			open = append(open, j)
		}
	}
	return passed, open
}

// describe says how far the commit is from a complete pass.
func (rec *record) describe(all checklist) string {
	var text strings.Builder
	passed, open := rec.split(all.jobs)
	fmt.Fprintf(&text, "Commit %.8s has passed %d of the %d jobs of make %s, in %.0f minutes.\n",
		rec.commit, len(passed), len(all.jobs), all.target, busyTime(passed).Minutes())
	earlier := filter(passed, func(r result) bool { return r.commit != rec.commit })
	for _, commit := range distinct(earlier, func(r result) string { return r.commit }) {
		fmt.Fprintf(&text, "  passed on the earlier commit %.8s: %d\n", commit, len(filter(earlier, func(r result) bool { return r.commit == commit })))
	}
	for _, r := range passed {
		if total(rec.attempts(r.Job, r.Tests)).Failed > 0 {
			fmt.Fprintf(&text, "  passed only after a failure: %s\n", r.Job)
		}
	}
	var untried []job
	for _, j := range open {
		switch attempts := rec.attempts(j.name, j.tests); {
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
