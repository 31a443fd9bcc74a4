// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"
)

// asProgram makes this test binary behave as the program.
const asProgram = "ENTRYPOINT_TEST_PROGRAM=1"

func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == "postgres" {
		os.Exit(runStandInServer())
	}
	if slices.Contains(os.Environ(), asProgram) {
		mountVarLib()
		releaseMainThread(os.Args[1:], os.Environ())
		os.Exit(run(context.Background(), os.Args[1:], os.Environ(), os.Stdin, os.Stdout, os.Stderr))
	}
	os.Exit(m.Run())
}

func itoa(n int) string { return strconv.Itoa(n) }

// eventually polls a condition; the bound only matters when the test fails.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		if ok() {
			return
		}
	}
	t.Fatalf("never happened: %s", what)
}
