// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// TestForget: the file of a killed server goes if its number belongs to another process by now, and to no other container.
func TestForget(t *testing.T) {
	path := filepath.Join(t.TempDir(), "postmaster.pid")
	for text, stays := range map[string]bool{
		fmt.Sprintf("%d\n/var/lib/postgresql\n", os.Getpid()): false,
		"4194999\n/var/lib/postgresql\n":                      false, // free
		"1\n/var/lib/postgresql\n":                            true,
		"0\n":                                                 true,
		"nothing":                                             true,
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if removeStalePIDFiles(path, path+".none"); exists(path) != stays {
			t.Errorf("%q: it stays: %v", text, !stays)
		}
	}
}
