// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"fmt"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// FindData begins a shell command that uses PGDATA on a node whose data may be of an older major version than its image.
// The image's own value then names a directory without data.
const FindData = `[ -e "$PGDATA/PG_VERSION" ] || PGDATA=$(dirname /var/lib/postgresql/*/docker/PG_VERSION); `

// Exec runs a shell command in a node's container. A non-zero exit code is an error.
func (tc *Cluster) Exec(ctx context.Context, node, line string) (string, error) {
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

func (tc *Cluster) ExecOnPrimary(line string) string {
	tc.T.Helper()
	out, err := tc.Exec(tc.Ctx, tc.PrimaryNode(), line)
	tc.Must(err)
	return out
}

func (tc *Cluster) ExecAsPostgres(node, line string) string {
	tc.T.Helper()
	out, err := tc.Exec(tc.Ctx, node, "su postgres -c '"+strings.ReplaceAll("PATH=$0; "+line, "'", `'\''`)+`' "$PATH"`)
	tc.Must(err)
	return out
}

// ExecIn runs a shell command in a container and returns its output with normalised whitespace.
func ExecIn(tc *Cluster, c docker.Container, line string) string {
	tc.T.Helper()
	res, err := c.Exec(tc.Ctx, "bash", "-c", line)
	if err != nil || res.Code != 0 || res.Stderr != "" {
		tc.T.Fatalf("%s: %+v, %v", line, res, err)
	}
	return strings.Join(strings.Fields(res.Stdout), " ")
}

// WaitOutput repeats a command in a node's container until it prints want and exits with code.
func (tc *Cluster) WaitOutput(node, command, want string, code int) {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, fmt.Sprintf("%s to print %q and exit with %d", command, want, code), func(ctx context.Context) error {
		res, err := tc.ContainerOf(node).Exec(ctx, "bash", "-c", command)
		text := strings.Join(strings.Fields(res.Stdout+res.Stderr), " ")
		if err == nil && (res.Code != code || !strings.Contains(text, want)) {
			err = fmt.Errorf("exit code %d: %s", res.Code, text)
		}
		return err
	}))
}

// CheckOutput runs a shell command once, and checks its exit code and a substring of its output.
func (tc *Cluster) CheckOutput(node string, code int, line, part string) {
	tc.T.Helper()
	res, err := tc.ContainerOf(node).Exec(tc.Ctx, "bash", "-c", line)
	tc.Must(err)
	if res.Code != code || !strings.Contains(strings.Join(strings.Fields(res.Stdout+res.Stderr), " "), strings.Join(strings.Fields(part), " ")) {
		tc.T.Errorf("%s: %s: code %d, want %d and %q:\n%s%s", node, line, res.Code, code, part, res.Stdout, res.Stderr)
	}
}

// SignalChild sends a signal to the Postgres process with the given backend_type.
func (tc *Cluster) SignalChild(node, kind, signal string) error {
	pid, err := tc.SQL(tc.Ctx, node, fmt.Sprintf("select pid from pg_stat_activity where backend_type = '%s'", kind))
	if err == nil {
		_, err = tc.Exec(tc.Ctx, node, "kill -"+signal+" "+pid)
	}
	return err
}

// IsBehind reports whether a standby has received less WAL than another.
func (tc *Cluster) IsBehind(ctx context.Context, standby, other string) (bool, error) {
	const end = `select coalesce(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0'`
	has, err := tc.SQL(ctx, standby, end)
	if err != nil {
		return false, err
	}
	ahead, err := tc.SQL(ctx, other, end+" > "+has)
	return ahead == "t", err
}

// WaitReplayed waits until all standbys of the primary have replayed its WAL up to lsn.
func (tc *Cluster) WaitReplayed(primary, lsn string) {
	tc.T.Helper()
	query := "SELECT FROM pg_stat_replication WHERE replay_lsn >= '" + lsn + "'"
	tc.WaitOutput(primary, `pgquorum psql -c "`+query+`"`, fmt.Sprintf("(%d row", len(tc.Standbys(primary))), 0)
}
