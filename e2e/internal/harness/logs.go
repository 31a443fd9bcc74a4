// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

func Logs(t *testing.T, c docker.Container) string {
	t.Helper()
	text, err := c.Logs(Deadline(t, HangTimeout))
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// WaitLog waits until the log contains want at least n times.
func WaitLog(t *testing.T, c docker.Container, want string, n int) {
	t.Helper()
	err := docker.Wait(Deadline(t, HangTimeout), fmt.Sprintf("the log to contain %q %d times", want, n), func(ctx context.Context) error {
		text, err := c.Logs(ctx)
		if err != nil {
			return err
		}
		if got := strings.Count(text, want); got < n {
			return fmt.Errorf("it has it %d times", got)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// warningLine matches pgquorum's and Postgres' log lines of level WARNING and above.
var warningLine = regexp.MustCompile(`\b(WRN|ERR|WARNING|ERROR|FATAL|PANIC)\b`)

// CheckNoWarnings fails the test for each warning in a log.
func CheckNoWarnings(t *testing.T, log string) {
	t.Helper()
	for line := range strings.Lines(log) {
		if warningLine.MatchString(line) && !strings.Contains(line, "connection to client lost") { // a health check may give up
			t.Errorf("a healthy cluster reports %s", line)
		}
	}
}

// CheckNoWarnings fails the test for each warning of any node.
func (tc *Cluster) CheckNoWarnings() {
	tc.T.Helper()
	CheckNoWarnings(tc.T, tc.Logs(tc.Ctx))
}

// CheckLogged checks that a node's log contains a string.
func (tc *Cluster) CheckLogged(node, what string) {
	tc.T.Helper()
	text, err := tc.ContainerOf(node).Logs(tc.Ctx)
	tc.Must(err)
	if !strings.Contains(text, what) {
		tc.T.Errorf("%s does not report %q", node, what)
	}
}
