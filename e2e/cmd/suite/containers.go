// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// failoverTest is the container test of `make test`.
const failoverTest = "TestKeptSessions"

// untimed are tests of a cluster that measure no outage, and have ports of their own. They run two at a time, the longest first.
var untimed = []string{
	"TestPages", "TestBackups", "TestManual", "TestUpgradeCutOff", "TestReleaseRolling", "TestFormat1Settings", "TestArchiveCommand", "TestUpdate",
	"TestCollations", "TestOldData", "TestOwnFiles", "TestFormat1", "TestMajors", "TestLastWALAtStop", "TestWithoutDatabasePostgres", "TestReadme",
}

func exactly(tests ...string) string { return "^(" + strings.Join(tests, "|") + ")$" }

func failover(ctx context.Context, r *report) {
	if compileE2E(ctx, r) {
		goTest(r, e2e(ctx, "-test.run", exactly(failoverTest)))
	}
}

// containers runs the other tests of e2e, or those that PGQ_E2E_RUN names: all, if it is set and empty.
func containers(ctx context.Context, r *report) {
	if !compileE2E(ctx, r) {
		return
	}
	if run, given := os.LookupEnv("PGQ_E2E_RUN"); given {
		goTest(r, e2e(ctx, "-test.run", run))
		return
	}
	var runs []*exec.Cmd
	for _, test := range untimed {
		runs = append(runs, e2e(ctx, "-test.run", exactly(test)))
	}
	sideBySide(r, 2, runs)
	goTest(r, e2e(ctx, "-test.skip", exactly(append(slices.Clone(untimed), failoverTest)...)))
}

const e2eBinary = ".cache/e2e.test"

func compileE2E(ctx context.Context, r *report) bool {
	out, err := command(ctx, &r.log, []string{"CGO_ENABLED=0"}, "go", "test", "-c", "-tags", tags+",e2e", "-o", e2eBinary, "./e2e")
	if err != nil {
		r.fail("compile e2e", out)
	}
	return err == nil
}

// e2e runs tests of a cluster one at a time. Those of single containers mostly wait, and run three at a time afterwards.
func e2e(ctx context.Context, flag, pattern string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "go", "tool", "test2json", "-t", "-p", "e2e", filepath.Join("..", e2eBinary),
		"-test.v=test2json", "-test.timeout", "45m", "-test.parallel", "3", flag, pattern)
	cmd.Dir = "e2e"
	return cmd
}
