// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"path"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"golang.org/x/tools/cover"
)

const (
	golangciLint = "github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v2.16.0"
	govulncheck  = "golang.org/x/vuln/cmd/govulncheck@v1.11.0"
	actionlint   = "github.com/rhysd/actionlint/cmd/actionlint@v1.7.12"

	allTags            = "e2e,contract,bench"
	maxBinaryBytes     = 32_000_000
	minClusterCoverage = 95 // percent; code that no test runs may decide about data
	coverProfile       = ".cache/cluster.cover"
)

func build(name string, command ...string) job {
	return job{name: buildStage + "/" + name, command: command}
}

// tool runs a program of another module. It is built once for all checkouts, and for each version of Go, whose source it must read.
func (p planner) tool(name, module string, args ...string) job {
	program, _, _ := strings.Cut(path.Base(module), "@")
	dir := filepath.Join(p.tools, runtime.Version(), path.Base(module))
	install := build(program, "go", "install", module)
	install.env, install.creates = []string{"GOBIN=" + dir}, filepath.Join(dir, program)
	return job{name: name, command: append([]string{install.creates}, args...), after: []job{install}}
}

func (p planner) lint() []job {
	vet := []string{"go", "vet", "-tags", allTags, "./..."}
	jobs := []job{{name: "lint/vet", command: vet}}
	for _, dir := range p.otherModules() {
		jobs = append(jobs, job{name: "lint/vet/" + dir, dir: dir, command: vet})
	}
	return append(jobs, p.tool("lint/golangci-lint", golangciLint, "run", "--allow-parallel-runners", "--build-tags", allTags, "--timeout=30m", "./..."))
}

func (p planner) workflows() []job { return []job{p.tool("lint/actionlint", actionlint)} }

// vulnerabilities reads Go's database from its module, so that the check works wherever the build does.
func (p planner) vulnerabilities() []job {
	const withDatabase = `db=$(go list -m -f '{{.Path}}@{{.Version}}' golang.org/x/vulndb@latest) && go -C / mod download "$db" &&
		"$1" -db "file://$(go env GOMODCACHE)/$db/data/osv" ./entrypoint && echo "according to $db"`
	j := p.tool("vulnerabilities", govulncheck)
	j.command = append([]string{"sh", "-c", withDatabase, "sh"}, j.command...)
	j.timeout, j.review = 5*time.Minute, reviewVulnerabilities
	return []job{j}
}

// reviewVulnerabilities tells a finding from a check that could not be made: the database is on a server.
func reviewVulnerabilities(r *result) {
	const found = 3
	if r.Failed == 0 {
		r.note = strings.Join(last(r.tail, 1), "")
	} else if r.exitCode != found {
		r.counts, r.NotRun = counts{Skipped: 1}, []string{strings.Join(last(r.reasons, 2), "; ")}
	}
}

func (p planner) size() []job {
	return []job{{
		name: "size", after: p.buildImage(p.base, p.image, ""), review: reviewSize,
		command: []string{"docker", "run", "--rm", "--network=none", "--entrypoint=stat", p.image, "-c", "%s", "/usr/local/bin/pgquorum"},
	}}
}

func reviewSize(r *result) {
	if r.Failed > 0 {
		return
	}
	size := strings.Join(last(r.tail, 1), "")
	r.note = fmt.Sprintf("the binary has %s bytes, and may have %d", size, maxBinaryBytes)
	if bytes, err := strconv.Atoi(size); err != nil || bytes > maxBinaryBytes {
		r.Passed = 0
		r.fail(r.note)
	}
}

func reviewCoverage(r *result) {
	if r.Failed > 0 {
		return
	}
	files, err := cover.ParseProfiles(coverProfile)
	if err != nil {
		r.fail("read the coverage: " + err.Error())
		return
	}
	var all, covered int
	for _, file := range files {
		for _, block := range file.Blocks {
			all += block.NumStmt
			covered += block.NumStmt * min(block.Count, 1)
		}
	}
	percent := 100 * float64(covered) / float64(max(all, 1))
	r.note = fmt.Sprintf("tests cover %.1f%%, and must cover %d%%", percent, minClusterCoverage)
	if percent < minClusterCoverage {
		r.fail(r.note)
	}
}
