// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// StartReleasedCluster is StartIdleCluster with a release's compose file, which its users still have. Existing secrets
// are kept.
func StartReleasedCluster(t *testing.T, r release.Release, set Options, secrets string) *Cluster {
	t.Helper()
	set.Minutes = cmp.Or(set.Minutes, 10)
	ctx, root := Deadline(t, set.timeout()), t.TempDir()
	tc := &Cluster{Slot: Reserve(t), T: t, Ctx: ctx, Image: set.Image}
	file, err := docker.Run(ctx, nil, "git", "show", r.Commit+":compose/docker-compose.yml")
	tc.Must(errors.Join(err, os.Mkdir(filepath.Join(root, "compose"), 0o755)))
	tc.Must(os.WriteFile(filepath.Join(root, "compose", "docker-compose.yml"), []byte(file.Stdout), 0o644))
	set.ShippedCaps = true
	override, err := set.writeOverride(root)
	tc.Must(err)
	tc.Stack, err = stack.New(ctx, stack.Options{Project: tc.Slot.Name, Root: root, Image: set.Image, Port: tc.Slot.Port, Secrets: secrets, Files: []string{override}})
	tc.Must(err)
	tc.DiscardAfterTest()
	tc.Must(tc.Up(ctx, tc.Nodes()...))
	tc.AwaitRedundancy()
	return tc
}

// RestartGatewayOn starts the gateway from an image, and leaves the nodes as they are.
func (tc *Cluster) RestartGatewayOn(image string) {
	tc.T.Helper()
	_, err := tc.WithImage(image).Compose(tc.Ctx, "up", "-d", "--no-deps", stack.Gateway)
	tc.Must(err)
	tc.Must(tc.WaitGateway(Deadline(tc.T, HangTimeout)))
}

const (
	MajorVersionSQL = "SELECT current_setting('server_version_num')::int / 10000"
	// CheckIndexesSQL runs amcheck on all B-tree indexes. bt_index_check raises an error on corruption.
	CheckIndexesSQL = `CREATE EXTENSION IF NOT EXISTS amcheck; SELECT count(bt_index_check(i.indexrelid)) > 100 FROM pg_index i
		JOIN pg_class c ON c.oid = i.indexrelid JOIN pg_am a ON a.oid = c.relam WHERE a.amname = 'btree' AND c.relpersistence = 'p' AND i.indisvalid`
)

func (tc *Cluster) RunUpgrade(flags string) string {
	tc.T.Helper()
	output, err := tc.Exec(tc.Ctx, tc.Nodes()[1], strings.TrimSpace("pgquorum upgrade "+flags))
	tc.Must(err)
	last, err := tc.Exec(tc.Ctx, tc.Nodes()[1], "pgquorum history | tail -1")
	tc.Must(err)
	tc.T.Logf("pgquorum upgrade %s: %s\n%s", flags, output, last)
	return output
}

func (tc *Cluster) CheckMajorVersion(want string) {
	tc.T.Helper()
	for _, n := range tc.Nodes() {
		if got, err := tc.SQL(tc.Ctx, n, MajorVersionSQL); err != nil || got != want {
			tc.T.Fatalf("%s runs Postgres %s, not %s: %v", n, got, want, err)
		}
	}
}

// ClearAttverSQL removes column options that some minor versions of 17 set, and that make pg_upgrade to 18.6 fail.
const ClearAttverSQL = "SET allow_system_table_mods = on; UPDATE pg_attribute SET attoptions = NULL WHERE attoptions::text LIKE '%pg_attver%'"
