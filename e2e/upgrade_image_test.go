// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestNewerImage changes the image tag from 17 to 18 under a writer: on one node, on an empty one, on all, and back.
// The data stays at version 17 throughout (PROTOCOL 20).
func TestNewerImage(t *testing.T) {
	onlyVariants(t)
	older, newer := imageOf("17"), imageOf("18")
	tc := startCluster(t, clusterOptions{project: "pgq-newer", port: 25411, image: older})
	for _, n := range tc.Nodes() {
		_, err := tc.exec(tc.ctx, n, "pgquorum kit") // nodes do this by themselves after 2 minutes
		tc.must(err)
	}
	p := tc.primary()
	a, b := tc.standbys(p)[0], tc.standbys(p)[1]
	tc.restartOnImage(a, newer, "17 of 18")
	tc.must(tc.Wipe(tc.ctx, b))
	tc.restartOnImage(b, newer, "17 of 18") // its data and their programs come from the primary
	tc.waitSettled("two nodes", time.Minute)
	tc.restartOnImage(p, newer, "17 of 18")
	tc.waitSettled("all nodes", time.Minute)
	if output, err := tc.exec(tc.ctx, a, "pgquorum status"); err != nil || !strings.Contains(output, "data 17, image 18: `pgquorum upgrade`") {
		t.Errorf("status: %v\n%s", err, output)
	}
	tc.must(tc.WithImage(older).Up(tc.ctx, tc.Nodes()...))
	tc.waitSettled("back", 90*time.Second)
	tc.restartOnImage(b, older, "17 of 17")
	tc.stopAndVerify()
}

// restartOnImage restarts a node from another image, and waits until it serves or streams. want is "DATA of IMAGE",
// both major versions.
func (tc *testCluster) restartOnImage(node, image, want string) {
	tc.t.Helper()
	tc.must(tc.WithImage(image).Up(tc.ctx, node))
	ctx, cancel := tc.withTimeout(90 * time.Second)
	defer cancel()
	tc.must(docker.Wait(ctx, node+" to run "+want, func(ctx context.Context) error {
		if st, err := tc.AnyStatus(ctx); err != nil || !st.Redundant {
			return errors.Join(err, errors.New(st.String()))
		}
		got, err := tc.exec(ctx, node, `echo "$(psql -XAtqU postgres -c "select current_setting('server_version_num')::int / 10000") of $PG_MAJOR"`)
		if err == nil && got != want {
			err = errors.New("it runs " + got)
		}
		return err
	}))
}
