// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// TestDataIsMeasuredRarely: the size of the data is measured in the background, soon after the start, and then not again for a while.
func TestDataIsMeasuredRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := New(Options{Path: t.TempDir(), State: t.TempDir()})
		d.mounts = func(string) ([]string, error) { return nil, nil }
		addFileAndMeasure := func(name string) uint64 {
			if err := os.MkdirAll(d.file("base"), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(d.file("base"), name), make([]byte, 1<<20), 0o600); err != nil {
				t.Fatal(err)
			}
			d.recentSize()
			synctest.Wait()
			return d.recentSize()
		}
		if early := addFileAndMeasure("0"); early != 0 {
			t.Errorf("measured %d bytes at the start", early)
		}
		time.Sleep(firstMeasureDelay)
		first, second := addFileAndMeasure("1"), addFileAndMeasure("2")
		time.Sleep(measureInterval)
		if third := addFileAndMeasure("3"); first == 0 || second != first || third <= first {
			t.Errorf("measured %d, %d and %d bytes", first, second, third)
		}
	})
}
