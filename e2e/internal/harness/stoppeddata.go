// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// ResetWALScript is the usual cure for a server that cannot find its checkpoint record. It checks that it took effect.
const ResetWALScript = `rm -f postmaster.pid pg_wal/????????????????????????
	pg_resetwal -f .
	pg_controldata . | grep -q 'wal_level setting: *minimal'`

// EditStoppedData runs a script as the user postgres in the data directory of a stopped container.
func EditStoppedData(ctx context.Context, c docker.Container, script string) error {
	image, err := docker.Command(ctx, "inspect", "-f", "{{.Image}}", c.ID)
	if err != nil {
		return err
	}
	_, err = docker.Command(ctx, "run", "--rm", "--network", "none", "-u", "postgres", "--volumes-from", c.ID,
		"--entrypoint", "bash", strings.TrimSpace(image.Stdout), "-ec", `cd "$PGDATA"`+"\n"+script)
	return err
}
