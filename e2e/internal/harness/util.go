// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

func ErrorIf(yes bool, what string) error {
	if yes {
		return errors.New(what)
	}
	return nil
}

func ContainsAll(text string, want []string) error {
	for _, w := range want {
		if !strings.Contains(text, w) {
			return fmt.Errorf("%q is not in %q", w, text)
		}
	}
	return nil
}

// InParallel calls do for all nodes concurrently.
func InParallel(nodes []string, do func(string) error) error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() { errs[i] = do(n) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// DiffLines lists the lines that only one of two strings has, ignoring their order.
func DiffLines(a, b string) string {
	count := map[string]int{}
	for l := range strings.Lines(a) {
		count[l]++
	}
	for l := range strings.Lines(b) {
		count[l]--
	}
	var out strings.Builder
	for _, side := range []struct {
		sign, text string
		more       int
	}{{"- ", a, 1}, {"+ ", b, -1}} {
		for l := range strings.Lines(side.text) {
			if count[l]*side.more > 0 {
				out.WriteString(side.sign + strings.TrimSuffix(l, "\n") + "\n")
				count[l] -= side.more
			}
		}
	}
	return out.String()
}

func FirstLines(text string, n int) string {
	lines := strings.Split(text, "\n")
	return strings.Join(lines[:min(n, len(lines))], "\n")
}

// BashIn runs a script that must succeed, and returns what it prints.
func BashIn(t *testing.T, dir string, env []string, script string) string {
	t.Helper()
	res, err := docker.RunIn(testContext(t), dir, env, "bash", "-euo", "pipefail", "-c", script)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(res.Stdout)
}
