// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestNewerImage changes the image tag from 17 to 18 under a writer: on one node, on an empty one, on all, and back.
// The data stays at version 17 throughout (PROTOCOL 20).
func TestNewerImage(t *testing.T) {
	needs.Declare(t, needs.Long)
	older, newer := harness.ImageOf(t, "17"), harness.ImageOf(t, "18")
	tc := harness.StartCluster(t, harness.Options{Image: older})
	for _, n := range tc.Nodes() {
		_, err := tc.Exec(tc.Ctx, n, "pgquorum kit") // nodes do this by themselves, but may not have finished
		tc.Must(err)
	}
	p := tc.PrimaryNode()
	a, b := tc.Standbys(p)[0], tc.Standbys(p)[1]
	restartOnImage(tc, a, newer, "17 of 18")
	tc.Must(tc.Wipe(tc.Ctx, b))
	restartOnImage(tc, b, newer, "17 of 18") // its data and their programs come from the primary
	tc.WaitSettled("two nodes")
	restartOnImage(tc, p, newer, "17 of 18")
	tc.WaitSettled("all nodes")
	if output, err := tc.Exec(tc.Ctx, a, "pgquorum status"); err != nil || !strings.Contains(output, "data 17, image 18: `pgquorum upgrade`") {
		t.Errorf("status: %v\n%s", err, output)
	}
	tc.Must(tc.WithImage(older).Up(tc.Ctx, tc.Nodes()...))
	tc.WaitSettled("back")
	restartOnImage(tc, b, older, "17 of 17")
	tc.StopAndVerify()
}

// restartOnImage restarts a node from another image, and waits until it serves or streams. want is "DATA of IMAGE",
// both major versions.
func restartOnImage(tc *harness.Cluster, node, image, want string) {
	tc.T.Helper()
	tc.Must(tc.WithImage(image).Up(tc.Ctx, node))
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, node+" to run "+want, func(ctx context.Context) error {
		if st, err := tc.AnyStatus(ctx); err != nil || !st.Redundant {
			return errors.Join(err, errors.New(st.String()))
		}
		got, err := tc.Exec(ctx, node, `echo "$(psql -XAtqU postgres -c "select current_setting('server_version_num')::int / 10000") of $PG_MAJOR"`)
		if err == nil && got != want {
			err = errors.New("it runs " + got)
		}
		return err
	}))
}
