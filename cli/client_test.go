// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// TestServerOutsideTheCluster: a wrapper that starts Postgres itself is named as the reason why there is no node.
func TestServerOutsideTheCluster(t *testing.T) {
	const wrapper, node, checkpointer = "/wrapper\x00", "pgquorum\x00run\x00postgres\x00", "postgres: checkpointer \x00"
	for want, processes := range map[string][]string{
		"outside the cluster": {wrapper, checkpointer}, "starting or stopping": {node, checkpointer}, "there is no socket": {wrapper},
	} {
		c := client{procDir: t.TempDir()}
		for i, line := range processes {
			dir := filepath.Join(c.procDir, strconv.Itoa(i+1))
			if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, "cmdline"), []byte(line), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.describeError(fs.ErrNotExist); !strings.Contains(err.Error(), want) {
			t.Errorf("with %q: %v", processes, err)
		}
	}
}
