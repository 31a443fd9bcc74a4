// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// exec runs a shell command in a node's container. A non-zero exit code is an error.
func (tc *testCluster) exec(ctx context.Context, node, line string) (string, error) {
	c, err := tc.Container(ctx, node)
	if err != nil {
		return "", err
	}
	res, err := c.Exec(ctx, "bash", "-c", line)
	if err == nil && res.Code != 0 {
		err = fmt.Errorf("%s: %s: exit code %d: %s%s", node, line, res.Code, res.Stdout, res.Stderr)
	}
	return strings.TrimSpace(res.Stdout), err
}

func (tc *testCluster) execOnPrimary(line string) string {
	tc.t.Helper()
	out, err := tc.exec(tc.ctx, tc.primary(), line)
	tc.must(err)
	return out
}

func (tc *testCluster) execAsPostgres(node, line string) string {
	tc.t.Helper()
	out, err := tc.exec(tc.ctx, node, "su postgres -c '"+strings.ReplaceAll("PATH=$0; "+line, "'", `'\''`)+`' "$PATH"`)
	tc.must(err)
	return out
}

// execIn runs a shell command in a container and returns its output with normalised whitespace.
func execIn(tc *testCluster, c docker.Container, line string) string {
	tc.t.Helper()
	res, err := c.Exec(tc.ctx, "bash", "-c", line)
	if err != nil || res.Code != 0 || res.Stderr != "" {
		tc.t.Fatalf("%s: %+v, %v", line, res, err)
	}
	return strings.Join(strings.Fields(res.Stdout), " ")
}

// waitOutput repeats a command in a node's container until it prints want and exits with code.
func (tc *testCluster) waitOutput(node, command, want string, code int) {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(time.Minute)
	defer cancel()
	tc.must(docker.Wait(ctx, fmt.Sprintf("%s to print %q and exit with %d", command, want, code), func(ctx context.Context) error {
		res, err := tc.container(node).Exec(ctx, "bash", "-c", command)
		text := strings.Join(strings.Fields(res.Stdout+res.Stderr), " ")
		if err == nil && (res.Code != code || !strings.Contains(text, want)) {
			err = fmt.Errorf("exit code %d: %s", res.Code, text)
		}
		return err
	}))
}

// checkOutput runs a shell command once, and checks its exit code and a substring of its output.
func (tc *testCluster) checkOutput(node string, code int, line, part string) {
	tc.t.Helper()
	res, err := tc.container(node).Exec(tc.ctx, "bash", "-c", line)
	if tc.must(err); res.Code != code || !strings.Contains(strings.Join(strings.Fields(res.Stdout+res.Stderr), " "), strings.Join(strings.Fields(part), " ")) {
		tc.t.Errorf("%s: %s: code %d, want %d and %q:\n%s%s", node, line, res.Code, code, part, res.Stdout, res.Stderr)
	}
}

// signalChild sends a signal to the Postgres process with the given backend_type.
func (tc *testCluster) signalChild(node, kind, signal string) error {
	pid, err := tc.sql(tc.ctx, node, fmt.Sprintf("select pid from pg_stat_activity where backend_type = '%s'", kind))
	if err == nil {
		_, err = tc.exec(tc.ctx, node, "kill -"+signal+" "+pid)
	}
	return err
}

// isBehind reports whether a standby has received less WAL than another.
func (tc *testCluster) isBehind(ctx context.Context, standby, other string) (bool, error) {
	const end = `select coalesce(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0'`
	has, err := tc.sql(ctx, standby, end)
	if err != nil {
		return false, err
	}
	ahead, err := tc.sql(ctx, other, end+" > "+has)
	return ahead == "t", err
}
