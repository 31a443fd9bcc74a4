// SPDX-License-Identifier: Apache-2.0

// Package leftover forwards the names of release 0.1.0 to internal/hacleanup.
//
// Deprecated: It only keeps programs compiling that were written against that release.
package leftover

import (
	"github.com/pgquorum/pgquorum/internal/hacleanup"
)

func Clear(data string) ([]string, error) { return hacleanup.Clear(data) }

func DropSlots(data string, which func(name string) bool) ([]string, error) {
	return hacleanup.DropSlots(data, which)
}

func Logical(data string) bool { return hacleanup.HasLogicalSlots(data) }

func Missing(setting string, has func(name string) bool) string {
	return hacleanup.MissingLibraries(setting, has)
}
