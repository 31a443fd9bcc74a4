// SPDX-License-Identifier: Apache-2.0

package past

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
)

// TestWithPgDump: a dump is written for the node's server, and the user is told where that is impossible.
func TestWithPgDump(t *testing.T) {
	state := t.TempDir()
	for major, program := range map[string]string{"14": "postgres", "15": "pg_dump"} { // release 0.3.0 saved no pg_dump
		root := filepath.Join(state, kit.Dir, major, "name")
		err := errors.Join(os.MkdirAll(filepath.Join(root, "bin"), 0o700),
			os.WriteFile(filepath.Join(root, "bin", program), nil, 0o700), os.WriteFile(filepath.Join(root, "kit.json"), []byte(`{"bin": "/bin"}`), 0o600))
		if err != nil {
			t.Fatal(err)
		}
	}
	const ofImage = "/image/pg_dump"
	ofKit := filepath.Join(state, kit.Dir, "15/name/bin/pg_dump")
	for _, c := range []struct {
		name         string
		data, source int
		want         string
		warns        bool
	}{
		{"no node", 0, 15, ofImage, false},
		{"upgraded since the backup", 18, 15, ofImage, false},
		{"before the upgrade", 15, 15, ofKit, false},
		{"the present data", 15, 0, ofKit, false},
		{"a backup of an upgrade that was undone", 15, 18, ofImage, true},
		{"a kit without pg_dump", 14, 14, ofImage, true},
		{"no kit", 16, 16, ofImage, true},
	} {
		var warning strings.Builder
		got := Programs{BinDir: "/image", Major: 18, StateDir: state, DataMajor: c.data}.WithPgDump(proc.Spec{}, c.source, &warning)
		hasKitLibraries := proc.Getenv(got.Env, "LD_LIBRARY_PATH") != ""
		if got.Path != c.want || hasKitLibraries != (c.want == ofKit) || (warning.Len() > 0) != c.warns {
			t.Errorf("%s: %s with %q, and the warning %q", c.name, got.Path, got.Env, warning.String())
		}
	}
}
