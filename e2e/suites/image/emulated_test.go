// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package image

import (
	"context"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// emulatedImage is the product's image with postgres under qemu-user, as Docker runs an image of another architecture.
// mode is that of qemu's file.
func emulatedImage(t *testing.T, mode string) string {
	t.Helper()
	image := strings.ToLower("pgq-test-"+t.Name()) + ":" + mode
	env := []string{"FROM=" + harness.Image(), "IMAGE=" + image, "MODE=" + mode, "DIR=" + t.TempDir()}
	harness.BashIn(t, ".", env, `
		install -m "$MODE" "$(images/unpack qemu-user)/usr/bin/qemu-$(uname -m)" "$DIR/qemu"
		bin="$(docker run --rm --network none --entrypoint pg_config "$FROM" --bindir)"
		printf '#!/bin/sh\nexec /usr/bin/qemu -0 %s/postgres %s/postgres.real "$@"\n' "$bin" "$bin" >"$DIR/postgres"
		chmod 755 "$DIR/postgres"
		printf '%s\n' "FROM $FROM" "RUN mv $bin/postgres $bin/postgres.real" "COPY qemu /usr/bin/" "COPY postgres $bin/" >"$DIR/Dockerfile"
		docker build -q -t "$IMAGE" "$DIR"`)
	t.Cleanup(func() {
		if _, err := docker.Command(context.Background(), "rmi", image); err != nil {
			t.Error(err)
		}
	})
	return image
}

// TestEmulated: under an emulator, which shows no process titles, a failover and a switchover end (PROTOCOL 1.10.d).
func TestEmulated(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Alone) // beside other tests, an emulated login outlasts the timeout of a connection
	tc := harness.StartCluster(t, harness.Options{Image: emulatedImage(t, "755")})
	shown, err := tc.Exec(tc.Ctx, tc.PrimaryNode(), `cat /proc/[0-9]*/cmdline | tr '\0' '\n' | grep -e '^postgres[:] ' -e '^/usr/bin/qemu$' | sort -u`)
	if err != nil || strings.TrimSpace(shown) != "/usr/bin/qemu" {
		t.Fatalf("/proc shows more than the emulator: %q, %v", shown, err)
	}
	for _, fault := range []harness.Fault{harness.KillPrimary, harness.SwitchOver} {
		before, after := tc.RunFault(fault)
		if after.Epoch != before.Epoch+1 {
			t.Errorf("%s took the epoch from %d to %d", fault.Name, before.Epoch, after.Epoch)
		}
	}
	tc.StopAndVerify()
	tc.CheckNoGoroutineLeaks()
}

// TestEmulatedWithoutTitles: a node that cannot read the titles from memory either becomes no standby, and says why.
// Linux hides the memory of a program whose file its user may not read.
func TestEmulatedWithoutTitles(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	image := emulatedImage(t, "711")
	tc := harness.StartCluster(t, harness.Options{})
	node := tc.OtherNode(tc.PrimaryNode())
	tc.Must(tc.WithImage(image).Up(tc.Ctx, node))
	tc.Eventually("the reason in the status", func(ctx context.Context) error {
		status, _ := tc.Exec(ctx, node, "pgquorum status || true")
		return harness.ErrorIf(!strings.Contains(strings.Join(strings.Fields(status), " "), "runs under the emulator /usr/bin/qemu"), status)
	})
	if tc.StatusDoc().Redundant {
		t.Error("the cluster claims to be redundant")
	}
	tc.Must(tc.Up(tc.Ctx, node))
	tc.AwaitRedundancy()
	tc.StopAndVerify()
}
