// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestMoveForeignAside(t *testing.T) {
	dir := t.TempDir()
	const seg = 1 << 20
	h := cluster.History{{Timeline: 1, Switch: 3*seg + 500}}
	for name, content := range map[string]string{
		"00000002.history":         "1\t0/1\tstub\n",
		"00000003.history":         "1\t0/300010\tforeign\n",
		"00000004.history":         "1\t0/3001F4\tours\n",
		"00000007.history":         "1\t0/1\tstub\n",
		"000000010000000000000003": "", "000000030000000000000003": "",
		"000000040000000000000002": "", "000000040000000000000003": "", "000000040000000000000004": "",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	moved, err := MoveForeignAside(dir, filepath.Join(dir, "aside"), 4, h, seg)
	slices.Sort(moved)
	// The last segment of 4 that begins before the fork holds nothing that reaches it: it is foreign too.
	want := []string{"00000003.history", "000000030000000000000003", "000000040000000000000002", "000000040000000000000003"}
	if err != nil || !slices.Equal(moved, want) {
		t.Fatal(moved, err)
	}
}
