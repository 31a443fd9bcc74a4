// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/crash"
	"github.com/pgquorum/pgquorum/e2e/loop"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestPowerCut: what has returned is on disk. The power is cut right after each step, on a real file system.
func TestPowerCut(t *testing.T) {
	needs.Declare(t, needs.Native)
	if err := loop.Available(); err != nil {
		needs.Missing(t, "%v", err)
	}
	v, err := crash.Make(t.Context(), filepath.Join(t.TempDir(), "disk"), 64)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := v.Remove(t.Context()); err != nil {
			t.Error(err)
		}
	}()
	at := func(name string) string { return filepath.Join(v.Dir(), name) }
	const gone = "(gone)"
	for _, step := range []struct {
		what string
		do   func() error
		file string
		want string
	}{
		{"new file", func() error { return WriteFile(at("a"), []byte("one")) }, "a", "one"},
		{"replaced file", func() error { return WriteFile(at("a"), []byte("two")) }, "a", "two"},
		{"renamed file", func() error { return Rename(at("a"), at("b")) }, "b", "two"},
		{"new directories", func() error { return Mkdir(at("d/e"), 0o700) }, "b", "two"},
		{"file moved there", func() error { return Rename(at("b"), at("d/e/b")) }, "d/e/b", "two"},
		{"removed file", func() error { return Remove(at("d/e/b")) }, "d/e/b", gone},
		{"unsynced file", func() error { return Replace(at("c"), []byte("three")) }, "c", gone},
	} {
		if err := step.do(); err != nil {
			t.Fatalf("%s: %v", step.what, err)
		}
		_, err := crash.PowerCut(v)
		if err == nil {
			err = v.Mount(t.Context())
		}
		if err != nil {
			t.Fatalf("%s: %v", step.what, err)
		}
		got, err := os.ReadFile(at(step.file))
		if errors.Is(err, fs.ErrNotExist) {
			got, err = []byte(gone), nil
		}
		if err != nil || string(got) != step.want {
			t.Errorf("%s: after the power cut %s is %q, %v, want %q", step.what, step.file, got, err, step.want)
		}
	}
}
